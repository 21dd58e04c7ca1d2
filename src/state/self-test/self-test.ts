/** Records self-tests. The leader runs them (controllers/self-test/controller.ts). */
import { conflict, invalid, precondition } from "../../base/errors.ts";
import { rootUserName } from "../../model/access/user.ts";
import { msg } from "../../model/messages/message.ts";
import { getCanaryPrefix, getOutcome, hasPassed, isCanaryName, listLeftovers, type SelfTest } from "../../model/self-test/self-test.ts";
import type { Command } from "../commands.ts";
import { checkReset } from "../../model/self-test/reset.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { isCanary } from "../../model/self-test/canaries.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { findReview } from "../../model/recovery/review.ts";
import { REVIEW_HINT } from "../../model/cluster/on-recovery.ts";

export function start(tx: Transaction, command: Command<"self-test.start">): CommandResult {
  const { id, network, store, disruptiveNodeId, accepted = [] } = command;
  if (!/^[0-9a-f]{8}$/.test(id)) throw invalid("id", "expected 8 hexadecimal digits");
  if (findReview(tx.state) !== undefined)
    throw precondition("review-open", "a self-test cannot run until the recovery has been reviewed", REVIEW_HINT);
  const last = tx.get("selfTests", "self");
  if (last?.end === null) throw precondition("self-test-running", "another self-test is running", "see `roost cluster test --last`");
  const node = disruptiveNodeId === null ? null : tx.requireNode(disruptiveNodeId);
  const obstacle = node && checkReset(tx.state, node, accepted);
  if (node !== null && obstacle !== null)
    throw precondition("node-not-disruptable", `cannot reset node ${node.name}: ${obstacle.reason}`, obstacle.todo);
  // A cleanup that is waiting for a failed node must not prevent the next test.
  const uncleanIds = last === undefined || last.phase === "done" ? [] : [...last.uncleanIds, last.id];
  const started = { uncleanIds, startedBy: tx.envelope.actor, startedAtMs: tx.atMs, passedAtMs: last?.passedAtMs ?? {} };
  tx.put("selfTests", "self", { id, phase: "pending", end: null, network, store, disruptiveNodeId, accepted, results: [], ...started });
  tx.emit("cluster.self-test", id, tx.requireCluster().name, msg("self-test-started", { node: node?.name ?? null }));
  return { ids: [id] };
}

export function cancel(tx: Transaction): CommandResult {
  const test = tx.get("selfTests", "self");
  if (test === undefined || test.end !== null) throw precondition("no-self-test", "no self-test is running");
  endChecks(tx, test, "cancelled");
  return { ids: [test.id] };
}

export function report(tx: Transaction, { id, from, results }: Command<"self-test.report">): CommandResult {
  const test = requireTest(tx, id, "running");
  tx.put("selfTests", "self", { ...test, results: [...test.results.slice(0, from), ...results] });
  return {};
}

export function judgeGuardian(tx: Transaction, { nodeId, lateMs }: Command<"self-test.judge-guardian">): CommandResult {
  const { guardianLateMs: _, ...node } = tx.requireNode(nodeId);
  tx.putNode(lateMs === null ? node : { ...node, guardianLateMs: lateMs });
  return {};
}

export function advance(tx: Transaction, { id, to }: Command<"self-test.advance">): CommandResult {
  const test = requireTest(tx, id, to === "running" ? "pending" : to === "done" ? "cleaning-up" : "running");
  if (to === "done" && listLeftovers(tx.state, test).length > 0) throw conflict("self-test-changed", `self-test ${id} has leftovers`);
  if (to === "running" || to === "done") tx.put("selfTests", "self", { ...test, phase: to });
  else endChecks(tx, test, to);
  return {};
}

/**
 * Whether a new VM or image of this name belongs to the self-test.
 * @throws RoostError if it only pretends to, or arrives so late that nobody would delete it
 */
export function admitToSelfTest(tx: Transaction, name: string): boolean {
  const test = tx.get("selfTests", "self");
  if (!isCanaryName(test, name)) return false;
  if (test.phase === "running" && isByRoot(tx)) return true;
  throw invalid("name", `names that start with ${getCanaryPrefix(test)} are reserved for a self-test`);
}

/** Canaries count toward no quota and no bill, so nobody but root may change one, create anything for one, or give a VM the name of one. */
export function requireCanariesUntouched(tx: Transaction): void {
  if (tx.get("selfTests", "self") === undefined || !tx.envelope.actor.startsWith("user:") || isByRoot(tx)) return;
  const refuse = (): never => {
    throw precondition("vm-is-canary", "the VMs of a self-test cannot be changed", "wait until the test has deleted them");
  };
  for (const vm of tx.writtenRows("vms")) {
    const before = tx.state.vms.get(vm.id);
    if (before?.definition.name !== vm.definition.name) admitToSelfTest(tx, vm.definition.name);
    if (isCanary(vm) && !isDeepEqual([vm.definition, vm.nextDefinition], [before?.definition, before?.nextDefinition])) refuse();
  }
  if (tx.writtenRows("snapshots").some((row) => isCanary(row) && !tx.state.snapshots.has(row.id))) refuse();
}

function isByRoot({ envelope }: Transaction): boolean {
  return envelope.actor.startsWith(`user:${rootUserName("")}`);
}

function endChecks(tx: Transaction, test: SelfTest, how: NonNullable<SelfTest["end"]>["how"]): void {
  const isComplete = how === "finished" && test.disruptiveNodeId === null;
  const passed = tx.rows("nodes", (node) => isComplete && hasPassed(node, test.results)).map(({ id }) => id);
  const passedAtMs = { ...test.passedAtMs, ...Object.fromEntries(passed.toSorted().map((id) => [id, tx.atMs])) };
  const ended: SelfTest = { ...test, phase: "cleaning-up", end: { how, atMs: tx.atMs }, passedAtMs };
  tx.put("selfTests", "self", ended);
  tx.emit("cluster.self-test", test.id, tx.requireCluster().name, msg("self-test-ended", { outcome: getOutcome(ended) }));
}

function requireTest(tx: Transaction, id: string, phase: SelfTest["phase"]): SelfTest {
  const test = tx.get("selfTests", "self");
  if (test?.id !== id || test.phase !== phase) throw conflict("self-test-changed", `self-test ${id} is not ${phase}`);
  return test;
}
