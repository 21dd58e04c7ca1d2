/** Compares a VM's disks with what its pools and its hypervisor have. It changes nothing. */
import { invalid } from "../../base/errors.ts";
import { locateDisk, mayHoldData } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { JobResult } from "../../model/task/worker-jobs.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import { requirePool } from "../vm/disks/disks.ts";
import { type JobContext, type JobHandler, requireVm } from "../jobs/handler.ts";
import { isHostDisk } from "../../model/volume/host-disk.ts";
import { ignore } from "../../base/failures.ts";
import { expectDisk } from "../../model/volume/expected-file.ts";
import { verifyVolume } from "../../storage/open-volume.ts";

type DiskReport = JobResult<"check-disks">["disks"][number];

export const checkDisksJob: JobHandler<"check-disks"> = {
  async run(context, { disk: target }) {
    const vm = requireVm(context);
    const disks = vm.definition.disks.filter((disk) => !isHostDisk(disk) && (target === undefined || disk.target === target));
    if (target !== undefined && disks.length === 0)
      throw invalid(
        "disk",
        `the VM has no disk named ${JSON.stringify(target)}`,
        `list its disks with \`roost vm show ${vm.definition.name}\``,
      );
    const replaced = await findReplacedDisks(context, vm);
    return { disks: await Promise.all(disks.map((disk) => checkDisk(context, vm, disk, replaced.includes(disk.target)))) };
  },
  undo: null,
};

/** Returns the targets of the disks whose open file is no longer the one in the pool. */
async function findReplacedDisks({ hypervisor, job }: JobContext, vm: Vm): Promise<string[]> {
  if (vm.claim === null) return [];
  const ref = { vmId: vm.id, generation: job.generation };
  return (await hypervisor.detachedDisks(ref)).filter(({ isUnreadable }) => !isUnreadable).map(({ target }) => target);
}

async function checkDisk({ pools, view }: JobContext, vm: Vm, disk: DiskDefinition, isReplaced: boolean): Promise<DiskReport> {
  const { pool, file } = locateDisk(view(), vm.id, disk);
  const storage = requirePool(pools, pool, `disk ${disk.target}`);
  const info = await storage.stat(file);
  const isDamaged = await verifyVolume(storage, expectDisk(view(), vm, disk)).then(() => false, ignore("volume-damaged", true));
  const absence = isOwnDisk(disk) && !mayHoldData(view(), vm, disk) ? "not-created" : "missing";
  return {
    target: disk.target,
    volume: `${pool}/${file}`,
    status: isReplaced ? "replaced" : info === null || info.sizeBytes === 0 ? absence : isDamaged ? "damaged" : "ok",
    sizeBytes: info?.sizeBytes ?? 0,
    allocatedBytes: info?.allocatedBytes ?? 0,
  };
}
