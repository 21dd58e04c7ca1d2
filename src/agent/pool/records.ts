/** Reads and writes a pool's records, and asks them before a VM starts or data is deleted (docs/design/recovery.md). */
import { precondition, unavailable } from "../../base/errors.ts";
import { ignore, ignoring } from "../../base/failures.ts";
import { dropUnknownFields, type Schema } from "../../base/schema.ts";
import { parseJsonAs } from "../../base/text/json.ts";
import { isFileTaken, isFromOtherHistory, isOpen, isUnsettled, listAspects, takesFile } from "../../model/recovery/compare.ts";
import { deriveRecordAt } from "../../model/recovery/derive.ts";
import { listVmRecordNames, listWrittenVolumes } from "../../model/recovery/holds.ts";
import { listVmPlaces, toPlace } from "../../model/recovery/places.ts";
import {
  HEADER_NAME,
  headerSchema,
  isPlausibleGeneration,
  parseRecordName,
  type PoolHeader,
  type PoolRecord,
  type Stamp,
  type StoredRecord,
  storedRecordSchema,
  toRecordName,
} from "../../model/recovery/records.ts";
import type { Place } from "../../model/recovery/review.ts";
import type { View } from "../../model/view.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Volume } from "../../model/volume/volume.ts";
import { PoolStalledError } from "../../storage/errors.ts";
import type { StoragePool } from "../../storage/pool.ts";
import { MAX_RECORD_BYTES } from "../../storage/records.ts";
import { describeTakeBack, findRivalClaim } from "../../model/recovery/supersession.ts";
import type { Pools } from "../vm/disks/disks.ts";
import { rethrowAsWait } from "../vm/disks/pool-access.ts";

/** Keeps each call to a pool, and each command, short. */
export const BATCH_SIZE = 100;

const REVIEW_HINT = "see `roost recovery show`";

/** Null: it exists, but is damaged. */
export type FoundRecords = Map<string, StoredRecord | null>;

function parse<T>(schema: Schema<T>, text: string): T | null {
  return ignoring("RoostError", () => dropUnknownFields(schema, parseJsonAs(schema, text, "a record")) as T) ?? null;
}

function toStamp({ cluster, index }: View): Stamp {
  return { clusterId: cluster!.id, generation: cluster!.generation, revision: index };
}

export async function readRecords({ records }: StoragePool, names: readonly string[]): Promise<FoundRecords> {
  const found: FoundRecords = new Map();
  for (let at = 0; at < names.length; at += BATCH_SIZE)
    for (const [name, text] of (await records?.read(names.slice(at, at + BATCH_SIZE))) ?? []) {
      const stored = parse(storedRecordSchema, text);
      found.set(name, stored !== null && toRecordName(stored.record) === name ? stored : null);
    }
  return found;
}

export async function listRecordNames({ records }: StoragePool): Promise<string[]> {
  return ((await records?.list()) ?? []).filter((name) => parseRecordName(name) !== null);
}

export async function readHeader({ records }: StoragePool): Promise<PoolHeader | null> {
  return parse(headerSchema, (await records?.read([HEADER_NAME]))?.get(HEADER_NAME) ?? "");
}

export function isOwnHeader({ cluster }: View, header: PoolHeader | null): boolean {
  return header?.clusterId === cluster!.id && header.generation === cluster!.generation;
}

/** Puts this generation into the pool's header. A full pool must not keep VMs from starting, so the next pass tries again. */
export async function claimPool(view: View, { records }: StoragePool, before: PoolHeader | null): Promise<void> {
  if (isOwnHeader(view, before)) return;
  const stamp = toStamp(view);
  const { completeSince = stamp.revision, generation = 0, expelled = 0 } = (before?.clusterId === stamp.clusterId ? before : null) ?? {};
  const highest = Math.max(0, ...[generation, expelled].filter((one) => isPlausibleGeneration(one, stamp.generation)));
  const header: PoolHeader = { ...stamp, completeSince, ...(highest > stamp.generation && { expelled: highest }) };
  await records!.write(new Map([[HEADER_NAME, JSON.stringify(header)]])).catch(ignore("exhausted"));
}

/**
 * Brings these records in line with the state, unless the state has yet to deal with them.
 * @returns false if the pool had no space for some. Those are removed, because an outdated record would confirm an outdated state.
 */
