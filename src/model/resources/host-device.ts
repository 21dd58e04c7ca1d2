/** The resource kind `host-device`. */
import { precondition } from "../../base/errors.ts";
import { list, objectSchema, optional, text } from "../../base/schema.ts";
import { formatList } from "../../base/text/words.ts";
import { listNames, msg } from "../messages/message.ts";
import type { DeviceGroup__Output, HostDevice__Output } from "../../gen/roost/v1/host_device.ts";
import { GRANT_ALL, isGranted } from "../access/grant-list.ts";
import { getVdcName, vdcExists } from "../access/vdc.ts";
import { HARDWARE_ID, isHardwareAddress } from "../node/host-hardware.ts";
import type { Node } from "../node/node.ts";
import { findGroupHolder, findGroupName, type HostDevice } from "../placement/host-devices.ts";
import { type ResourceKind, sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { isValidName } from "../vm/validator.ts";
import { listDefinitions, type Vm } from "../vm/vm.ts";
import { getShownReport } from "../node/report.ts";

type Spec = Omit<HostDevice, "id" | "revision">;

const MAX_SELECTORS = 256;
const MAX_DESCRIPTION_LENGTH = 200;

export const HOST_DEVICE: ResourceKind<HostDevice, HostDevice__Output, Spec> = {
  name: "host-device",
  plural: "host-devices",
  description: "A host device is a name for GPUs or other PCI or USB devices that VMs can use directly. Each node must allow its devices.",
  table: { prefix: "31", readByScheduler: true, keyedByName: true },
  onRecovery: "keep",
  limit: 256,
  scope: { sharedWith: ({ vdcs }) => vdcs },
  permissions: { write: "admin" },
  fields: {
    match: {
      type: "list",
      label: "Hardware",
      help: "IDs such as pci:10de:2204 or usb:046d:c52b, or single devices such as n1/0000:01:00.0",
      required: true,
      example: "pci:10de:2204",
    },
    vdcs: {
      type: "list",
      allowsAll: true,
      picks: "vdcs",
      label: "Tenants",
      help: "vdcs whose VMs may use it, or * for all",
      default: "none",
    },
    description: { type: "text", label: "Description", help: "what it is" },
  },
  columns: [
    { label: "Hardware", cell: ({ match }) => match.join(",") },
    { label: "Devices", cell: ({ groups }) => String(groups.filter(({ problem }) => problem === "").length), numeric: true },
    { label: "Nodes", cell: ({ groups }) => [...new Set(groups.map(({ node }) => node))].join(",") },
    { label: "Held by", cell: ({ groups }) => [...new Set(groups.flatMap(({ vm }) => vm || []))].join(",") },
    { label: "Tenants", cell: ({ vdcs }) => vdcs.join(","), wide: true },
  ],
  details: ({ groups }) => groups.map((group) => [`On ${group.node}`, formatDeviceGroup(group)]),
  example: "gpu --match pci:10de:2204 --vdcs default",
  deleteWarning: "New VMs can no longer request it. The hardware is not changed.",

  schema: objectSchema<Spec>({ name: text, match: list(text), vdcs: list(text), description: optional(text) }),
  toSpec: ({ name, match, vdcs, description }) => ({
    name,
    match: [...new Set(match.map((selector) => selector.toLowerCase()))].toSorted(),
    vdcs: [...new Set(vdcs)].toSorted(),
    ...(description !== "" && { description }),
  }),
  toMessage({ id = "", name, match, vdcs, description = "", revision = 0 }, view) {
    const nodes = [...view.nodes.values()].filter(({ state }) => state !== "removed").toSorted((a, b) => (a.name < b.name ? -1 : 1));
    const groups = nodes.flatMap((node) => describeDeviceGroups(view, node)).filter(({ hostDevice }) => hostDevice === name);
    return { id, name, match, vdcs, description, groups, revision };
  },
  warnings: ({ name, vdcs, groups }) => [
    ...(groups.length === 0 ? ["no node allows a matching device yet; see `roost docs host-devices`"] : []),
    ...groups.flatMap(({ node, problem }) => (problem === "" ? [] : `${node}: ${problem}`)),
    ...(vdcs.length === 0 ? [`no VM may use it yet; grant it with \`roost host-device set ${name} --vdcs default\``] : []),
  ],
  validate: ({ match, vdcs, description = "" }, view) => [
    ...(match.length === 0 || match.length > MAX_SELECTORS ? [{ field: "match", message: `expected 1 to ${MAX_SELECTORS} entries` }] : []),
    ...match
      .filter((selector) => !isSelector(selector))
      .map((selector) => ({
        field: "match",
        message: `expected pci:VENDOR:PRODUCT, usb:VENDOR:PRODUCT or NODE/ADDRESS, not ${JSON.stringify(selector)}`,
      })),
    ...vdcs.filter((vdc) => vdc !== GRANT_ALL && !vdcExists(view, vdc)).map((vdc) => ({ field: "vdcs", message: `vdc ${vdc} not found` })),
    ...(description.length > MAX_DESCRIPTION_LENGTH
      ? [{ field: "description", message: `expected at most ${MAX_DESCRIPTION_LENGTH} characters` }]
      : []),
  ],
  checkConflicts({ name, match, vdcs }, view) {
    for (const other of sortedRows(view.hostDevices)) {
      const shared = other.name === name ? undefined : other.match.find((selector) => match.includes(selector));
      if (shared !== undefined) {
        const hint = "name single devices as NODE/ADDRESS instead";
        throw precondition("host-device-taken", `${shared} already belongs to host device ${other.name}`, hint);
      }
    }
    const revoked = listUsers(view, name).filter(({ definition }) => !isGranted(vdcs, getVdcName(definition)));
    if (revoked.length > 0)
      throw precondition(
        "host-device-in-use",
        `host device ${name} is used by ${formatList(revoked.map(({ definition }) => `VM ${definition.name} in vdc ${getVdcName(definition)}`))}`,
        "keep their vdcs in `--vdcs`, or remove the device from them first",
      );
  },
  usedByVms: ({ name }, view) => listUsers(view, name),
  summarize: ({ match, vdcs }) => msg("host-device", { match: listNames(match), vdcs: listNames(vdcs) }),
};

/** The hardware that the node allows VMs to use. */
export function describeDeviceGroups(view: View, node: Node): DeviceGroup__Output[] {
  return (getShownReport(node)?.deviceGroups ?? []).map((group) => ({
    node: node.name,
    addresses: group.members.map(({ address }) => address),
    ids: group.members.map(({ id }) => id),
    hostDevice: findGroupName(view, node, group) ?? "",
    vm: findGroupHolder(view, node, group)?.definition.name ?? "",
    problem: group.problem,
  }));
}

/** `0000:01:00.0 (pci:10de:2204), used by train1` */
export function formatDeviceGroup({ addresses, ids, vm, problem }: DeviceGroup__Output): string {
  const members = addresses.map((address, i) => `${address} (${ids[i] ?? ""})`).join(" + ");
  return `${members}${vm === "" ? "" : `, used by ${vm}`}${problem === "" ? "" : `: ${problem}`}`;
}

function isSelector(selector: string): boolean {
  const [, node = "", address = ""] = /^([^/]*)\/(.*)$/.exec(selector) ?? [];
  return HARDWARE_ID.test(selector) || (isValidName(node) && isHardwareAddress(address));
}

function listUsers(view: View, name: string): Vm[] {
  return sortedRows(view.vms).filter((vm) => listDefinitions(vm).some(({ hostDevices }) => hostDevices?.includes(name)));
}
