/** Admission checks for VM definitions that need the cluster state. src/model/vm/validate.ts checks the definitions themselves. */
import { hasPolicies } from "../../model/storage/storage-policy.ts";
import { throwIfInvalid, type Violation } from "../../base/errors.ts";
import { groupNicsByMac } from "../../model/network/mac.ts";
import { isResponsive } from "../../model/node/node.ts";
import { type DetachedDisk, requireNoDetached } from "../../model/storage/detached-disks.ts";
import type { View } from "../../model/view.ts";
import { listGatedFields } from "../../model/vm/validate.ts";
import type { Vm, VmDefinition } from "../../model/vm/vm.ts";
import { checkFeatureLevel } from "../../state/feature-levels.ts";
import type { CallContext } from "../context.ts";

/** A VM that is being created or updated. */
export interface VmCandidate {
  id: string;
  definition: VmDefinition;
}

/** Rejects fields that some node's version does not support yet. */
export function requireLevels(view: View, candidates: readonly VmCandidate[]): void {
  for (const { definition } of candidates)
    for (const { key, level } of listGatedFields(definition)) {
      const notYet = checkFeatureLevel(view, level, key);
      if (notYet !== null) throw notYet;
    }
}

/**
 * Two VMs on the same network cannot share a MAC address. On separate networks it only causes a warning.
 * @param done the hint for the error, which says that nothing was changed
 * @returns warnings
 */
export function checkMacs(view: View, candidates: readonly VmCandidate[], done: string): string[] {
  const violations: Violation[] = [];
  const warnings: string[] = [];
  const ids = new Set(candidates.map(({ id }) => id));
  const present = [...view.vms.values()].filter((vm) => !vm.desired.deleted && !ids.has(vm.id)).map((vm) => vm.definition);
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
  const known = new Set([...view.nodes.values()].flatMap((node) => (node.state === "removed" ? [] : (node.info?.bridges ?? []))));
  const there = known.size === 0 ? "no node has any bridges" : `available bridges: ${[...known].toSorted().join(", ")}`;
  return candidates.flatMap(({ definition: { name, nics } }) =>
    [...new Set(nics.flatMap(({ bridge, network }) => (network === undefined ? [bridge] : [])))]
      .filter((bridge) => !known.has(bridge))
      .map((bridge) => `${name}: no node has a bridge named ${bridge}, so the VM will stay pending until one does; ${there}`),
  );
}

/** A VM from a template or a backup may have a policy that was meant for another pool, so this is only a warning. */
export function warnIgnoredPolicies(view: View, candidates: readonly VmCandidate[]): string[] {
  return candidates.flatMap(({ definition: { name, disks } }) =>
    disks
      .filter(({ pool, policy }) => policy !== undefined && !hasPolicies(view, pool))
      .map(({ target, pool }) => `${name}: the storage policy of ${target} has no effect in pool ${pool}, only in the cluster storage`),
  );
}

// Refuses requests that would close the only current copy of a disk.

const TIMEOUT_MS = 5_000;

/**
 * Passes if the VM's node does not answer, so that such a VM can still be stopped. The node checks again before a migration or a shutdown.
 * @param targets the disks that the request closes; default: all
 */
export async function requireDisksInPlace(context: CallContext, view: View, vm: Vm, targets?: readonly string[]): Promise<void> {
  requireNoDetached(vm.definition.name, await listDetachedDisks(context, view, vm, targets));
}

/** Empty if the VM's node does not respond. */
export async function listDetachedDisks(context: CallContext, view: View, vm: Vm, targets?: readonly string[]): Promise<DetachedDisk[]> {
  const node = view.nodes.get(vm.claim?.nodeId ?? "");
  if (node === undefined || !isResponsive(node) || targets?.length === 0) return [];
  const { hooks, signal } = context;
  const requested =
    node.id === context.nodeId ? hooks.inspect(vm.id) : hooks.inspectRemote(node.apiAddress, { timeoutMs: TIMEOUT_MS, signal }, vm.id);
  const found = await requested.catch(() => null);
  return (found?.detachedDisks ?? []).filter(({ vmId, target }) => vmId === vm.id && (targets?.includes(target) ?? true));
}
