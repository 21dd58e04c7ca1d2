/** Host devices: which hardware has which name, which of it is free, and which a VM gets (docs/design/placement.md). */
import { precondition, type RoostError } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { isGranted } from "../access/grant-list.ts";
import { findClaim } from "../ha/claim.ts";
import type { DeviceGroup } from "../node/host-hardware.ts";
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import { type Vm, listClaimedVms } from "../vm/vm.ts";
import type { AssignedDevice } from "../vm/records.ts";
import type { Reservation } from "./capacity.ts";
import type { LocationOverrides } from "./policy.ts";
import { findBooking, type HoldsView, listHoldingVms } from "./holds.ts";

/** A name for interchangeable hardware on any number of nodes. */
export interface HostDevice {
  id?: string;
  name: string;
  /** Hardware IDs such as `pci:10de:2204`, and `NODE/ADDRESS` for single devices. */
  match: string[];
  /** The vdcs whose VMs may use it. */
  vdcs: string[];
  description?: string;
  revision?: number;
}

interface Context {
  readonly view: Pick<View, "hostDevices"> & HoldsView;
  readonly inFlight?: ReadonlyMap<string, Reservation> | undefined;
  readonly where?: LocationOverrides | undefined;
}

/** Each group has at most one name, so that names never compete for hardware. A match by address wins over one by ID. */
export function findGroupName(view: Pick<View, "hostDevices">, node: Node, { members }: DeviceGroup): string | null {
  const selectors = [...members.map(({ address }) => `${node.name}/${address}`), ...members.map(({ id }) => id)];
  // No two host devices have the same selector, so the order of the table does not matter.
  for (const selector of selectors) for (const { name, match } of view.hostDevices.values()) if (match.includes(selector)) return name;
  return null;
}

export function listNamedGroups(view: Pick<View, "hostDevices">, node: Node, name: string): DeviceGroup[] {
  return (node.info?.deviceGroups ?? []).filter((group) => findGroupName(view, node, group) === name);
}

/** The VM whose claim on the node holds any part of the group. */
export function findGroupHolder(view: Context["view"], node: Node, group: DeviceGroup): Vm | undefined {
  const isInGroup = ({ address }: { address: string }): boolean => group.members.some((member) => member.address === address);
  return listClaimedVms(view, node.id).find((vm) => findClaim(vm, node.id)?.hostDevices?.some(({ members }) => members.some(isInGroup)));
}

/** Why the node cannot provide the VM's host devices even if no other VM uses them, or null if it can. */
export function checkDevicesPresent(view: Context["view"], { definition }: Vm, node: Node): string | null {
  for (const [name, count] of countNames(definition.hostDevices)) {
    const groups = listNamedGroups(view, node, name);
    const usable = groups.filter(({ problem }) => problem === "").length;
    if (usable >= count) continue;
    const problem = groups.find((group) => group.problem !== "")?.problem;
    if (problem !== undefined) return `host device ${name} cannot be passed through: ${problem}`;
    return usable === 0 ? `host device ${name} is missing` : `not enough of host device ${name} (needs ${count}, has ${usable})`;
  }
  return null;
}

/** Why other VMs leave too few of the VM's host devices on the node, or null if they leave enough. */
export function checkDevicesFree(context: Context, vm: Vm, node: Node): string | null {
  for (const [name, count] of countNames(vm.definition.hostDevices)) {
    const { length } = listFreeGroups(context, vm, node, name);
    if (length < count) return `host device ${name} is in use (needs ${count}, ${length} free)`;
  }
  return null;
}

/** The hardware for a new claim. The caller has checked that enough is free. */
export function assignDevices(context: Context, vm: Vm, node: Node): AssignedDevice[] {
  return countNames(vm.definition.hostDevices).flatMap(([name, count]) =>
    listFreeGroups(context, vm, node, name)
      .slice(0, count)
      .map(({ members }) => ({ name, members })),
  );
}

export function checkDeviceGrant(device: HostDevice | undefined, name: string, vdc: string): RoostError | null {
  if (device !== undefined && isGranted(device.vdcs, vdc)) return null;
  // The same answer for both, because a tenant must not learn which names exist.
  return precondition(
    "host-device-not-granted",
    `host device ${name} does not exist, or has not been granted to vdc ${vdc}`,
    `list the available ones with \`roost host-device list\`; an admin can grant one with \`roost host-device set ${name} --vdcs\``,
  );
}

/** Why the running VM's state cannot be saved or sent to another node, or null if no host device prevents that. */
export function describeDeviceUse({ definition: { hostDevices } }: Pick<Vm, "definition">): string | null {
  return hostDevices === undefined ? null : `it uses host device ${formatList([...new Set(hostDevices)])}`;
}

/** VMs that are planned or booked for the node but hold no hardware yet will take the first free groups. */
function listFreeGroups({ view, inFlight, where }: Context, vm: Vm, node: Node, name: string): DeviceGroup[] {
  const free = listNamedGroups(view, node, name).filter(
    (group) => group.problem === "" && (findGroupHolder(view, node, group) ?? vm).id === vm.id,
  );
  const arriving = [...(where ?? [])].flatMap(([id, nodeId]) => (nodeId === node.id ? (view.vms.get(id) ?? []) : []));
  const countAwaited = (other: Vm): number => {
    const wanted = findBooking(other, node.id)?.hostDevices ?? other.definition.hostDevices ?? [];
    const held = findClaim(other, node.id)?.hostDevices ?? [];
    return Math.max(0, wanted.filter((one) => one === name).length - held.filter((one) => one.name === name).length);
  };
  const others = [...new Set([...arriving, ...listHoldingVms(view, node.id)])].filter(({ id }) => id !== vm.id);
  const flying = (inFlight?.get(node.id)?.hostDevices ?? []).filter((other) => other === name).length;
  return free.slice(others.reduce((sum, other) => sum + countAwaited(other), flying));
}

function countNames(names: readonly string[] | undefined): [name: string, count: number][] {
  return names === undefined ? [] : [...Map.groupBy(names, (name) => name)].map(([name, { length }]) => [name, length]);
}
