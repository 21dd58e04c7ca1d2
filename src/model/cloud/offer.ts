/** What a cloud would give a VM, or why it cannot run it. Shared by validation, the leader's placement and the applier. Pure. */
import type { Violation } from "../../base/errors.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { formatMib } from "../../base/units.ts";
import { getVdcName } from "../access/vdc.ts";
import { findNetworkByName } from "../network/network.ts";
import { sortedRows } from "../resource.ts";
import { parseImageName } from "../image/catalog.ts";
import { allowsCloud, type Policy } from "../placement/policy.ts";
import type { Micros } from "../pricing/money.ts";
import type { View } from "../view.ts";
import type { VmDefinition } from "../vm/vm.ts";
import { ANY_CLOUD, checkPortGroup, type Cloud, type InstanceType } from "./cloud.ts";
import { isCloudInitText } from "../vm/user-data.ts";

export type Offer = { ok: true; image: string; type: InstanceType } | { ok: false; detail: string };

/** True if the VM's target or one of its policies keeps it off the hosts. */
export function isBoundToClouds({ target }: VmDefinition, policies: readonly Policy[]): boolean {
  return target !== undefined || policies.some((policy) => policy.target.kind === "clouds" && policy.strength === "must");
}

/** The clouds that the VM and its policies allow, and that its vdc may use, in the same order on every replica. */
export function listAllowedClouds(view: Pick<View, "clouds">, definition: VmDefinition, policies: readonly Policy[] = []): Cloud[] {
  const { target, clouds = [] } = definition;
  const isOpen = clouds.includes(ANY_CLOUD) || isBoundToClouds(definition, policies);
  const isNamed = (name: string): boolean => (target === undefined ? isOpen || clouds.includes(name) : name === target);
  const isAllowed = ({ name, vdcs }: Cloud): boolean =>
    isNamed(name) && vdcs.includes(getVdcName(definition)) && policies.every((policy) => allowsCloud(policy, name));
  return sortedRows(view.clouds).filter(isAllowed);
}

/** What a VM that is bound to clouds would cost in the cheapest. Undefined if it may run on a host, or no cloud can run it. */
export function findTargetCost(view: Pick<View, "clouds">, definition: VmDefinition, policies: readonly Policy[]): Micros | undefined {
  const clouds = isBoundToClouds(definition, policies) ? listAllowedClouds(view, definition, policies) : [];
  const costs = clouds.map((cloud) => getOffer(cloud, definition)).flatMap((offer) => (offer.ok ? offer.type.costPerHour : []));
  return costs.length === 0 ? undefined : Math.min(...costs);
}

/** Ignores the cloud's caps. */
export function getOffer(cloud: Cloud, definition: VmDefinition): Offer {
  const source = getBootSource(definition) ?? "";
  const name = definition.targetImage ?? parseImageName(source);
  const images = new Map(Object.entries(cloud.images));
  // Only the other cluster knows whether its image is public, so that driver checks a name that is not mapped.
  const image = images.get(source) ?? images.get(name ?? source) ?? (cloud.driver === "roost" ? name : null);
  if (image === null) return { ok: false, detail: `cloud ${cloud.name} has no image for ${name ?? source}` };
  const refusal = checkPortGroup(cloud, getVdcName(definition));
  return refusal === null ? chooseType(cloud, definition, image) : { ok: false, detail: refusal };
}

/** The cheapest instance type that is large enough. */
export function chooseType(cloud: Cloud, { cpus, memoryMib }: VmDefinition, image: string): Offer {
  if (cloud.instanceTypes.length === 0) return { ok: true, image, type: { name: "", cpus, memoryMib, costPerHour: 0 } };
  const [type] = cloud.instanceTypes
    .filter((one) => one.cpus >= cpus && one.memoryMib >= memoryMib)
    .toSorted((a, b) => a.costPerHour - b.costPerHour || a.memoryMib - b.memoryMib || a.cpus - b.cpus);
  if (type !== undefined) return { ok: true, image, type };
  return { ok: false, detail: `cloud ${cloud.name} has no instance type with ${cpus} vCPUs and ${formatMib(memoryMib)}` };
}

