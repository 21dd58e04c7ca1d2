/** The state of a large cluster, made by the product's own commands and written as a backup. */
import { randomUUID } from "node:crypto";
import { writeFile } from "node:fs/promises";
import { encodeStateBackup, readStateBackup } from "../../../src/cluster/persistence/state-backup.ts";
import { snapshotTables } from "../../../src/cluster/persistence/digest.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { CommandLog } from "../../state/log.ts";

export interface Size {
  nodes: number;
  vms: number;
  /** Rows of 100 bytes, as small as the lease of an address. */
  rows: number;
}

/**
 * Reads the backup of a real cluster, adds nodes, VMs that run on them and rows, and writes the whole to `to`. Each VM was deployed by a task; as
 * many finished tasks, answers, events and decisions are kept as the settings say, so it is what years leave.
 * @returns how many rows each table has.
 */
export async function enlarge(from: string, to: string, { nodes, vms, rows }: Size): Promise<Record<string, number>> {
  const { head, state } = await readStateBackup(from);
  const log = new CommandLog();
  log.state = state;
  log.term = head.term;
  log.proposer = [...state.nodes.values()].find(({ role }) => role === "voter")!.id;
  log.nowMs = Date.now() - 3_600_000;
  // Their names are wanted again by the agents that begin with this state.
  for (const node of state.nodes.values()) state.write({ table: "nodes", key: node.id, row: { ...node, name: `old-${node.name}` } });
  const hosts = Array.from({ length: nodes }, () => randomUUID());
  for (const [i, id] of hosts.entries()) {
    const address = `127.1.${i >> 8}.${i & 255}`;
    const place = { apiAddress: `${address}:7710`, peerAddress: `${address}:7711` };
    log.join(id, { name: `host${i}`, zone: `zone${i % 10}`, level: PROGRAM_LEVEL, ...place });
    log.hello(id, { cpus: 32, memoryMib: 262_144, pools: [] });
    // The hello reports made-up host names, which the agents would keep trying to resolve.
    state.write({ table: "nodes", key: id, row: { ...state.nodes.get(id)!, ...place } });
  }
  for (let i = 0; i < vms; i++) {
    log.nowMs += 100;
    const id = randomUUID();
    log.create(id, { name: `vm${i}` });
    log.place(id, hosts[i % nodes]!);
    log.done(id, "power-on");
    forgetApplied(log);
  }
  for (let i = 0; i < rows; i++) {
    log.ok({ type: "bench.put", key: `row-${i}`, value: Buffer.alloc(100, i) });
    forgetApplied(log);
  }
  const tables = snapshotTables(log.state);
  const pieces: Uint8Array[] = [];
  for (const piece of encodeStateBackup({ ...head, index: log.state.index }, tables)) pieces.push(piece.slice());
  await writeFile(to, Buffer.concat(pieces));
  return Object.fromEntries(tables.map(({ table, keys }) => [table, keys.length]));
}

/** It would be gigabytes. The last entry stays, because a log without it checks the whole state again. */
function forgetApplied(log: CommandLog): void {
  log.entries.splice(0, log.entries.length - 1);
  log.events.length = 0;
}
