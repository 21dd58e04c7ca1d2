/** Node certificates: renewals, and nodes whose certificates expired while they were offline. */
import { precondition } from "../../base/errors.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { type Message, msg, quote } from "../../model/messages/message.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { transitionNode, getNotReadyReason, requireOwnNode, reachableState } from "./transitions.ts";
import { consumeToken } from "../cluster/join-tokens.ts";
import type { Command } from "../commands.ts";

/**
 * Marks the node as lapsed if it was unreachable when its certificate expired. A node that was reachable at the time renews automatically, even if
 * late. After a whole-cluster outage no node lapses, because none was seen to be missing.
 * @param node with its latest report
 */
export function markIfLapsed(tx: Transaction, node: Node): Node {
  const endsMs = node.info?.certificateEndsMs;
  if (endsMs === undefined) return node;
  const { lapsed: _, ...row } = node;
  if (endsMs > tx.atMs) return row;
  const wasAway = !isResponsive(node) && node.silence !== undefined && node.silence.sinceMs < endsMs;
  return wasAway ? { ...row, lapsed: endsMs } : node;
}

/** Transitions a node that is responding again. A disabled node stays disabled. */
export function markReachable(tx: Transaction, before: Node, row: Node, why: Message): Node {
  const state = reachableState(row);
  if (before.state === "disabled" && state === "disabled" && before.lapsed === row.lapsed) return row;
  return transitionNode(tx, row, state, row.lapsed !== undefined ? msg("certificate-lapsed") : quote(getNotReadyReason(row)?.why ?? why));
}

/** Emits an event if the certificate expires later than the previous one. */
export function recordRenewal(tx: Transaction, before: Node, row: Node): void {
  const wasMs = before.info?.certificateEndsMs;
  const endsMs = row.info?.certificateEndsMs;
  if (wasMs === undefined || endsMs === undefined || endsMs <= wasMs) return;
  tx.emit("node.certificate", row.id, row.name, msg("certificate-renewed", { validMs: endsMs - tx.atMs }), row.id);
}

/** Restores a lapsed node that presents a token. Its agent then renews the certificate. */
export function readmit(tx: Transaction, command: Command<"node.readmit">): CommandResult {
  const node = markIfLapsed(tx, requireOwnNode(tx, command.nodeId));
  if (node.lapsed === undefined) {
    throw precondition(
      "certificate-still-valid",
      `node ${node.name} does not need a join token; one is only required if its certificate expires while it is offline`,
      "wait for it to renew its certificate automatically",
    );
  }
  consumeToken(tx, command);
  // Clear `silence` too, or the next report would look like the end of a long outage.
  const { lapsed: _, silence: __, ...row } = node;
  tx.emit("node.certificate", node.id, node.name, msg("readmitted-with-token"), node.id);
  tx.putNode(isResponsive(node) ? transitionNode(tx, row, reachableState(row), msg("readmitted", { actor: tx.envelope.actor })) : row);
  return { ids: [node.id] };
}
