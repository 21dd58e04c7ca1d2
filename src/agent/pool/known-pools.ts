/**
 * One small file in the data directory for each pool that this node has had. If such a pool loses its marker, it is an empty mount point or a
 * new disk, so it is not marked again automatically. If it was deleted while the agent was not running, the file says what to clean up.
 */
import { mkdir, readdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { ignoring } from "../../base/failures.ts";
import { writeDurably } from "../../base/files/atomic-write.ts";
import { type Infer, object, optional, wholeNumber } from "../../base/schema.ts";
import { parseJsonAs } from "../../base/text/json.ts";
import { newPoolSchema, type Pool } from "../../model/pool/pool.ts";

type KnownPool = Infer<typeof knownPoolSchema>;
const knownPoolSchema = object({
  /** The Raft index of the last take-over on this node; 0 for none. */
  takenOverAt: wholeNumber,
  /** Absent if the file is damaged. */
  pool: optional(newPoolSchema),
});

export class KnownPools {
  readonly #dir: string;
  readonly #pools: Map<string, KnownPool>;

  private constructor(dir: string, pools: Map<string, KnownPool>) {
    this.#dir = dir;
    this.#pools = pools;
  }

  static async open(dir: string): Promise<KnownPools> {
    await mkdir(dir, { recursive: true, mode: 0o700 });
    const pools = new Map<string, KnownPool>();
    for (const id of (await readdir(dir)).filter((name) => !name.endsWith(".new"))) {
      const json = await readFile(join(dir, id), "utf8");
      pools.set(id, ignoring("RoostError", () => parseJsonAs(knownPoolSchema, json, `the record of pool ${id}`)) ?? { takenOverAt: 0 });
    }
    return new KnownPools(dir, pools);
  }

  /** Null if this node never had the pool. */
  takenOverAt(poolId: string): number | null {
    return this.#pools.get(poolId)?.takenOverAt ?? null;
  }

  listIds(): string[] {
    return [...this.#pools.keys()];
  }

  /** Enough of the pool's row to find its storage. */
  find(poolId: string): Pool | undefined {
    const pool = this.#pools.get(poolId)?.pool;
    return pool && { ...pool, createdAtMs: 0, revision: 0 };
  }

  async add({ id, name, kind, shared, path, settings }: Pool, takenOverAt: number): Promise<void> {
    if (this.takenOverAt(id) === takenOverAt) return;
    const known = { takenOverAt, pool: { id, name, kind, shared, ...(path !== undefined && { path }), ...(settings && { settings }) } };
    await this.#write(id, known);
  }

  async remove(poolId: string): Promise<void> {
    await rm(join(this.#dir, poolId), { force: true });
    this.#pools.delete(poolId);
  }

  async #write(poolId: string, known: KnownPool): Promise<void> {
    await writeDurably(join(this.#dir, poolId), `${JSON.stringify(known)}\n`);
    this.#pools.set(poolId, known);
  }
}
