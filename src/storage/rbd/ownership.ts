/**
 * Whose the images with a pool's prefix are (docs/design/pool-ownership.md). They belong to the pool that has the prefix's ID, until another one
 * takes them over, and says so in a record.
 */
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import { unavailable } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore, ignoring } from "../../base/failures.ts";
import { type Infer, object, optional, text } from "../../base/schema.ts";
import { parseJsonAs } from "../../base/text/json.ts";
import type { OtherPool } from "../../model/node/node.ts";
import { storedRecordSchema } from "../../model/recovery/records.ts";
import { formatTakeOverCommand, type OwnerProblem } from "../ownership.ts";
import type { RbdClients } from "./clients.ts";
import { type RbdConnection, toPrefix } from "./connection.ts";
import type { RbdImages } from "./images.ts";

const CLAIM = "claim";
const claimSchema = object({
  poolId: text,
  /** The previous owner, until its clients are blocklisted. Meanwhile neither pool may use the images. */
  expelling: optional(text),
});
type Claim = Infer<typeof claimSchema>;

const POOL_ID = /^[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}$/;
const SEARCH_INTERVAL_MS = { empty: 10_000, used: 600_000 };
const EVICTION_CONCURRENCY = 32;
/** These go into the node's report. */
const MAX_OTHER_POOLS = 32;
const MAX_VM_NAMES = 3;

export class RbdOwnership {
  /** The result of the last check. */
  problem: OwnerProblem | null = null;
  /** The other pools that have images in the Ceph pool. They are searched for only while this one has none. */
  otherPools: OtherPool[] = [];
  /** The owner that an admin has consented to cutting off. */
  acceptedOwnerId: string | undefined;
  readonly #ceph: RbdConnection;
  readonly #clients: RbdClients;
  readonly #images: RbdImages;
  #takeOver: Promise<void> | null = null;
  #searchAtMs: number;

  constructor(ceph: RbdConnection, clients: RbdClients, images: RbdImages) {
    this.#ceph = ceph;
    this.#clients = clients;
    this.#images = images;
    this.#searchAtMs = ceph.pool.managed === true || ceph.pool.adoptedId !== undefined ? Infinity : -Infinity;
  }

  /** Like `require`, but first carries out a take-over that has been accepted. */
  async admit(): Promise<void> {
    // One at a time, because a late one would blocklist the new owner's guests.
    if (this.acceptedOwnerId !== undefined)
      await (this.#takeOver ??= this.#expel(this.acceptedOwnerId).finally(() => (this.#takeOver = null)));
    await this.require();
    await this.#search().catch(ignore(ANY_OPERATIONAL));
  }

  /** @throws RoostError `unavailable` unless the images are this pool's */
  async require(): Promise<void> {
    const { pool, options } = this.#ceph;
    const ownerId = this.#getOwnerId(await this.#ceph.read(CLAIM, claimSchema));
    this.problem = null;
    if (ownerId === pool.id) return;
    const advice = `if all hosts of that cluster are off, run \`${formatTakeOverCommand(pool, options)}\``;
    const reason = `its volumes belong to another cluster or a deleted pool (pool ID ${ownerId}); ${advice}`;
    this.problem = { use: "unknown", evidence: ownerId, hasRecords: true, text: reason };
    throw unavailable("pool-unavailable", reason);
  }

  #getOwnerId(claim: Claim | null): string {
    const { id, adoptedId = id } = this.#ceph.pool;
    if (claim === null) return adoptedId;
    return claim.poolId === id ? (claim.expelling ?? id) : claim.poolId;
  }

  /** The claim comes first, so that the previous owner cannot start a VM again once its client is blocklisted. */
  async #expel(ownerId: string): Promise<void> {
    const poolId = this.#ceph.pool.id;
    const claim = await this.#ceph.update(CLAIM, claimSchema, (now) =>
      this.#getOwnerId(now) === ownerId ? { poolId, expelling: ownerId } : now,
    );
    if (claim?.poolId === poolId && claim.expelling === ownerId) {
      await forEachConcurrently(await this.#images.list(), EVICTION_CONCURRENCY, (name) => this.#clients.evictAll(name));
      await this.#ceph.update(CLAIM, claimSchema, (now) => (now?.poolId === poolId ? { poolId } : now));
    }
    if (this.acceptedOwnerId === ownerId) this.acceptedOwnerId = undefined;
  }

  async #search(): Promise<void> {
    if (performance.now() < this.#searchAtMs) return;
    this.#searchAtMs = performance.now() + SEARCH_INTERVAL_MS.empty;
    // No volume's name starts with a dot.
    const ids = (await this.#ceph.call<string[]>("list_images", {})).flatMap((image) => /^roost\.([^.]+)\.[^.]/.exec(image)?.[1] ?? []);
    if (ids.includes(this.#ceph.pool.id)) {
      this.#searchAtMs = performance.now() + SEARCH_INTERVAL_MS.used;
      this.otherPools = [];
      return;
    }
    const groups = [...Map.groupBy(ids.toSorted(), (id) => id)].filter(([id]) => POOL_ID.test(id)).slice(0, MAX_OTHER_POOLS);
    this.otherPools = await Promise.all(groups.map(([id, volumes]) => this.#describe(id, volumes.length)));
  }

  async #describe(id: string, volumeCount: number): Promise<OtherPool> {
    const claim = await this.#ceph.call<{ text: string } | null>("read_object", { name: toPrefix(id) + CLAIM });
    const claimedBy = ignoring("RoostError", () => parseJsonAs(claimSchema, claim?.text ?? "", "a claim"))?.poolId ?? "";
    const name = `${toPrefix(id)}records`;
    const keys = (await this.#ceph.call<string[]>("list_keys", { name })).filter((key) => key.startsWith("vm-")).slice(0, MAX_VM_NAMES);
    const texts = keys.length === 0 ? [] : await this.#ceph.call<[string, string][]>("read_keys", { name, keys });
    const vmNames = texts.flatMap(([, json]) => findVmName(json) ?? []).toSorted();
    return { id, ownerId: POOL_ID.test(claimedBy) ? claimedBy : id, volumeCount, vmNames };
  }
}

/** Anyone with a key can write a record, and the name is shown to an admin. */
function findVmName(json: string): string | undefined {
  const record = ignoring("RoostError", () => parseJsonAs(storedRecordSchema, json, "a record"))?.record;
  return record?.kind === "vm" ? /^[\w.-]{1,64}$/.exec(record.config.definition.name)?.[0] : undefined;
}
