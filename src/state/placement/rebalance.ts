/** The queue and the history of rebalancing. The leader runs the moves (controllers/placement/rebalance.ts). */
import { invalid, precondition } from "../../base/errors.ts";
import { msg, quoteError, type Text } from "../../model/messages/message.ts";
import { isPending, listMoves, MAX_STEPS, type RebalanceMove } from "../../model/placement/rebalance.ts";
import type { Task } from "../../model/task/task.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { migrate } from "../vm/migration.ts";

const MOVES_KEPT = 500;

export function queue(tx: Transaction, { steps }: Command<"rebalance.queue">): CommandResult {
  if (steps.length > MAX_STEPS) throw invalid("steps", `expected at most ${MAX_STEPS} migrations`);
  const earlier = listMoves(tx.state);
  if (earlier.some(isPending))
    throw precondition(
      "rebalance-running",
      "the cluster is already rebalancing",
      "see its progress with `roost cluster rebalance --history`",
    );
  const first = (earlier.at(-1)?.number ?? 0) + 1;
  for (const [i, step] of steps.entries()) {
    if (step.fromNodeId === step.toNodeId) throw invalid("steps", "a migration needs two different nodes");
    const vmName = tx.requireVm(step.vmId).definition.name;
    put(tx, { ...step, number: first + i, vmName, state: "queued", atMs: tx.atMs, actor: tx.envelope.actor });
  }
  for (const { number } of earlier) if (number < first + steps.length - MOVES_KEPT) tx.put("rebalanceMoves", String(number), null);
  return { ids: steps.map((_, i) => String(first + i)) };
}

export function start(tx: Transaction, { number, type: _, ...rest }: Command<"rebalance.start">): CommandResult {
  const move = tx.get("rebalanceMoves", String(number));
  if (move?.state !== "queued") return {};
  const refusal = tx.attempt(() => {
    const { claim } = tx.requireVm(move.vmId);
    if (claim?.nodeId !== move.fromNodeId) throw precondition("vm-rescheduled", `VM ${move.vmName} has left its node`);
    const { taskIds } = migrate(tx, { type: "vm.migrate", vmId: move.vmId, nodeId: move.toNodeId, generation: claim.generation, ...rest });
    put(tx, { ...move, state: "migrating", atMs: tx.atMs, taskId: taskIds![0]! });
  });
  if (refusal !== null) fail(tx, move, quoteError(refusal));
  return {};
}

export function skip(tx: Transaction, { why }: { why: Text }): CommandResult {
  for (const move of tx.rows("rebalanceMoves", ({ state }) => state === "queued"))
    put(tx, { ...move, state: "skipped", atMs: tx.atMs, detail: why });
  return {};
}

export function measure(tx: Transaction, { moves }: Command<"rebalance.measure">): CommandResult {
  for (const result of moves) {
    const move = tx.get("rebalanceMoves", String(result.number));
    if (move?.state === "measuring") put(tx, { ...move, ...result, state: "done" });
  }
  return {};
}

export function onMigrationEnded(tx: Transaction, task: Task): void {
  const [move] = tx.rows("rebalanceMoves", ({ state, taskId }) => state === "migrating" && taskId === task.id);
  if (move === undefined) return;
  if (task.state !== "done") return fail(tx, move, task.error?.message ?? msg("rebalance-cancelled"));
  // Allocations are known, so there is nothing to measure.
  put(tx, { ...move, state: move.reason === "even" ? "done" : "measuring", atMs: tx.atMs });
}

/** The later moves were planned on the result of this one. */
function fail(tx: Transaction, move: RebalanceMove, detail: Text): void {
  put(tx, { ...move, state: "failed", atMs: tx.atMs, detail });
  skip(tx, { why: msg("rebalance-stopped", { vm: move.vmName }) });
}

function put(tx: Transaction, move: RebalanceMove): void {
  tx.put("rebalanceMoves", String(move.number), move);
  tx.emit("cluster.rebalance", move.vmId, move.vmName, msg("rebalance-move", { vm: move.vmName, state: move.state }));
}
