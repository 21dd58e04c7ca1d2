/** Pools: where volumes lie. */
import { RoostError } from "../../base/errors.ts";
import { isAnswering } from "../../model/node.ts";
import { poolsOf } from "../../model/placement/placement.ts";
import { placeOf } from "../../model/storage/pool.ts";
import { definitionsOf } from "../../model/vm.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { makerOf } from "./volume.ts";
import type { Command } from "../commands.ts";

export function create(tx: Transaction, command: Command<"pool.create">): CommandResult {
  tx.needCluster();
  add(tx, command.pool);
  return { ids: [command.pool.id] };
}

export function add(tx: Transaction, pool: Command<"pool.create">["pool"]): void {
  if (tx.state.pools.has(pool.id)) throw new RoostError({ kind: "exists", what: "pool", name: pool.id });
  if (tx.state.poolIdByName.has(pool.name)) throw new RoostError({ kind: "exists", what: "pool", name: pool.name });
  for (const other of tx.rows("pools")) {
    if (other.kind === pool.kind && placeOf(other) === placeOf(pool))
      throw new RoostError({
        kind: "precondition",
        reason: `${placeOf(pool)} is the ${pool.path === undefined ? "place" : "folder"} of pool ${other.name} already`,
      });
  }
  // Through the outer one, the disks in the inner one would have a second name, and nobody would know whose they are.
  const nested = tx.rows("pools", (other) => isInside(other.path, pool.path) || isInside(pool.path, other.path))[0];
  if (nested !== undefined)
    throw new RoostError(
      { kind: "precondition", reason: `${pool.path} and the folder of pool ${nested.name}, ${nested.path}, lie in each other` },
      "give each pool a folder of its own",
    );
  tx.put("pools", pool.id, { ...pool, createdAtMs: tx.atMs, revision: tx.index });
  tx.emit("pool.created", pool.id, pool.name, `${pool.kind} pool at ${placeOf(pool)}${pool.shared ? ", shared" : ""}`);
}

function isInside(path: string | undefined, folder: string | undefined): boolean {
  return path !== undefined && folder !== undefined && path.startsWith(folder.endsWith("/") ? folder : `${folder}/`);
}

/** The node has just reported this pool, and reports of two nodes prove that it is shared. */
export function prove(tx: Transaction, nodeId: string): void {
  const has = (id: string, poolId: string): boolean =>
    tx.get("nodes", id)?.info?.pools.some((status) => status.poolId === poolId && status.available) === true;
  for (const pool of tx.rows("pools", ({ shared, proven }) => shared && proven !== true)) {
    if (!has(nodeId, pool.id) || !tx.rows("nodes", ({ id }) => id !== nodeId && has(id, pool.id)).some(isAnswering)) continue;
    // Its revision stays, because nodes open a pool again when its revision changes.
    tx.put("pools", pool.id, { ...pool, proven: true });
  }
}

export function remove(tx: Transaction, command: Command<"pool.delete">): CommandResult {
  const id = tx.state.poolIdByName.get(command.name);
  if (id === undefined) throw new RoostError({ kind: "not-found", what: "pool", name: command.name });
  const users = tx
    .rows("vms", (vm) => definitionsOf(vm).some((definition) => poolsOf(definition).includes(command.name)))
    .map((vm) => vm.definition.name);
  if (users.length > 0) {
    throw new RoostError(
      { kind: "precondition", reason: `pool ${command.name} is used by ${users.slice(0, 5).join(", ")}${users.length > 5 ? ", …" : ""}` },
      "delete these VMs first",
    );
  }
  for (const volume of tx.rows("volumes", ({ pool }) => pool === command.name)) {
    const trashed = tx.get("trash", volume.vmId ?? "")?.vm.definition.name;
    if (trashed !== undefined)
      throw new RoostError(
        { kind: "precondition", reason: `the disks of vm ${trashed} are in the trash there` },
        `roost trash empty ${trashed} deletes them now`,
      );
    const [task] = tx.tasksOf(makerOf(volume));
    if (task !== undefined)
      throw new RoostError(
        { kind: "precondition", reason: `${task.id} (${task.action} of ${task.object.name}) is not finished` },
        `roost task cancel ${task.id}, or wait for it`,
      );
    tx.put("volumes", volume.id, null);
  }
  tx.put("pools", id, null);
  tx.emit("pool.deleted", id, command.name, "deleted; its files stay");
  return { ids: [id] };
}

/** Its revision stays, because other nodes need not open it again. */
export function takeOver(tx: Transaction, { name, nodeId }: Command<"pool.take-over">): CommandResult {
  const pool = tx.get("pools", tx.state.poolIdByName.get(name) ?? "");
  if (pool === undefined) throw new RoostError({ kind: "not-found", what: "pool", name });
  const node = tx.needNode(nodeId);
  if (node.info?.pools.some((status) => status.poolId === pool.id && status.available) === true)
    throw new RoostError({ kind: "precondition", reason: `node ${node.name} has pool ${name}: there is nothing to take over` });
  tx.put("pools", pool.id, { ...pool, takeOver: { nodeId, index: tx.index } });
  tx.emit("pool.taken-over", pool.id, name, `${node.name} is to use ${placeOf(pool)} as it is`, nodeId);
  return { ids: [pool.id] };
}
