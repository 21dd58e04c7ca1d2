/** The real receiver of a replica's node, on a pool that records which sync each file holds. */
import { type ReceiverDeps, ReplicaReceiver } from "../../../src/agent/replica/receiver.ts";
import type { Command } from "../../../src/state/commands.ts";
import type { Increments, StoragePool } from "../../../src/storage/pool.ts";
import type { CommandLog } from "../log.ts";
import { createMarks } from "./cluster.ts";

export class ReplicaNode {
  /** By name: the sync that the file holds, and those whose increments are beside it. */
  readonly files = new Map<string, { merged: number; staged: number[] }>();
  readonly missing = new Set<string>();
  readonly pool: StoragePool;
  readonly receiver: ReplicaReceiver;

  constructor(log: CommandLog, nodeId: string, marks = createMarks()) {
    const take = (name: string, number: number, isMerged: boolean): void => {
      const file = this.files.get(name);
      const found = file?.staged.find((one) => one % 2 === number % 2);
      if (file === undefined || found === undefined) return;
      this.files.set(name, { merged: isMerged ? found : file.merged, staged: file.staged.filter((one) => one !== found) });
    };
    const increments: Partial<Increments> = {
      merge: async (name, number) => take(name, number, true),
      discard: async (name, number) => take(name, number, false),
    };
    const stat = async (name: string): Promise<object | null> => (this.missing.has(name) ? null : {});
    const status = async (): Promise<object> => ({ available: true });
    this.pool = { pool: log.state.pools.get("p-local"), stat, status, marks, increments } as unknown as StoragePool;
    const store = {
      view: () => log.state,
      read: async () => log.state,
      subscribe: () => () => {},
      propose: async (command: Command) => log.ok(command, { origin: nodeId }),
    };
    this.receiver = new ReplicaReceiver({ nodeId, store, pools: async () => new Map([["local", this.pool]]) } as unknown as ReceiverDeps);
  }
}