/** What the cloud's image stands in for: a `POOL/FILE`, or just a name. */
function getBootSource({ targetImage, disks, boot }: VmDefinition): string | null {
  return targetImage ?? disks[0]?.source ?? boot?.kernel ?? null;
}

export function fitsAnyCloud(view: View, definition: VmDefinition, policies: readonly Policy[] = []): boolean {
  return listAllowedClouds(view, definition, policies).some((cloud) => getOffer(cloud, definition).ok);
}

/** The parts of a definition that no cloud can provide. */
export function listCloudBlockers(view: View, definition: VmDefinition): Violation[] {
  const { disks, nics, cpuPinning, tpm } = definition;
  const isCopied = disks.every(({ device, clone, source }) => device === "disk" && clone && source !== null);
  const isVirtual = ({ network = "" }: { network?: string }): boolean =>
    network !== "" && findNetworkByName(view, network)?.lan === undefined;
  const rules: [isBroken: boolean, field: string, message: string][] = [
    [disks.length > 1 || !isCopied || getBootSource(definition) === null, "disks", "must have one disk, copied from an image"],
    [nics.length > 1 || !nics.every(isVirtual), "nics", "can have only one NIC, on a virtual network"],
    [(cpuPinning ?? null) !== null, "cpu-pinning", "cannot have dedicated CPUs"],
    [!isCloudInitText(definition.context?.userData ?? "#"), "context.user-data", "needs user data in a text format of cloud-init"],
    [disks.some(({ save }) => save !== undefined), "disks", "cannot use `save`"],
    [definition.hypervisor !== undefined, "hypervisor", "cannot name a hypervisor"],
    [tpm === true, "tpm", "cannot have a TPM"],
    [definition.hostDevices !== undefined, "host-devices", "cannot have host devices"],
    [disks.some(({ limits }) => limits !== undefined), "disks", "cannot have I/O limits"],
    [nics.some(({ limits }) => limits !== undefined), "nics", "cannot have bandwidth limits"],
    [definition.smbiosUuid !== undefined, "smbios-uuid", "cannot have its own SMBIOS UUID"],
  ];
  return rules.flatMap(([isBroken, field, message]) => (isBroken ? { field, message: `a VM that may run in a cloud ${message}` } : []));
}

/** Finds what would keep the VM out of a cloud that it names. One that `isInCloud` has its instance already, and needs no offer. */
export function validateClouds(definition: VmDefinition, view: View, isInCloud: boolean): Violation[] {
  const { target, clouds = [] } = definition;
  if (target === undefined && clouds.length === 0) return [];
  if (target !== undefined && clouds.length > 0) return [{ field: "clouds", message: "cannot be combined with `target`" }];
  const blockers = listCloudBlockers(view, definition);
  if (blockers.length > 0) return blockers;
  const usable = sortedRows(view.clouds).filter(({ vdcs }) => vdcs.includes(getVdcName(definition)));
  const field = target === undefined ? "clouds" : "target";
  const names = usable.map(({ name }) => name);
  return (target === undefined ? clouds.filter((name) => name !== ANY_CLOUD) : [target]).flatMap((name) => {
    const cloud = usable.find((one) => one.name === name);
    const missing = `vdc ${getVdcName(definition)} has no cloud named ${JSON.stringify(name)}${didYouMean(name, names)}`;
    if (cloud === undefined) return { field, message: `${missing}; list the clouds with \`roost cloud list\`` };
    if (isInCloud) return [];
    const offer = getOffer(cloud, definition);
    return offer.ok ? [] : { field, message: `${offer.detail}; an admin can add one with \`roost cloud set ${name}\`` };
  });
}
