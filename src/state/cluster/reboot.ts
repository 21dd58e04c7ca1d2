/** The rolling reboot in the cluster row. A step begins in the same command that ends the previous one, so a new leader finds nothing half done. */
import { invalid, precondition } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { RebootStep, RollingReboot } from "../../model/cluster/cluster.ts";
import { findRunningReboot, listAbsentVms, REBOOT_STEPS } from "../../model/cluster/reboot.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import { DEFAULT_DRAIN_PARALLEL } from "../../model/node/node.ts";
import type { Command } from "../commands.ts";
import { drain, undrain } from "../node/drain.ts";
import { requireOwnNode } from "../node/transitions.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

const MAX_LIMIT_MS = 86_400_000;
const MAX_PROBLEM_LENGTH = 1_000;
const NEW_TURN = { vmIds: [], evictedVmIds: [], poolIds: [], cpuModels: [], cpuFeatures: [] };

function put(tx: Transaction, reboot: RollingReboot, what: Message): CommandResult {
  const cluster = tx.requireCluster();
  tx.put("cluster", "self", { ...cluster, reboot: { ...reboot, revision: tx.index } });
  tx.emit("cluster.reboot", cluster.id, cluster.name, what);
  return { ids: [cluster.id] };
}

export function begin(tx: Transaction, { nodeIds, limitMs, allowRestart, accepted = [] }: Command<"cluster.reboot">): CommandResult {
  const { reboot, generation } = tx.requireCluster();
  if (reboot?.state === "running" || reboot?.state === "stopped") {
    const hint = `${reboot.state === "running" ? "follow it with `roost cluster reboot --follow`" : "continue it with `roost cluster reboot --resume`"}, or run \`roost cluster reboot --cancel\``;
    throw precondition("reboot-in-progress", "the last rolling reboot has not finished", hint);
  }
  if (!(limitMs > 0 && limitMs <= MAX_LIMIT_MS))
    throw invalid("limit_ms", `expected a positive duration of at most ${formatDuration(MAX_LIMIT_MS)}`);
  if (nodeIds.length === 0 || new Set(nodeIds).size < nodeIds.length) throw invalid("nodes", "expected each node at most once");
  for (const id of nodeIds) tx.requireNode(id);
  const wishes = { actor: tx.envelope.actor, beganMs: tx.atMs, nodeIds, limitMs, allowRestart, accepted, generation };
  const progress = { state: "running", position: 0, step: "check", revision: 0, bootId: "" } as const;
  return enter(tx, { ...wishes, ...progress, ...NEW_TURN, strayVmIds: [] }, "check");
}

function enter(tx: Transaction, before: RollingReboot, step: RebootStep): CommandResult {
  const nodeId = before.nodeIds[before.position];
  if (nodeId === undefined) return put(tx, { ...before, state: "done" }, msg("reboot-finished"));
  const { name, state, info, drain: ongoing } = tx.requireNode(nodeId);
  if (state === "removed") return enter(tx, { ...before, ...NEW_TURN, position: before.position + 1 }, "check");
  const reboot = { ...before, step };
  if (step === "drain") {
    const here = tx.listNodeVms(nodeId).flatMap(({ id, claim }) => (claim?.nodeId === nodeId ? id : []));
    // After a resume, some may have left already.
    reboot.vmIds = [...new Set([...reboot.vmIds, ...here])].toSorted();
    reboot.poolIds = info?.pools.flatMap(({ poolId, available }) => (available ? poolId : [])) ?? [];
    reboot.cpuModels = info?.cpuModels ?? [];
    reboot.cpuFeatures = info?.cpuFeatures ?? [];
    const { allowRestart, accepted } = reboot;
    drain(tx, { type: "node.drain", nodeId, limitMs: 0, allowRestart, accepted, parallel: DEFAULT_DRAIN_PARALLEL });
  }
  reboot.evictedVmIds = [...new Set([...reboot.evictedVmIds, ...(ongoing?.evicted ?? [])])];
  if (step === "update") reboot.bootId = info?.bootId ?? "";
  if (step === "return") undrain(tx, { type: "node.undrain", nodeId, why: "rebooted" });
  return put(tx, reboot, msg("reboot-step", { node: name, step }));
}

