/** A volume's new size counts at once, and cannot be taken back. So it is checked against its pool first, like that of a VM's disk. */
import assert from "node:assert/strict";
import { invalid } from "../../base/errors.ts";
import { withDefaults } from "../../base/rpc/rpc.ts";
import type { VmDefinition__Output } from "../../gen/roost/v1/vm.ts";
import type { View } from "../../model/view.ts";
import { validateDefinition } from "../../model/vm/validate.ts";
import type { DiskDefinition } from "../../model/vm/vm.ts";
import { type Volume, volumeNodeId } from "../../model/volume/volume.ts";
import type { CallContext } from "../context.ts";
import { precheckDisks } from "../vm/create-dry-run.ts";

/** @throws RoostError `invalid` if a node finds that the pool cannot provide the size */
export async function requireSpaceToGrow(context: CallContext, view: View, volume: Volume, sizeBytes: number): Promise<void> {
  if (volume.state !== "ready" || sizeBytes <= (volume.sizeBytes ?? 0)) return;
  // Nodes check the disks of definitions, so the volume becomes the only disk of a made-up VM.
  const input = withDefaults<VmDefinition__Output>("VmDefinition", { name: "resize", cpus: 1, memoryMib: 128, noNics: true });
  const checked = validateDefinition(input, { vmId: "", arch: context.arch });
  assert(checked.ok);
  const { id: volumeId, pool, format, policy } = volume;
  const disk: DiskDefinition = {
    volumeId,
    pool,
    source: null,
    sizeBytes,
    clone: true,
    format: format ?? "raw",
    ...(policy !== undefined && { policy }),
    target: "vda",
    bus: "virtio",
    device: "disk",
    readonly: false,
    cache: "default",
  };
  const vm = view.vms.get(volume.vmId ?? "");
  const node = view.nodes.get(volumeNodeId(view, volume) ?? vm?.claim?.nodeId ?? "") ?? null;
  const [violations = []] = await precheckDisks(context, view, [{ ...checked.definition, disks: [disk] }], node);
  if (violations[0] !== undefined) throw invalid("size", violations[0].message);
}
