/** Shuts down a VM in vSphere, and copies its disks (docs/design/import.md). */
import { asRoostError, notFound, precondition, RoostError } from "../../base/errors.ts";
import type { ImportSource } from "../../model/import/source.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { STEPS } from "../../model/task/definitions.ts";
import { importDisk } from "../../storage/import/convert.ts";
import { bar } from "../../cloud/vsphere/bar.ts";
import { ColdCopy } from "../../cloud/vsphere/cold-copy.ts";
import { listDisks } from "../../cloud/vsphere/hardware.ts";
import { formatInstanceId, parseInstanceId, shutDown } from "../../cloud/vsphere/inventory.ts";
import { retry } from "../../cloud/vsphere/retry.ts";
import { SoapSession } from "../../cloud/vsphere/soap.ts";
import type { JobContext } from "../jobs/handler.ts";
import type { DiskSource, ImportTarget } from "./reader.ts";
import { toCreateOptions } from "../volume/new-file.ts";
import { GENERATIONS_PER_CLUSTER_GENERATION } from "../../model/cluster/cluster.ts";

type Original = Extract<ImportSource, { kind: "vsphere" }>;

export async function openVsphereVm(context: JobContext, original: Original, targets: readonly ImportTarget[]): Promise<DiskSource> {
  const { view, signal, step } = context;
  const row = view().clouds.get(original.cloudId);
  if (row === undefined) throw notFound("cloud", original.cloudId);
  const session = new SoapSession(await context.decryptCloud(row), signal);
  const vm = parseInstanceId(original.instanceId);
  // Nothing can start the VM while its task is open.
  const { id: vmId } = context.task.object;
  // The bar must name the present cluster generation, also if the VM has not been started in it.
  const generation = Math.max(
    view().vms.get(vmId)?.generation ?? 0,
    (view().cluster?.generation ?? 0) * GENERATIONS_PER_CLUSTER_GENERATION,
  );
  const addRestartHint = (thrown: unknown): never => {
    if (signal.aborted || !original.shutsDown || original.movesHome) throw thrown;
    const { fault, hint = "import the VM again" } = asRoostError(thrown);
    throw new RoostError(fault, `${hint}; to return to the original, start it in vSphere`, { cause: thrown });
  };
  const requireSameDisks = async (): Promise<void> => {
    const config = (await retry(signal, () => session.read(vm, ["config"]))).get("config");
    const expected = targets.map(({ address, volume }) => `${address} ${volume.sizeBytes}`);
    const found = listDisks(config).map(({ address, sizeBytes }) => `${address} ${sizeBytes}`);
    if (formatInstanceId(vm, config.text("uuid")) !== original.instanceId || found.toSorted().join() !== expected.toSorted().join()) {
      const hint = "import it again";
      throw precondition("import-source-changed", `VM ${vm.id} in cloud ${row.name} has been replaced, or its disks have changed`, hint);
    }
  };
  try {
    // The task may have been queued for hours.
    await requireSameDisks();
    if (original.shutsDown) {
      await shutDown(session, vm, getSettings(view())["vm.shutdownTimeoutMs"]);
      step(STEPS.originalOff, `${vm.id} in cloud ${row.name}`);
    }
    if (original.movesHome) {
      await retry(signal, () => bar(session, vm, { vmId, generation }));
      step("original barred from starting", `${vm.id} in cloud ${row.name}`);
    }
    const copy = await ColdCopy.start(session, vm).catch(addRestartHint);
    // The shutdown may have taken minutes, and the copy notices only later changes.
    await requireSameDisks().catch(addRestartHint);
    if (original.movesHome && !copy.isBarred) throw precondition("vsphere-failed", `vSphere has not barred VM ${vm.id} from starting`);
    const copyDisk = async ({ address, pool, volume }: ImportTarget): Promise<number> => {
      const { format, sizeBytes, stream } = await copy.openDisk(address);
      const source = { name: `disk ${address}`, format, stream, ...(format === "raw" && { streamBytes: sizeBytes }) };
      const options = { ...toCreateOptions(context, volume, `copying disk ${address}`), format: volume.format ?? "raw", sizeBytes };
      try {
        return (await importDisk(pool, volume.file, source, options)).sizeBytes;
      } finally {
        // Ends the export, if the converter has stopped reading.
        await stream.return(undefined);
      }
    };
    return {
      copyDisk: (target) => copyDisk(target).catch(addRestartHint),
      verify: () => copy.verify().catch(addRestartHint),
      close: () => session.logOut(),
    };
  } catch (error) {
    await session.logOut();
    throw error;
  }
}
