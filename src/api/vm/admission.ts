/** Admission checks for VM definitions that need the cluster state. src/model/vm/validate.ts checks the definitions themselves. */
import { hasPolicies } from "../../model/pool/storage-policy.ts";
import { throwIfInvalid, type Violation } from "../../base/errors.ts";
import { defineIndex } from "../../base/row-index.ts";
import { groupNicsByMac } from "../../model/network/mac.ts";
import type { View } from "../../model/view.ts";
import type { DiskDefinition, Vm, VmDefinition } from "../../model/vm/vm.ts";
import { warnTinySize } from "../../base/units.ts";
import type { ReceivedDefinition } from "../../model/vm/definition-format.ts";

/** A VM that is being created or updated. */
export interface VmCandidate {
  id: string;
  definition: VmDefinition;
}

const indexByMac = defineIndex(({ definition }: Vm) => definition.nics.map(({ mac }) => mac));

/**
 * Two VMs on the same network cannot share a MAC address. On separate networks it only causes a warning.
 * @param done the hint for the error, which says that nothing was changed
 * @returns warnings
 */
export function checkMacs(view: View, candidates: readonly VmCandidate[], done: string): string[] {
  const violations: Violation[] = [];
  const warnings: string[] = [];
  const ids = new Set(candidates.map(({ id }) => id));
  const findHolders = indexByMac(view.vms);
  const holders = new Set(candidates.flatMap(({ definition }) => definition.nics.flatMap(({ mac }) => findHolders(mac))));
  const others = [...holders].filter((vm) => !vm.desired.deleted && !ids.has(vm.id));
  const present = others.toSorted((a, b) => a.number - b.number).map((vm) => vm.definition);
  const nics = groupNicsByMac([...present, ...candidates.map(({ definition }) => definition)]);
  candidates.forEach(({ definition }, i) => {
    definition.nics.forEach(({ mac, bridge }, index) => {
      const others = (nics.get(mac) ?? []).filter((nic) => nic.vm !== definition.name);
      const rival = others.find((nic) => nic.bridge === bridge);
      const field = `${candidates.length === 1 ? "" : `definitions[${i}].`}nics[${index}].mac`;
      if (rival !== undefined)
        violations.push({ field, message: `${mac} is already used by VM ${rival.vm}; omit the MAC address to have one generated` });
      else if (others[0] !== undefined)
        warnings.push(`${definition.name}: ${mac} is also used by VM ${others[0].vm}, on bridge ${others[0].bridge}`);
    });
  });
  throwIfInvalid(violations, done);
  return warnings;
}

/** A misspelled bridge leaves the VM pending forever. But the bridge may be created later, so this is only a warning. */
export function warnUnknownBridges(view: View, candidates: readonly VmCandidate[]): string[] {
  // Nodes have a bridge for each network, so a list of them all is long, and only a warning needs it.
  const byNode = [...view.nodes.values()].map(({ state, info }) => (state === "removed" ? [] : (info?.bridges ?? [])));
  const unknown = candidates.flatMap(({ definition: { name, nics } }) =>
    [...new Set(nics.flatMap(({ bridge, network }) => (network === undefined ? [bridge] : [])))]
      .filter((bridge) => !byNode.some((bridges) => bridges.includes(bridge)))
      .map((bridge) => `${name}: no node has a bridge named ${bridge}, so the VM will stay pending until one does`),
  );
  if (unknown.length === 0) return [];
  const known = [...new Set(byNode.flat())].toSorted();
  const there = known.length === 0 ? "no node has any bridges" : `available bridges: ${known.join(", ")}`;
  return unknown.map((warning) => `${warning}; ${there}`);
}

/** QEMU's NVMe controller has no error policy. @param before the VM's disks so far, which have had their warning */
export function warnUnpausableDisks({ name, disks }: VmDefinition, before: readonly DiskDefinition[] = []): string[] {
  const isNew = ({ target }: DiskDefinition): boolean => !before.some((old) => old.target === target && old.bus === "nvme");
  return disks
    .filter((disk) => disk.bus === "nvme" && isNew(disk))
    .map(
      ({ target }) =>
        `${name}: if the pool of NVMe disk ${target} fails or is full, the guest gets I/O errors and may lose writes; on any other bus it would pause`,
    );
}

/** @param before the VM's disks so far, which have had their warning */
export function warnTinyDisks(definitions: readonly ReceivedDefinition[], before: readonly DiskDefinition[] = []): string[] {
  const disks = definitions.flatMap((definition) => definition.disks);
  const sizes = new Set(disks.filter(({ device, type }) => !/cdrom|floppy/.test(type || device)).map(({ sizeBytes }) => sizeBytes));
  for (const { sizeBytes } of before) sizes.delete(sizeBytes ?? 0);
  return [...sizes].flatMap((sizeBytes) => warnTinySize("the size of a disk", sizeBytes));
}

/** A VM from a template or a backup may have a policy that was meant for another pool, so this is only a warning. */
export function warnIgnoredPolicies(view: View, candidates: readonly VmCandidate[]): string[] {
  return candidates.flatMap(({ definition: { name, disks } }) =>
    disks
      .filter(({ pool, policy }) => policy !== undefined && !hasPolicies(view, pool))
      .map(({ target, pool }) => `${name}: the storage policy of ${target} has no effect in pool ${pool}, only in the cluster storage`),
  );
}
