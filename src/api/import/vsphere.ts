/** Finds the VMs of an import from vSphere, or of a move home. */
import { invalid, precondition } from "../../base/errors.ts";
import type { ImportVmRequest__Output } from "../../gen/roost/v1/import.ts";
import { type Cloud, findCloud, indexInstanceOwners, isInHypervisor } from "../../model/cloud/cloud.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { findCloudByName, useInventory } from "../cloud/inventory.ts";
import type { CallContext } from "../context.ts";
import { findVm } from "../lookup.ts";
import type { ImportCandidate } from "./candidate.ts";

/** @param moving the VM that moves home, if any */
export async function listVsphereCandidates(
  context: CallContext,
  view: View,
  { source, files, vms }: ImportVmRequest__Output,
  moving: Vm | null,
): Promise<ImportCandidate[]> {
  if (files.length > 0) throw invalid("files", "cannot be used with a VM in vSphere");
  if (vms.length === 0) throw invalid("vms", "expected at least one VM", `list them with \`roost cloud discover ${source}\``);
  const cloud: Cloud = moving === null ? findCloudByName(view, source, "destroy") : findCloud(view, moving)!;
  const found = await useInventory(context, view, cloud, (inventory) =>
    inventory.describeVms(moving === null ? vms : [moving.instance!.id!]),
  );
  const snapshots = [...view.snapshots.values()].filter(({ source: of, inCloud }) => of.id === moving?.id && inCloud !== undefined);
  const unlisted = snapshots.map(({ name }) => ({
    subject: `Snapshot ${name}`,
    detail: "It stays with the original, and leaves roost's list.",
  }));
  const findOwner = indexInstanceOwners(view, cloud.id);
  return found.map(({ instanceId, vm, isRunning, blockers, moveBlockers }) => {
    const owner = moving === null ? findOwner(instanceId) : undefined;
    const name = owner?.definition.name;
    const managed = { subject: "VM", detail: `It is VM ${name} of this cluster. Move it with \`roost vm move-home ${name}\`.` };
    const power = { subject: "Power", detail: "The original is shut down before the copy, and stays off." };
    const bar = {
      subject: "Original",
      detail:
        "It keeps its disks and snapshots, which roost then no longer lists, and is barred from starting. Delete it in vSphere later.",
    };
    return {
      vm,
      blockers: [...blockers, ...(moving === null ? [] : moveBlockers), ...(owner === undefined ? [] : [managed])],
      changed: [...(isRunning ? [power] : []), ...(moving === null ? [] : [bar]), ...unlisted],
      label: `${cloud.name}/${vm.name}`,
      source: { kind: "vsphere", cloudId: cloud.id, instanceId, shutsDown: isRunning, movesHome: moving !== null },
    };
  });
}

export function findMovingVm(view: View, { vms, source, name, vdc }: ImportVmRequest__Output): Vm {
  if (vms.length !== 1) throw invalid("vms", "expected one VM to move home");
  if (source + name + vdc !== "") throw invalid("moveHome", "cannot be combined with a source, a name or a vdc");
  const vm = findVm(view, vms[0]!, "destroy");
  if (isInHypervisor(view, vm) && vm.instance?.id !== undefined) return vm;
  const where = vm.instance === undefined ? "is not in a cloud" : "is in a cloud whose disks roost cannot read, or is still being created";
  throw precondition("cannot-move-home", `VM ${vm.definition.name} ${where}`, "only VMs in vSphere can move home");
}
