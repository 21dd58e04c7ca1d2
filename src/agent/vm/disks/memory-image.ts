/**
 * The file that holds the memory of a suspended VM. A hypervisor can only save to a file and restore from one, so the image of a network pool
 * passes through the node's staging directory. So does one that is restored from a pool that other machines can write to.
 */
import { conflict, exhausted, precondition } from "../../../base/errors.ts";
import { ANY_OPERATIONAL, ignore } from "../../../base/failures.ts";
import { formatBytes } from "../../../base/units.ts";
import { formatPoolSpace, getSpaceLevel } from "../../../model/pool/pool.ts";
import type { Volume } from "../../../model/volume/volume.ts";
import type { View } from "../../../model/view.ts";
import type { Vm } from "../../../model/vm/vm.ts";
import type { CallOptions, StoragePool } from "../../../storage/pool.ts";
import { type Pools, requirePool } from "./disks.ts";
import { copyIntoFile } from "../../volume/new-file.ts";
import { formatDiscardHint } from "../../../model/vm/memory-image.ts";
import { expectNewFile, expectVolume } from "../../../model/volume/expected-file.ts";
import { openFile, openVolume, verifyVolume, VolumeDamagedError } from "../../../storage/open-volume.ts";
import { type RecordMeasurements, toMeasurements } from "../../volume/measure.ts";

type Rows = Pick<View, "volumes">;

/** The hypervisor replaces the content. The pool only provides a file that other users cannot read. */
const PLACEHOLDER = { format: "raw", sizeBytes: 512 } as const;

/** The copies in progress, by target. One may take longer than its caller waits, so the next attempt joins it. */
const copies = new Map<string, Promise<unknown>>();

/** Creates an empty image in place of any earlier attempt, and returns its path. Throws `exhausted` if the VM's memory might not fit. */
export async function createMemoryImage(view: Rows, vm: Vm, pools: Pools, options: CallOptions): Promise<string> {
  const [{ file, sizeBytes }, pool] = requireImageVolume(view, vm, pools);
  const local = pool.staging ?? pool;
  for (const one of new Set([pool, await chooseRestorePool(pool)])) {
    await one.delete(file, options);
    await requireSpace(one, sizeBytes ?? 0);
  }
  await local.create(file, PLACEHOLDER, { ...options, confirm: null });
  return await openFile(local, expectNewFile(file, "raw"));
}

async function requireSpace(pool: StoragePool, neededBytes: number): Promise<void> {
  const space = await pool.status();
  if (!space.available || getSpaceLevel({ ...space, freeBytes: space.freeBytes - neededBytes }) !== "full") return;
  throw exhausted(
    "pool-full",
    `pool ${pool.pool.name} is ${formatPoolSpace(space)}, and the VM's memory needs up to ${formatBytes(neededBytes)}`,
    "free up space (see `roost trash list` and `roost trash empty`)",
  );
}

/** An image names programs and files of the host. Once they have been checked, no other machine must be able to change them. */
async function chooseRestorePool(pool: StoragePool): Promise<StoragePool> {
  return (await pool.files?.isExposed()) === false ? pool : (pool.staging ?? (await pool.openPrivate?.()) ?? pool);
}

/** Returns the path of the VM's image, or null if it does not exist. */
export async function findMemoryImage(view: Rows, vm: Vm, pools: Pools, purpose: "inspect" | "restore"): Promise<string | null> {
  const [volume, pool] = requireImageVolume(view, vm, pools);
  const local = purpose === "restore" ? await chooseRestorePool(pool) : (pool.staging ?? pool);
  if (purpose === "restore") await verifyVolume(pool, expectVolume(volume)).catch((error: unknown) => rethrowAsLost(error, vm));
  if (local !== pool) await copyImage(view, pool, local, volume);
  // The hypervisor judges an image that it may not have finished.
  return (await local.stat(volume.file)) === null ? null : await openFile(local, expectNewFile(volume.file, null));
}

function rethrowAsLost(error: unknown, { definition: { name } }: Vm): never {
  if (!(error instanceof VolumeDamagedError)) throw error;
  throw precondition("memory-image-lost", `the saved memory of VM ${name} is damaged: ${error.message}`, formatDiscardHint(name));
}

/** Resolves once the complete image is in the VM's pool, where other nodes find it. */
export async function storeMemoryImage(view: Rows, vm: Vm, pools: Pools, record: RecordMeasurements): Promise<void> {
  const [volume, pool] = requireImageVolume(view, vm, pools);
  if (pool.staging !== undefined) await copyImage(view, pool.staging, pool, volume);
  await record(await toMeasurements(pool, volume, await pool.stat(volume.file)));
}

/** Deletes this node's copy of the VM's image, and any whose volume is gone. Never rejects, because the next call tries again. */
export async function unstageMemoryImages({ volumes }: Rows, vmId: string, pools: Pools): Promise<void> {
  const [pool] = pools.values();
  const staging = await pool?.openPrivate?.();
  if (staging === undefined) return;
  const needed = new Set([...volumes.values()].flatMap(({ role, file }) => (role.kind === "memory" && role.ownerId !== vmId ? file : [])));
  for (const { name } of await staging.list().catch(ignore(ANY_OPERATIONAL, [])))
    if (!needed.has(name)) await staging.delete(name).catch(ignore(ANY_OPERATIONAL));
}

/** Does nothing if the target has the image already, or the source does not. */
async function copyImage(view: Rows, from: StoragePool, to: StoragePool, { id, file }: Pick<Volume, "id" | "file">): Promise<void> {
  const confirmAttempt = async (): Promise<void> => {
    if ((view.volumes.get(id)?.state ?? "deleting") === "deleting") throw conflict("memory-image-discarded", `${file} was discarded`);
  };
  const copy = async (): Promise<void> => {
    if ((await to.stat(file)) !== null || (await from.stat(file)) === null) return;
    const { location: source } = await openVolume(from, expectNewFile(file, "raw"), { exclusive: false });
    await copyIntoFile({ confirmAttempt }, to, { file, format: "raw" }, source);
  };
  const key = `${to.pool.path ?? to.pool.id}/${file}`;
  if (!copies.has(key))
    copies.set(
      key,
      copy().finally(() => copies.delete(key)),
    );
  await copies.get(key);
}

function requireImageVolume({ volumes }: Rows, vm: Vm, pools: Pools): [Volume, StoragePool] {
  const what = `the saved memory of VM ${vm.definition.name}`;
  const volume = volumes.get(vm.memoryImage?.volumeId ?? "");
  if (volume === undefined) throw conflict("memory-image-discarded", `${what} was discarded`);
  return [volume, requirePool(pools, volume.pool, what)];
}
