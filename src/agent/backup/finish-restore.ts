/** Fetches the blocks that the disks of a live restore still lack. It never deletes anything, so a failure keeps what the guest has written. */
import { asRoostError, unavailable } from "../../base/errors.ts";
import type { PullStatus } from "../../hypervisor/driver.ts";
import { formatResumeHint, listRestoringDisks } from "../../model/backup/dependencies.ts";
import { STEPS } from "../../model/task/definitions.ts";
import { unsupportedError } from "../../storage/pool.ts";
import { exportAddress } from "./exports.ts";
import { requirePool } from "../vm/disks/disks.ts";
import { type JobContext, type JobHandler, pause, requireVm } from "../jobs/handler.ts";
import { formatBytes } from "../../base/units.ts";
import type { NbdAddress } from "../../model/volume/disk.ts";
import { withDamageMasked } from "../../storage/copy/mask-damage.ts";
import { ignore } from "../../base/failures.ts";
import { expectVolume } from "../../model/volume/expected-file.ts";
import { verifyVolume } from "../../storage/open-volume.ts";

const POLL_MS = 250;
/** After an agent restart, QEMU fails the first requests while it reconnects. */
const MAX_PULLS = 4;

export const finishRestoreJob: JobHandler<"finish-restore"> = {
  async run(context, { skipDamaged = false }) {
    const vm = requireVm(context);
    const disks = listRestoringDisks(context.view(), vm);
    await context.confirmAttempt();
    for (const disk of disks) {
      try {
        if (!(await pullThroughHypervisor(context, disk.volumeId))) await fillVolume(context, disk.volumeId, skipDamaged);
      } catch (thrown) {
        const error = asRoostError(thrown);
        const reason = `disk ${disk.target} is not fully restored: ${error.message}`;
        const isLost = error.fault.kind === "not-found" && error.fault.name === context.view().volumes.get(disk.volumeId)?.file;
        const cause = isLost ? "file-lost" : error.fault.kind === "damaged" ? "backup-damaged" : "other";
        throw unavailable("restore-incomplete", reason, formatResumeHint(vm.definition.name, cause), { cause: thrown });
      }
      context.step(STEPS.copyFinished, disk.target);
    }
    return { volumeIds: disks.map(({ volumeId }) => volumeId) };
  },
  undo: null,
};

/** Returns false if no domain has the disk open. An interrupted pull continues in the hypervisor, and the next attempt picks it up. */
async function pullThroughHypervisor(context: JobContext, volumeId: string): Promise<boolean> {
  const { hypervisor, job, progress } = context;
  const ref = { vmId: context.task.object.id, generation: job.generation };
  for (let pulls = 0; ; await pause(context, POLL_MS)) {
    const vm = requireVm(context);
    // The volume may have been detached since, and its target given to a disk that has no backing.
    const disk = listRestoringDisks(context.view(), vm).find((one) => one.volumeId === volumeId);
    if (vm.claim === null || disk === undefined) return false;
    const { target } = disk;
    const status = await hypervisor
      .withSession((call) => call("checking the restore", (session) => session.getPull(ref, target)))
      .catch(ignore<PullStatus>("not-found", { state: "closed" }));
    if (status.state === "done" || status.state === "closed") return status.state === "done";
    if (status.state === "running") {
      progress({ what: `restoring ${target}`, done: status.doneBytes, total: status.totalBytes, unit: "bytes" });
      continue;
    }
    const served = await context.restores.exports.open(vm, disk);
    if (++pulls > MAX_PULLS)
      throw (await served.lastError()) ?? unavailable("restore-incomplete", "QEMU could not copy the blocks; the pool may be full");
    await hypervisor.withSession((call) => call("starting the restore", (session) => session.startPull(ref, target)));
  }
}

/** Completes a volume that no guest has open. */
export async function fillVolume(context: JobContext, volumeId: string, skipDamaged = false): Promise<void> {
  const { signal, progress } = context;
  const volume = context.view().volumes.get(volumeId);
  if (volume?.backing === undefined) return;
  const { backupId, disk } = volume.backing;
  const pool = requirePool(context.pools, volume.pool, `disk ${disk}`);
  const { overlays } = pool;
  if (overlays === undefined) throw unsupportedError(pool.pool, "a live restore");
  await verifyVolume(pool, expectVolume(volume));
  const fill = (backing: NbdAddress): Promise<void> =>
    overlays.fill(volume.file, backing, {
      signal,
      progress: (done, total) => progress({ what: `restoring ${disk}`, done, total, unit: "percent" }),
    });
  await readBackupDisk(context, backupId, disk, async (source) => {
    if (!skipDamaged) return await fill(exportAddress(source));
    const isDamage = async (): Promise<boolean> => asRoostError(await source.lastError({ skipTrace: true })).fault.kind === "damaged";
    const lostBytes = await withDamageMasked(exportAddress(source), { isDamage, signal }, fill);
    if (lostBytes > 0) context.step("damaged data skipped", `up to ${formatBytes(lostBytes)} of ${disk} was replaced with zeros`);
  });
}

export async function readBackupDisk(
  context: JobContext,
  backupId: string,
  disk: string,
  read: (source: Awaited<ReturnType<JobContext["openBackupDisk"]>>) => Promise<void>,
): Promise<void> {
  const source = await context.openBackupDisk(backupId, disk);
  try {
    await read(source);
  } catch (error) {
    // qemu-img sees only an I/O error.
    throw (await source.lastError()) ?? error;
  } finally {
    await source.close();
  }
}
