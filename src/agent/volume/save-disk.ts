/** Copies a disk of a VM that is being deleted to the file that its `save` names. The file is replaced in one step, or not at all. */
import { deferAsync } from "../../base/defer.ts";
import { precondition } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { checkSave, listFileRows, listNeededFiles } from "../../model/volume/save.ts";
import type { View } from "../../model/view.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import type { OpenDisk } from "../../storage/copy/disk-reader.ts";
import type { StoragePool } from "../../storage/pool.ts";
import { findAttachedVolume, volumeNodeId, listVmsWithTrashed } from "../../model/volume/volume.ts";
import { STEPS } from "../../model/task/definitions.ts";
import { computeChecksum } from "../../storage/images/checksum.ts";
import { parseVolumeReference } from "../../storage/names.ts";
import { requirePool } from "../vm/disks/disks.ts";
import { type JobContext, type JobHandler, requireVm } from "../jobs/handler.ts";
import { formatFromName } from "./jobs.ts";
import { compareVolumes } from "../../storage/copy/copy-volume.ts";
import { toCreateOptions } from "./new-file.ts";
import { expectDisk, expectNewFile, expectOverwritten } from "../../model/volume/expected-file.ts";
import { openVolume, resolveFile } from "../../storage/open-volume.ts";
import { savesOverSource } from "../../model/volume/sources.ts";

const COMPARE_TIMEOUT_MS = 24 * 3_600_000;

export const saveDiskJob: JobHandler<"save-disk"> = {
  async run(context, { target, to }) {
    const { view, pools, signal, job } = context;
    const vm = requireVm(context);
    const disk = vm.definition.disks.find((one) => one.target === target && one.save === to);
    if (disk === undefined || vm.claim !== null) throw precondition("vm-changed", "the VM has changed since it was deleted");
    const { pool: poolName, file } = parseVolumeReference(to);
    const pool = requirePool(pools, poolName, to);
    const source = await openDisk(context, vm, disk);
    await using _ = deferAsync(() => source.close());
    const from = source.location;
    const old = await pool.stat(file);
    const replace = old !== null && to === disk.save && savesOverSource(disk);
    const requireAllowed = async (): Promise<void> => {
      await context.confirmAttempt();
      const refusal = checkSave(view(), vm, disk, job.nodeId);
      if (refusal !== null) throw refusal;
      if (!replace) return;
      // This refuses a file that is open, or that backs another image.
      await openVolume(pool, expectOverwritten(view(), to, job.nodeId), { exclusive: true }, context);
      await rejectAliases(view(), vm, pool, file);
    };
    await requireAllowed();
    if (old === null || replace) {
      const want = { format: old?.format ?? formatFromName(file) ?? disk.format, sizeBytes: null };
      const confirmAttempt = (): Promise<void> => {
        // The cluster learns of this step before the file appears, so it can keep the file private if no result follows.
        context.step(STEPS.copyFinished, to);
        return requireAllowed();
      };
      const options = toCreateOptions({ ...context, confirmAttempt }, { file }, `saving ${target} to ${to}`);
      await pool.clone(from, file, want, { ...options, compare: true, replace, mayNest: true });
    }
    const { location: saved, sizeBytes } = await openVolume(
      pool,
      expectNewFile(file, null),
      { exclusive: false, mayBeBase: true },
      context,
    );
    // The file may be from an attempt that crashed before it could report.
    if (old !== null && !replace)
      await compareVolumes(from, saved, { what: `comparing ${to}`, timeoutMs: COMPARE_TIMEOUT_MS, signal }).catch((cause: unknown) => {
        signal.throwIfAborted();
        throw precondition("file-exists", `${to} already exists, and is not the disk's source`, undefined, { cause });
      });
    const isImage = listFileRows(view(), to).some(({ image }) => image !== undefined);
    const checksum =
      isImage && "path" in saved ? await computeChecksum(saved.path, "sha256", `computing the checksum of ${to}`, context) : null;
    return {
      volume: { format: saved.format, sizeBytes, ...(checksum !== null && { checksum }) },
    };
  },
  undo: null,
};

/** A VM that has migrated has left the file to replace behind, so its local disk is read over the network. */
async function openDisk(context: JobContext, vm: Vm, disk: DiskDefinition): Promise<OpenDisk> {
  const view = context.view();
  const volume = findAttachedVolume(view, vm.id, disk);
  if (volume !== undefined && (volumeNodeId(view, volume) ?? context.job.nodeId) !== context.job.nodeId)
    return await context.openVolume(volume, context.signal);
  const pool = requirePool(context.pools, disk.pool, disk.target);
  return { ...(await openVolume(pool, expectDisk(view, vm, disk), { exclusive: true }, context)), close: () => Promise.resolve() };
}

/** The cluster compares names. Only this node sees that a symbolic link gives the file a second one, under which it may be another VM's disk. */
async function rejectAliases(view: View, saver: Vm, pool: StoragePool, file: string): Promise<void> {
  const path = await resolveFile(pool, file);
  const prefix = `${pool.pool.name}/`;
  for (const vm of listVmsWithTrashed(view))
    for (const other of listNeededFiles(vm, saver).filter((one) => one.startsWith(prefix)))
      if ((await resolveFile(pool, other.slice(prefix.length)).catch(ignore(["not-found", "invalid", "denied"], null))) === path)
        throw precondition("save-refused", `VM ${vm.definition.name} uses ${prefix}${file} through the symbolic link ${other}`);
}
