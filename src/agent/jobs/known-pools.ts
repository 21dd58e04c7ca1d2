/**
 * Which pools this node has had, as one small file for each in the data folder. If the folder of such a pool has no marker any more, it is an empty
 * mount point or a new disk. Then it is not marked again automatically.
 */
import { mkdir, readdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { writeDurably } from "../../base/durable-file.ts";

export class KnownPools {
  readonly #dir: string;
  /** By pool: the Raft index of the last take-over on this node; 0 for none. */
  readonly #pools: Map<string, number>;

  private constructor(folder: string, pools: Map<string, number>) {
    this.#dir = folder;
    this.#pools = pools;
  }

  static async open(folder: string): Promise<KnownPools> {
    await mkdir(folder, { recursive: true, mode: 0o700 });
    const ids = (await readdir(folder)).filter((name) => !name.endsWith(".new"));
    const read = async (id: string): Promise<[string, number]> => [id, Number(await readFile(join(folder, id), "utf8")) || 0];
    return new KnownPools(folder, new Map(await Promise.all(ids.map(read))));
  }

  /** null: it was never here. */
  takenOverAt(poolId: string): number | null {
    return this.#pools.get(poolId) ?? null;
  }

  async add(poolId: string, takenOverAt: number): Promise<void> {
    if (this.#pools.get(poolId) === takenOverAt) return;
    await writeDurably(join(this.#dir, poolId), `${takenOverAt}\n`);
    this.#pools.set(poolId, takenOverAt);
  }

  /** Forgets all pools but these. */
  async retain(poolIds: ReadonlyMap<string, unknown>): Promise<void> {
    for (const id of this.#pools.keys()) {
      if (poolIds.has(id)) continue;
      await rm(join(this.#dir, id), { force: true });
      this.#pools.delete(id);
    }
  }
}