/** Ends the step that began at `revision`. A late or repeated report changes nothing. */
export function endStep(
  tx: Transaction,
  { revision, problem }: Pick<Command<"cluster.reboot-step">, "revision" | "problem">,
): CommandResult {
  const { reboot, node } = findRunningReboot(tx.state) ?? {};
  if (reboot?.revision !== revision || node === undefined) return {};
  if (problem !== "") {
    const why = problem.slice(0, MAX_PROBLEM_LENGTH);
    return put(tx, { ...reboot, state: "stopped", problem: why }, msg("reboot-stopped", { why }));
  }
  const next = REBOOT_STEPS[REBOOT_STEPS.indexOf(reboot.step) + 1];
  if (next !== undefined) return enter(tx, reboot, next);
  const strayVmIds = [...new Set([...reboot.strayVmIds, ...listAbsentVms(tx.state, reboot, node).map(({ id }) => id)])];
  return enter(tx, { ...reboot, ...NEW_TURN, position: reboot.position + 1, strayVmIds }, "check");
}

/** A host can say that its hook has run, but not that it has rebooted: only a new boot ID proves that. */
export function report(tx: Transaction, command: Command<"node.reboot-report">): CommandResult {
  requireOwnNode(tx, command.nodeId);
  const { reboot, node } = findRunningReboot(tx.state) ?? {};
  const isItsStep = reboot?.step === "update" || (reboot?.step === "reboot" && command.problem !== "");
  return node?.id === command.nodeId && isItsStep ? endStep(tx, command) : {};
}

export function resume(tx: Transaction, command: Command<"cluster.reboot-resume">): CommandResult {
  const { problem: _, ...before } = requireUnfinished(tx);
  const allowRestart = before.allowRestart || command.allowRestart === true;
  const accepted = [...new Set([...before.accepted, ...(command.accepted ?? [])])];
  const reboot = { ...before, allowRestart, accepted };
  const node = tx.requireNode(reboot.nodeIds[reboot.position]!);
  const hasNewConsent = allowRestart !== before.allowRestart || accepted.length > before.accepted.length;
  if (hasNewConsent && node.drain !== undefined && reboot.step !== "check")
    tx.putNode({ ...node, drain: { ...node.drain, allowRestart, accepted } });
  if (reboot.state === "running") {
    // The revision stays, because the host may be running its update hook for it.
    if (hasNewConsent) tx.put("cluster", "self", { ...tx.requireCluster(), reboot });
    return {};
  }
  const needsDrain =
    reboot.step === "drain" || reboot.step === "update" || (reboot.step === "reboot" && node.info?.bootId === reboot.bootId);
  const { generation } = tx.requireCluster();
  return enter(tx, { ...reboot, state: "running", generation }, needsDrain && node.drain === undefined ? "check" : reboot.step);
}

/** A host that may be updating or rebooting stays in maintenance. */
export function cancel(tx: Transaction, _command: Command<"cluster.reboot-cancel">): CommandResult {
  const { problem: _, ...reboot } = requireUnfinished(tx);
  const nodeId = reboot.nodeIds[reboot.position]!;
  if (reboot.step === "drain" && tx.get("nodes", nodeId)?.state !== "removed")
    undrain(tx, { type: "node.undrain", nodeId, why: "cancelled" });
  return put(tx, { ...reboot, state: "cancelled" }, msg("reboot-cancelled", { actor: tx.envelope.actor }));
}

function requireUnfinished(tx: Transaction): RollingReboot {
  const { reboot } = tx.requireCluster();
  if (reboot?.state === "running" || reboot?.state === "stopped") return reboot;
  throw precondition("no-reboot", "no rolling reboot is in progress", "start one with `roost cluster reboot`");
}
