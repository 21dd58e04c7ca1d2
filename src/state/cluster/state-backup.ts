/** Records the nodes' reports of scheduled state backups. */
import { denied, notFound } from "../../base/errors.ts";
import { msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { describeStorePlace, STORE_ROW } from "../../model/cluster/state-backup.ts";
import type { Node } from "../../model/node/node.ts";

export function report(tx: Transaction, { nodeId, place, made, problem }: Command<"state-backup.report">): CommandResult {
  const node = requireReporter(tx, nodeId);
  const last = made === null ? tx.get("backups", nodeId)?.last : { atMs: tx.atMs, ...made };
  tx.put("backups", nodeId, {
    nodeId,
    place,
    ...(last === undefined ? {} : { last }),
    ...(problem === null ? {} : { problem }),
  });
  tx.emit(
    "cluster.backup",
    nodeId,
    node.name,
    problem === null ? msg("state-backed-up", { place }) : msg("state-backup-failed", { place, problem }),
    nodeId,
  );
  return { ids: [nodeId] };
}

/** A store gets many backups a day, so only a change between working and failing is an event. */
export function reportStore(
  tx: Transaction,
  { nodeId, storeId, made, problem, lost, isLocal, passedOver = [] }: Command<"state-backup.report-store">,
): CommandResult {
  const node = requireReporter(tx, nodeId);
  const store = tx.get("backupStores", storeId);
  if (store === undefined) throw notFound("backup store", storeId);
  const place = describeStorePlace(store);
  const row = tx.get("backups", STORE_ROW);
  const before = row?.storeId === storeId ? row : undefined;
  if (made !== null) {
    const last = (before?.last?.index ?? 0) > made.index ? before!.last! : { atMs: tx.atMs, ...made };
    const formerIds = [row?.left?.storeId, row?.last && row.storeId];
    const left = passedOver.find((one) => formerIds.includes(one.storeId));
    tx.put("backups", STORE_ROW, { nodeId, place, storeId, last, ...(isLocal === true && { isLocal }), ...(left && { left }) });
    if (before === undefined || before.problem !== undefined)
      tx.emit("cluster.backup", nodeId, node.name, msg("state-backed-up", { place }), nodeId);
  } else {
    const { last, ...rest } = before ?? { nodeId, place, storeId };
    const kept = last !== undefined && last.name !== lost && { last };
    const failure = { problem: `${node.name}: ${problem}`, failingSinceMs: before?.failingSinceMs ?? tx.atMs };
    tx.put("backups", STORE_ROW, { ...rest, ...kept, ...failure });
    if (before?.problem === undefined)
      tx.emit("cluster.backup", nodeId, node.name, msg("state-backup-failed", { place, problem: problem ?? "" }), nodeId);
  }
  return { ids: [storeId] };
}

function requireReporter(tx: Transaction, nodeId: string): Node {
  if (tx.envelope.origin !== nodeId)
    throw denied("wrong-node", `node ${tx.envelope.origin} cannot report backups on behalf of node ${nodeId}`);
  return tx.requireNode(nodeId);
}
