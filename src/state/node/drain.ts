/** Node drains. The request is stored in the node's row; the leader carries it out (controllers/node/drain.ts). */
import { conflict, invalid, precondition } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import { assessDisruption } from "../../model/disruption/assess.ts";
import { describeCost, findObstacle } from "../../model/disruption/cost.ts";
import { Evictions, toRestarted } from "../../model/disruption/evictions.ts";
import { type DrainBlock, isResponsive, type Node } from "../../model/node/node.ts";
import { msg, quote } from "../../model/messages/message.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { reachableState, transitionNode, withoutRestarts } from "./transitions.ts";
import { cancelMigration } from "../vm/migration.ts";
import { setDesired } from "../vm/vm.ts";
import type { Command } from "../commands.ts";
import { tryBooking } from "../vm/bookings.ts";

const MAX_TIMEOUT_MS = 7 * 86_400_000;
const MAX_PARALLEL = 64;

export function drain(tx: Transaction, command: Command<"node.drain">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  const { limitMs, allowRestart, accepted = [], parallel } = command;
  if (!(limitMs >= 0 && limitMs <= MAX_TIMEOUT_MS))
    throw invalid("limit_ms", `expected at most ${formatDuration(MAX_TIMEOUT_MS)}, or 0 for no limit`);
  if (!Number.isInteger(parallel) || parallel < 1 || parallel > MAX_PARALLEL) throw invalid("parallel", `expected 1 to ${MAX_PARALLEL}`);
  if (!isResponsive(node) || node.removing !== undefined)
    throw precondition(
      "node-not-ready",
      `node ${node.name} is ${node.removing === undefined ? node.state : "being removed"}`,
      node.removing === undefined ? "only a reachable node can be drained; see the state of its VMs with `roost ha show`" : undefined,
    );
  const others = tx.rows("nodes", (other) => other.id !== node.id && other.state === "ready" && other.witness !== true);
  if (others.length === 0 && tx.listNodeVms(node.id).length > 0 && !accepted.includes("downtime"))
    throw precondition(
      "no-other-node",
      `no other node is ready to take over the VMs on ${node.name}`,
      "to stop them instead, pass `--accept downtime`",
    );
  const { actor } = tx.envelope;
  const wishes = { limitMs, allowRestart, accepted, parallel };
  const fresh = { actor, beganMs: tx.atMs, done: false, blocked: [], evicted: [], restarting: [] };
  const row: Node = { ...node, drain: { ...(node.drain ?? fresh), ...wishes } };
  tx.putNode(transitionNode(tx, row, reachableState(row), msg("action-requested-by", { action: "drain", actor })));
  return { ids: [node.id] };
}

/** The leader must start the VMs that were shut down for the drain. They stay in the row until then. */
export function undrain(tx: Transaction, command: Command<"node.undrain">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  if (node.drain === undefined) return { ids: [node.id] };
  const { drain: ended, ...rest } = node;
  for (const vm of tx.listNodeVms(node.id)) {
    if (vm.claim?.nodeId === node.id && vm.migration?.phase === "incoming") cancelMigration(tx, vm, quote(command.why));
  }
  const restarting = [...(node.restarting ?? []), ...ended.restarting];
  const row: Node = { ...rest, ...(restarting.length === 0 ? {} : { restarting }) };
  tx.putNode(isResponsive(node) ? transitionNode(tx, row, reachableState(row), quote(command.why)) : row);
  tx.emit("node.drain", node.id, node.name, msg("drain-stopped", { why: command.why }), node.id);
  return { ids: [node.id] };
}

/**
 * Asks again, because another drain, a service update or a crash may have come between the leader's plan and this command. The VM is recorded
 * together with its shutdown and its next place, so that any later leader starts it again.
 */
export function evict(tx: Transaction, { nodeId, vmId }: Command<"node.evict">): CommandResult {
  const node = tx.requireNode(nodeId);
  const vm = tx.requireVm(vmId);
  const { drain } = node;
  const evictions = new Evictions(tx.state);
  const isRunningThere = vm.claim?.nodeId === nodeId && vm.state === "running" && vm.desired.power === "on";
  if (drain === undefined || !isRunningThere || (!drain.allowRestart && evictions.canRestart(vm)))
    throw conflict("drain-changed", `the drain of ${node.name} or VM ${vm.definition.name} has changed`);
  const obstacle = findObstacle(assessDisruption(tx.state, { kind: "evict-vm", vm, evictions }, drain.accepted));
  if (obstacle !== undefined) throw conflict("disruption-refused", describeCost(obstacle));
  const target = evictions.findTarget(vm);
  const booking = target && tryBooking(tx, toRestarted(vm), target);
  if (booking) tx.putVm({ ...vm, booking });
  const result = setDesired(tx, { type: "vm.desire", vmId, action: "shutdown", nodeId: null });
  const add = (ids: readonly string[]): string[] => [...new Set([...ids, vmId])];
  tx.putNode({ ...tx.requireNode(nodeId), drain: { ...drain, evicted: add(drain.evicted), restarting: add(drain.restarting) } });
  return result;
}

export function report(tx: Transaction, { nodeId, done, blocked, restarted }: Command<"node.drain-report">): CommandResult {
  const node = tx.requireNode(nodeId);
  const updated = withoutRestarts(node, restarted);
  if (node.drain === undefined || updated.drain === undefined) {
    tx.putNode(updated);
    return { ids: [node.id] };
  }
  if (done && !node.drain.done) {
    const obstacle = findObstacle(assessDisruption(tx.state, { kind: "drain-node", node }, node.drain.accepted));
    if (obstacle !== undefined) throw conflict("disruption-refused", describeCost(obstacle));
    tx.emit("node.drain", node.id, node.name, msg("drain-finished"), node.id);
  }
  const isStuck = ({ status }: DrainBlock): boolean => status !== "waiting";
  const known = new Set(node.drain.blocked.filter(isStuck).map(({ vmId }) => vmId));
  for (const { vmId, name, reasons } of blocked.filter(isStuck))
    if (!known.has(vmId)) tx.emit("node.drain", node.id, node.name, msg("drain-blocked", { name, reasons }), node.id);
  const row: Node = { ...updated, drain: { ...updated.drain, done, blocked } };
  tx.putNode(isResponsive(node) ? transitionNode(tx, row, reachableState(row), done ? msg("drained") : node.stateWhy) : row);
  return { ids: [node.id] };
}
