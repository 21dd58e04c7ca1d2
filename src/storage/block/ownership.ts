/** Decides whether a block pool may open its store, and takes it over (docs/design/pool-ownership.md). */
import { createHash } from "node:crypto";
import { assert, type RoostError, unavailable } from "../../base/errors.ts";
import { formatCount } from "../../base/text/words.ts";
import { MIB } from "../../base/units.ts";
import type { Pool } from "../../model/pool/pool.ts";
import {
  checkOwner,
  formatTakeOverCommand,
  isCopiedLun,
  isTakeOverAllowed,
  type OwnerProblem,
  type StorageOwner,
  toOwner,
} from "../ownership.ts";
import type { OpenOptions } from "../pool.ts";
import { type Catalog, CatalogFile, createCatalog } from "./catalog.ts";
import type { BlockStore } from "./store.ts";

/** A node writes a heartbeat at each check of its pool, so about every 25 s at the slowest. */
const QUIET_MS = 60_000;
/** A guest can outlive its agent, so the start of some disks is watched too. Reading all of them would take hours. */
const WATCHED_DISKS = 16;

export class Ownership {
  /** The result of the last check. */
  problem: OwnerProblem | null = null;
  readonly #pool: Pool;
  readonly #store: BlockStore;
  /** Set once other hosts were suspected of using the store. */
  #watch: { evidence: string; sinceMs: number; hasChanged: boolean } | undefined;

  constructor(pool: Pool, store: BlockStore) {
    this.#pool = pool;
    this.#store = store;
  }

  /**
   * Looks at the store before it is opened. It changes something only for a take-over, which cuts the previous owner's hosts off.
   * @throws RoostError `unavailable` if the store is somebody else's
   */
  async admit(options: OpenOptions): Promise<void> {
    const found = await this.#store.readOwner();
    let problem = found && this.#check(found, options);
    let keys: string[] = [];
    if (found !== null && problem?.use === "none" && this.#pool.shared) {
      keys = await this.#requireOtherHosts().listKeys();
      problem = (await this.#checkOtherHosts(found, keys, options)) ?? problem;
    }
    this.problem = problem;
    if (problem === null) return;
    const isAccepted = isTakeOverAllowed(problem, options) || (problem.use === "unknown" && problem.evidence === options.acceptedEvidence);
    if (options.takeOver !== true || !isAccepted) throw toError(problem);
    if (this.#pool.shared) await this.#requireOtherHosts().expel(keys);
  }

  /** Returns the catalog that makes the store this pool's. Null if it is that already, or must not become it. Call `admit` first. */
  planClaim(found: Catalog | null, options: OpenOptions): Catalog | null {
    const owner = toOwner(this.#pool, options.nodeId);
    if (found === null) return options.mayInitialise ? { ...createCatalog(""), ...owner } : null;
    // Another cluster may have claimed a shared store since `admit` found it empty.
    const isAdmitted = !this.#pool.shared || this.problem !== null;
    if (options.takeOver !== true || !isAdmitted || !isTakeOverAllowed(this.#check(found, options), options)) return null;
    // The previous owner's nodes use nothing any more, and their unfinished devices are this node's to remove.
    const scratch = new Map([...found.scratch.keys()].map((device) => [device, options.nodeId]));
    // The marks in a copy are about the VMs that run on the original.
    const { marks, fences } = isCopiedLun(this.#pool, found) ? createCatalog("") : found;
    return { ...owner, volumes: found.volumes, records: found.records, users: [], scratch, marks, fences };
  }

  /** @throws RoostError `unavailable` unless the catalog is this pool's */
  requireOwn(catalog: Catalog | null, options: OpenOptions): Catalog {
    this.problem = catalog && this.#check(catalog, options);
    if (catalog === null) throw unavailable("pool-unavailable", "its storage has not been initialized");
    if (this.problem !== null) throw toError(this.problem);
    this.#watch = undefined;
    return catalog;
  }

  /** Changes nothing. Throws if the storage cannot be read. */
  async isOwn(options: OpenOptions): Promise<boolean> {
    const found = await this.#store.readOwner();
    return found !== null && this.#check(found, options) === null;
  }

  #check(found: StorageOwner, options: OpenOptions): OwnerProblem | null {
    return checkOwner(this.#pool, found, options, this.#pool.shared ? "its LUN" : "its storage");
  }

  /** The keys of a cluster stay registered when it fails, so only writes prove that it is alive. Null if nothing suggests that there is one. */
  async #checkOtherHosts(found: StorageOwner, keys: readonly string[], options: OpenOptions): Promise<OwnerProblem | null> {
    const { evidence, hasWriters } = await this.#observe(keys);
    // An array can lose its keys in a restart. A copy lists the writers of the original.
    const isSuspect = keys.length > 0 || (hasWriters && !isCopiedLun(this.#pool, found));
    if (!isSuspect && this.#watch === undefined) return null;
    if (this.#watch?.evidence !== evidence) this.#watch = { evidence, sinceMs: performance.now(), hasChanged: this.#watch !== undefined };
    if (performance.now() - this.#watch.sinceMs >= (options.quietMs ?? QUIET_MS)) {
      const reason = `its LUN belongs to another cluster or a deleted pool, with ${formatCount(keys.length, "host")} still registered`;
      const advice = `no writes were seen for a minute; if none of its VMs is running, run \`${formatTakeOverCommand(this.#pool, options)}\``;
      return { use: "unknown", evidence, text: `${reason}; ${advice}` };
    }
    const text = this.#watch.hasChanged
      ? "another cluster is writing to its LUN; use another LUN, or delete the pool in that cluster first"
      : "another cluster may be using its LUN; wait a minute while this node watches it for writes";
    return { use: "active", text };
  }

  /** `evidence` changes with every write that can be noticed. */
  async #observe(keys: readonly string[]): Promise<{ evidence: string; hasWriters: boolean }> {
    const contents = await this.#requireOtherHosts().peek();
    const file = new CatalogFile(contents.catalog);
    const { users = [], volumes = [], marks = [] } = (await file.read()) ?? {};
    const digest = createHash("sha256").update(JSON.stringify([keys.toSorted(), users, [...volumes], [...marks]]));
    digest.update(await file.readHeartbeat());
    const written = [...new Set(users.flatMap(({ device, isWriter }) => (isWriter ? device : [])))];
    for (const device of written.slice(0, WATCHED_DISKS)) digest.update((await contents.openDevice(device)?.read(0, MIB)) ?? "");
    return { evidence: digest.digest("hex").slice(0, 32), hasWriters: written.length > 0 };
  }

  #requireOtherHosts(): NonNullable<BlockStore["otherHosts"]> {
    assert(this.#store.otherHosts !== undefined, "a shared store can tell which other hosts use it");
    return this.#store.otherHosts;
  }
}

function toError({ text }: OwnerProblem): RoostError {
  return unavailable("pool-unavailable", text);
}