export async function updateRecords(
  view: View,
  storage: StoragePool,
  place: Place,
  names: readonly string[],
  found: FoundRecords,
): Promise<boolean> {
  const texts = new Map<string, string | null>();
  for (const name of names) {
    const stored = found.get(name);
    if (stored ? isUnsettled(view, place, stored) : view.differences.get(name)?.is === "missing") continue;
    const isOwn = !stored || !isFromOtherHistory(view, stored.stamp);
    // Another node has a later state than this one.
    if (stored && isOwn && stored.stamp.revision > view.index) continue;
    const record = deriveRecordAt(view, parseRecordName(name)!, place);
    if (record === null ? stored === undefined : isOwn && isDeepEqual(record, stored?.record)) continue;
    const text = record && JSON.stringify({ stamp: toStamp(view), poolName: storage.pool.name, record } satisfies StoredRecord);
    texts.set(name, text !== null && Buffer.byteLength(text) <= MAX_RECORD_BYTES ? text : null);
  }
  if (texts.size === 0) return true;
  const isWritten = await storage.records!.write(texts).then(() => true, ignore("exhausted", false));
  if (!isWritten) await storage.records!.write(new Map(texts.keys().map((name) => [name, null])));
  return isWritten;
}

function requireNoRival(view: View, { pool }: StoragePool, header: PoolHeader | null): void {
  const rival = findRivalClaim(view, pool.id, header);
  if (rival === null) return;
  const reason = `generation ${rival.generation} of this cluster is using pool ${pool.name}`;
  throw new PoolStalledError(unavailable("pool-superseded", reason).fault, describeTakeBack(pool));
}

/** Nodes report what they find, but this one may have found it first. */
function hasNews(view: View, place: Place, found: FoundRecords): boolean {
  return [...found].some(([name, stored]) => {
    if (stored === null || !isUnsettled(view, place, stored)) return false;
    const known = view.differences.get(name);
    return known?.is === "newer" && known.stored.stamp.revision >= stored.stamp.revision
      ? isOpen(view, known)
      : listAspects(view, place, stored.record).length > 0;
  });
}

function listNewer(view: View, place: Place, found: FoundRecords): PoolRecord[] {
  return [...found.values()].flatMap((stored) => (stored !== null && isUnsettled(view, place, stored) ? stored.record : []));
}

/** The newer records of a pool that has not been searched since the last recovery. Its header gets this generation once they have been reported. */
async function listUnreported(view: View, storage: StoragePool, place: Place, header: PoolHeader | null): Promise<PoolRecord[]> {
  if (view.cluster?.lostRevisions === undefined || isOwnHeader(view, header)) return [];
  return listNewer(view, place, await readRecords(storage, await listRecordNames(storage)));
}

/**
 * Compares the VM's records with the state, and then updates them. So no guest starts on a file that the records do not describe.
 * @throws PoolStalledError if they are newer
 */
export async function confirmStart(getView: () => View, nodeId: string, vm: Vm, pools: Pools): Promise<void> {
  const names = listVmRecordNames(vm);
  const poolIds = listVmPlaces(getView(), vm).map(({ poolId }) => poolId);
  const confirm = async (storage: StoragePool): Promise<void> => {
    const place = toPlace(storage.pool, nodeId);
    const [found, header] = await Promise.all([readRecords(storage, names), readHeader(storage)]);
    requireNoRival(getView(), storage, header);
    const unreported = await listUnreported(getView(), storage, place, header);
    const isTaken = listWrittenVolumes(getView(), vm).some((volume) =>
      unreported.some((record) => takesFile(getView(), place, record, volume)),
    );
    if (isTaken || hasNews(getView(), place, found)) {
      const reason = `pool ${storage.pool.name} has a record of VM ${vm.definition.name} or its disks that is newer than the cluster's state`;
      throw new PoolStalledError(unavailable("newer-record", reason).fault, REVIEW_HINT);
    }
    await updateRecords(getView(), storage, place, names, found);
  };
  const own = [...pools.values()].filter(({ pool }) => poolIds.includes(pool.id));
  await Promise.all(own.map((storage) => confirm(storage).catch((error: unknown) => rethrowAsWait(error, [storage]))));
}

/** @throws RoostError `precondition` if a record that is newer than the state describes one of these volumes, or its file */
export async function confirmDeletion(view: View, nodeId: string, storage: StoragePool, volumes: readonly Volume[]): Promise<void> {
  if (volumes.length === 0) return;
  const header = await readHeader(storage);
  requireNoRival(view, storage, header);
  if (view.cluster?.lostRevisions === undefined && view.differences.size === 0) return;
  const place = toPlace(storage.pool, nodeId);
  const names = volumes.map(({ id }) => toRecordName({ kind: "volume", id }));
  const newer = [...listNewer(view, place, await readRecords(storage, names)), ...(await listUnreported(view, storage, place, header))];
  const kept = volumes.find(
    (volume) => isFileTaken(view, volume) || newer.some((record) => record.id === volume.id || takesFile(view, place, record, volume)),
  );
  if (kept === undefined) return;
  const reason = `${kept.pool}/${kept.file} is not deleted, because the pool has a record of it that is newer than the cluster's state`;
  throw precondition("newer-record", reason, REVIEW_HINT);
}
