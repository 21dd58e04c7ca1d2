/** SetVm: replaces a VM's definition. */
import type { ReceivedDefinition } from "../../model/vm/definition-format.ts";
import { createDefaultNic } from "../../model/vm/validate-nics.ts";
import { invalid, RoostError, throwIfInvalid, type Violation } from "../../base/errors.ts";
import type { SetVmRequest__Output, SetVmResponse } from "../../gen/roost/v1/vm.ts";
import { validateDefinition } from "../../model/vm/validate.ts";
import { validateBootDisk } from "../../model/vm/disk-order.ts";
import { isImageCopy } from "../../model/vm/validate-disks.ts";
import { createViewValidator } from "../../model/vm/validate-in-cluster.ts";
import { diffFirstBootFields } from "../../model/vm/cloud-init.ts";
import { findDefaultNetwork } from "../../model/network/tenancy.ts";
import { listAddressLosses } from "../../model/network/address-losses.ts";
import { withBridges } from "../../model/network/network.ts";
import { imageSources } from "../../model/image/image.ts";
import { findPoolByName, preferredPool } from "../../model/pool/pool.ts";
import { inheritVolumeIds } from "../../model/volume/volume.ts";
import { listRemovedDisks } from "../../model/volume/data-disks.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { View } from "../../model/view.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { DEFAULT_VDC, listDefinitions, type DiskDefinition, type NicDefinition, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import { checkMacs, warnUnknownBridges, warnUnpausableDisks, warnTinyDisks } from "./admission.ts";
import { findCachedResult, type CallContext, propose, readState } from "../context.ts";
import { toVm } from "../messages/convert.ts";
import { precheckDisks } from "./create-dry-run.ts";
import { findVm, getVolumeFinder } from "../lookup.ts";
import { requireInVdcs, unfiltered, withCallerVdc } from "../auth/vdc-scope.ts";
import { expandUserData } from "../../model/vm/stored-user-data.ts";
import { pauseIfSlow } from "../../base/async/time-slicing.ts";
import { formatList } from "../../base/text/words.ts";
import { listDisarmingClaims } from "../../model/ha/claim.ts";
import { nodeName } from "../../model/node/name.ts";
import { waitForKeepers } from "../ha/keeper-wait.ts";
import { type KnownContexts, validateFirstBoot, warnUnknownUserData } from "./first-boot.ts";
import { normalizeMac } from "../../model/network/mac.ts";
import { requireRole } from "../auth/authorize.ts";
import { computeUserDataId } from "./cloud-config.ts";
import { selectScheduledVms } from "../../model/schedule/schedule.ts";
import { matchesSelector } from "../../model/vm/selector.ts";
import { formatNicVlans, hasVlans } from "../../model/network/vlans.ts";

const UNCHANGED_HINT = "nothing was changed";

export async function changeVm(request: SetVmRequest__Output, context: CallContext): Promise<SetVmResponse> {
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  const vm = findVm(view, request.vm);
  const before = findCachedResult(context, view, request.requestId);
  if (before !== null)
    return { vm: toVm(view, vm, context.identity), warnings: await waitForHaOff(context, vm.id), task: before.taskIds?.[0] ?? "" };
  if (request.definition === null) throw invalid("definition", "expected the complete new definition of the VM");

  const definition = chooseVdc(request.definition, request.moveToVdc, vm, view, context);
  const isMove = request.moveToVdc && (definition.vdc || DEFAULT_VDC) !== getVdcName(vm.definition);
  const candidate = { id: vm.id, definition: withReruns(vm, await pauseIfSlow(() => validateChange(view, vm, definition))) };
  const warnings = [
    ...checkMacs(view, [candidate], UNCHANGED_HINT),
    ...warnUnknownBridges(view, [candidate]),
    ...warnUnpausableDisks(candidate.definition, (vm.nextDefinition ?? vm.definition).disks),
    ...warnTinyDisks([definition], (vm.nextDefinition ?? vm.definition).disks),
    ...warnUnknownUserData([definition], listContexts(view, vm)),
    ...rerunWarnings(view, vm, candidate.definition),
    ...(isMove ? warnMove(unfiltered(view), vm, getVdcName(candidate.definition)) : []),
  ];
  const seen = request.revision === 0 ? {} : { revision: request.revision };
  const command: Command<"vm.set"> = { type: "vm.set", vmId: vm.id, definition: candidate.definition, ...seen };
  if (isMove) command.move = { userDataIds: mapUserDataIds(view, vm, getVdcName(candidate.definition)) };
  const violations = await validateNewDisks(context, view, vm, candidate.definition);
  // Callers who may not use a file must not learn whether it exists.
  if (violations.length > 0) requireInVdcs(context.identity, view, { command, what: "SetVm" });
  throwIfInvalid(violations, UNCHANGED_HINT);
  // The change may delete them at once.
  const routes = { portForwards: new Map(view.portForwards), floatingIps: new Map(view.floatingIps) };
  const { taskIds } = await propose(context, command, request.requestId);
  warnings.push(...(await waitForHaOff(context, vm.id)));
  const after = context.store.view();
  for (const { action } of listAddressLosses(routes, vm, after.vms.get(vm.id) ?? vm))
    warnings.push(`${vm.definition.name} gives up an address, which will also ${action}`);
  const message = toVm(after, after.vms.get(vm.id) ?? vm, context.identity);
  // The user data has the form in which the client sent it, so that the client can compare the two.
  const isExpanded = candidate.definition.context?.userDataId === undefined && after.vms.has(vm.id);
  return { vm: isExpanded ? expandUserData(after, message) : message, warnings, task: taskIds?.[0] ?? "" };
}

/** Like a new VM of a tenant, a changed one need not name its vdc. */
function chooseVdc(definition: ReceivedDefinition, isMove: boolean, vm: Vm, view: View, { identity }: CallContext): ReceivedDefinition {
  const present = getVdcName(vm.definition);
  if (!isMove) return present === DEFAULT_VDC ? definition : withCallerVdc(definition, identity);
  const vdc = definition.vdc || DEFAULT_VDC;
  for (const scope of [present, vdc])
    requireRole(identity, view, { right: "operator", scope, what: `moving ${vm.definition.name} to vdc ${vdc}` });
  // Stored user data belongs to one vdc.
  const userData = view.userData.get(definition.context?.userDataId ?? "")?.text;
  return userData === undefined ? definition : { ...definition, context: { ...definition.context!, userData, userDataId: "" } };
}

/** By the ID of the stored user data of the VM and its snapshots, the one that it has in that vdc. */
function mapUserDataIds(view: View, vm: Vm, vdc: string): Record<string, string> {
  const configs = [...view.snapshots.values()].flatMap(({ source, config }) => (source.id === vm.id && config?.definition) || []);
  const ids = new Set([...listDefinitions(vm), ...configs].flatMap(({ context }) => context?.userDataId ?? []));
  return Object.fromEntries([...ids].map((id) => [id, computeUserDataId(vdc, view.userData.get(id)!.text)]));
}

/** What a move changes besides the owner. Lost firewalls and backup schedules are reported for every command. */
function warnMove(view: View, vm: Vm, vdc: string): string[] {
  const { name } = vm.definition;
  const hasUsers = view.users.values().some(({ grants }) => grants.vms?.[vm.id] !== undefined);
  const hasRules = view.provider.values().some(({ rules }) => rules.some(({ vmId }) => vmId === vm.id));
  const moved = { ...vm.definition, vdc };
  const selectors = [...view.loadBalancers.values(), ...view.floatingIps.values()];
  const schedules = [...view.schedules.values()].filter((schedule) => selectScheduledVms(view, schedule)(vm));
  const left = [...selectors.filter((one) => matchesSelector(one, vm.definition)), ...schedules].map((one) => one.name);
  const joined = selectors.filter((one) => matchesSelector(one, moved)).map((one) => one.name);
  return [
    ...(hasUsers || hasRules
      ? [`roles for the single VM ${name} end with the move; grant them again with \`roost user set USER --vm ${name}=user\``]
      : []),
    ...(left.length > 0 ? [`${name} is no longer selected by ${formatList(left)} in vdc ${getVdcName(vm.definition)}`] : []),
    ...(joined.length > 0 ? [`${name} is now selected by ${formatList(joined)} in vdc ${vdc}`] : []),
  ];
}

/** Waits until no keeper has a deadline for a VM whose HA is off. Returns a warning if one still has. */
async function waitForHaOff(context: CallContext, vmId: string): Promise<string[]> {
  const listNodeNames = (view: View): string[] => {
    const vm = view.vms.get(vmId);
    return vm === undefined ? [] : listDisarmingClaims(vm).map(({ nodeId }) => nodeName(view, nodeId));
  };
  if (context.isDryRun === true) return [];
  const view = await waitForKeepers(context, (now) => listNodeNames(now).length === 0);
  const nodes = listNodeNames(view);
  if (nodes.length === 0) return [];
  const { name } = view.vms.get(vmId)!.definition;
  return [
    `HA is off for ${name}, but the keeper on ${formatList(nodes)} has not dropped its deadline yet, so a network outage can still freeze or kill it; check with \`roost vm show ${name}\``,
  ];
}

const rerunCount = (definition?: VmDefinition): number => definition?.context?.reruns ?? 0;

/** Saved manifests have no rerun counter, or a stale one. That must not trigger cloud-init again. */
function withReruns(vm: Vm, wanted: VmDefinition): VmDefinition {
  const { context } = wanted;
  const reruns = Math.max(rerunCount(wanted), rerunCount(vm.nextDefinition), rerunCount(vm.definition));
  return context === undefined || reruns === 0 ? wanted : { ...wanted, context: { ...context, reruns } };
}

/** Warns if a restart is not enough to apply the change. */
function rerunWarnings(view: View, vm: Vm, wanted: VmDefinition): string[] {
  const current = vm.nextDefinition ?? vm.definition;
  const before = (wanted.context?.userDataId === undefined ? expandUserData(view, current) : current).context;
  const hasBooted = vm.history.some(({ state }) => state === "running");
  if (!hasBooted || before === undefined || wanted.context === undefined || rerunCount(wanted) > rerunCount(vm.definition)) return [];
  const fields = diffFirstBootFields(before, wanted.context).join(", ");
  const { name } = wanted;
  return fields === ""
    ? []
    : [`${name}: cloud-init applies ${fields} only on first boot; to apply the change, run \`roost vm set ${name} --rerun\``];
}

/** A disk that cannot be created, or a missing kernel, would prevent the VM's next start. One that cannot grow would wait for it in vain. */
async function validateNewDisks(context: CallContext, view: View, vm: Vm, definition: VmDefinition): Promise<Violation[]> {
  const present = listDefinitions(vm).flatMap(({ disks }) => disks);
  const isNew = ({ target, source, format }: DiskDefinition): boolean =>
    !present.some((disk) => disk.target === target && disk.source === source && (isOwnDisk(disk) || disk.format === format));
  const isGrown = (disk: DiskDefinition): boolean =>
    vm.instance === undefined &&
    isOwnDisk(disk) &&
    present.every(({ target, sizeBytes }) => target !== disk.target || (sizeBytes ?? 0) < (disk.sizeBytes ?? 0));
  const changed = definition.disks.filter((disk) => isNew(disk) || isGrown(disk));
  const disks = changed.map((disk) => (isNew(disk) ? disk : withoutSource(disk)));
  const hasSameKernel = ({ boot }: VmDefinition): boolean =>
    boot?.kernel === definition.boot?.kernel && boot?.initrd === definition.boot?.initrd;
  const boot = listDefinitions(vm).some(hasSameKernel) ? null : definition.boot;
  if (disks.length === 0 && boot === null) return [];
  const node = view.nodes.get(vm.claim?.nodeId ?? vm.homeNodeId ?? "") ?? null;
  const [violations = []] = await precheckDisks(context, view, [{ ...definition, boot, disks, bootOrder: [] }], node);
  // The indexes refer to the list of changed disks only.
  const place = (_all: string, index: string): string => `disks[${definition.disks.indexOf(changed[Number(index)]!)}]`;
  return violations.map(({ field, message }) => ({ field: field.replace(/^disks\[(\d+)\]/, place), message }));
}

/** It has been copied already, and may be gone. */
function withoutSource({ sourceId: _sourceId, save: _save, saveId: _saveId, ...disk }: DiskDefinition): DiskDefinition {
  return { ...disk, source: null };
}

function listContexts(view: View, vm: Vm): KnownContexts {
  return listDefinitions(vm).map((definition) => expandUserData(view, definition).context);
}

/** Reports all validation errors at once, as for a new VM. */
function validateChange(view: View, vm: Vm, received: ReceivedDefinition): VmDefinition {
  const present = vm.nextDefinition ?? vm.definition;
  const network = findDefaultNetwork(view, received.vdc);
  const images = imageSources(
    view,
    getVdcName(present),
    present.disks.map(({ source }) => source),
  );
  // A new disk with the target of one that the guest has not released yet would be that disk, with all its data.
  const ownTargets = listDefinitions(vm).flatMap(({ disks }) => disks.filter(isOwnDisk).map(({ target }) => target));
  const keptTargets = ownTargets.filter((kept) => !present.disks.some(({ target }) => target === kept));
  const requested = inheritPools(inheritAddresses(received, present, network), present);
  const checked = validateDefinition(requested, {
    vmId: vm.id,
    arch: present.arch,
    network,
    images,
    existingTargets: keptTargets,
    pool: preferredPool(view, received.vdc),
    findPool: (name) => findPoolByName(view, name),
    findVolume: getVolumeFinder(received, view),
  });
  const own = checked.ok ? validateDiskIdentity(received, present, checked.definition) : checked.violations;
  if (checked.ok && vm.hardware === undefined) own.push(...validateBootDisk(present, checked.definition));
  own.push(...validateFirstBoot(received, listContexts(view, vm), received));
  if (vm.hardware !== undefined)
    for (const field of ["firmware", "tpm"] as const)
      // A restore gives it these, for the volumes that have its UEFI and TPM state.
      if ((received[field] || undefined) !== present[field])
        own.push({ field, message: "cannot be set on an adopted VM, which keeps its original machine configuration" });
  if (vm.hardware !== undefined && received.bootOrder.length > 0)
    own.push({ field: "boot-order", message: "cannot be set on an adopted VM, which keeps its original boot order" });
  const fields = new Set(own.map(({ field }) => field));
  const validate = createViewValidator(view, null, vm.instance !== undefined);
  const others = validate(checked.ok ? checked.definition : checked.partial).filter(({ field }) => !fields.has(field));
  if (!checked.ok || own.length + others.length > 0)
    throw new RoostError({ kind: "invalid", violations: [...own, ...others] }, UNCHANGED_HINT);
  return withBridges(
    view,
    inheritVolumeIds(
      checked.definition,
      listDefinitions(vm).flatMap(({ disks }) => disks),
    ),
  );
}

/** Disks without a target are matched by position, so removing the first of two from a file would remove the wrong disk. */
function validateDiskIdentity(received: ReceivedDefinition, present: VmDefinition, wanted: VmDefinition): Violation[] {
  const lost = listRemovedDisks(present.disks, wanted.disks);
  const resized = listResizedDisks(present, wanted);
  return wanted.disks.flatMap((disk, i) => {
    // Removing one disk and adding another shifts the sizes along the list.
    const grown = resized.find(({ target }) => target === disk.target);
    const twin = grown && resized.find(({ source, sizeBytes }) => source === disk.source && sizeBytes === disk.sizeBytes);
    if (twin !== undefined && received.disks[i]?.target === "") {
      const message = `is required, because this could be ${twin.target}, or ${disk.target} with a new size (list the targets with \`roost vm export\`)`;
      return [{ field: `disks[${i}].target`, message }];
    }
    const other = lost.find(({ source }) => isOwnDisk(disk) && disk.volumeId === undefined && source === disk.source);
    if (other === undefined || received.disks[i]?.target !== "") return [];
    const message = `is required, because otherwise this disk would become ${disk.target}, and ${other.target} would be removed from the VM (list the targets with \`roost vm export\`)`;
    return [{ field: `disks[${i}].target`, message }];
  });
}

function listResizedDisks(present: VmDefinition, wanted: VmDefinition): DiskDefinition[] {
  return present.disks.filter(
    (disk) => isOwnDisk(disk) && wanted.disks.some(({ target, sizeBytes }) => target === disk.target && sizeBytes !== disk.sizeBytes),
  );
}

/** A disk without a pool stays in its current one. */
function inheritPools(received: ReceivedDefinition, present: VmDefinition): ReceivedDefinition {
  const disks = received.disks.map((disk, i) => {
    if (disk.pool !== "" || disk.volumeId !== "" || (disk.image !== "" && !isImageCopy(disk))) return disk;
    const has = disk.target === "" ? present.disks[i] : present.disks.find(({ target }) => target === disk.target);
    // The copy of a file may have moved away from that file's pool.
    if (disk.source !== "" && (has?.source !== disk.source || !has.clone || disk.clone === false)) return disk;
    return { ...disk, pool: has?.pool ?? "" };
  });
  return { ...received, disks };
}

/** Saved manifests lack the addresses that roost assigned. NICs without any inherit the unused ones of their network, in order. */
function inheritAddresses(received: ReceivedDefinition, present: VmDefinition, standard: string | null): ReceivedDefinition {
  // As for a new VM, a definition that does not mention NICs gets one on the default network.
  const isUnspecified = received.nics.length === 0 && !received.noNics && standard !== null;
  const all = isUnspecified ? [createDefaultNic(standard)] : received.nics;
  const named = new Set(all.flatMap(({ ip, mac }) => [ip, normalizeMac(mac)]));
  const free = present.nics.filter(({ ip, mac }) => !named.has(mac) && !named.has(ip ?? mac));
  const isAnonymous = ({ ip, mac }: (typeof all)[number]): boolean => ip === "" && mac === "";
  const isOnLink = (nic: (typeof all)[number], { network, bridge }: NicDefinition): boolean =>
    network === undefined ? bridge === nic.bridge : network === (nic.network === "" && nic.bridge === "" ? standard : nic.network);
  const nics = all.map((nic, i) => {
    const onLink = isAnonymous(nic) ? free.filter((other) => isOnLink(nic, other)) : [];
    // A router has several NICs on one bridge, which their VLANs tell apart.
    const inVlans = hasVlans(nic) ? onLink.filter((other) => formatNicVlans(other) === formatNicVlans(nic)) : [];
    const isKeptByAnother = (other: NicDefinition): boolean =>
      hasVlans(other) &&
      all.slice(i + 1).some((later) => isAnonymous(later) && isOnLink(later, other) && formatNicVlans(later) === formatNicVlans(other));
    const rivals = inVlans.length > 0 ? inVlans : onLink.filter((other) => !isKeptByAnother(other));
    const [has] = rivals;
    if (has === undefined) return nic;
    if (rivals.length > all.slice(i).filter((other) => isAnonymous(other) && isOnLink(other, has)).length)
      throw invalid(`nics[${i}].mac`, `is required, because this could be ${rivals.map(({ mac }) => mac).join(" or ")}`, UNCHANGED_HINT);
    free.splice(free.indexOf(has), 1);
    return { ...nic, ip: has.ip ?? "", mac: has.mac };
  });
  return { ...received, nics };
}
