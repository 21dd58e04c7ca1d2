/** roost's objects in the XML of OpenNebula 6.8. Its clients crash if an element that they print is missing, so some are present but empty. */
import type { Image__Output } from "../../gen/roost/v1/image.ts";
import type { Network__Output } from "../../gen/roost/v1/network.ts";
import type { Node__Output } from "../../gen/roost/v1/node.ts";
import type { Template__Output } from "../../gen/roost/v1/snapshot.ts";
import type { Vm__Output, VmDefinition__Output } from "../../gen/roost/v1/vm.ts";
import { toHostState, toNumericId, toVmState } from "../../model/opennebula/names.ts";
import { formatCpuCount } from "../../model/vm/cpu-share.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";

const toSeconds = (ms: number): number => Math.floor(ms / 1_000);
const toMib = (bytes: number): number => Math.ceil(bytes / 2 ** 20);

function listEmpty(...names: string[]): object {
  return Object.fromEntries(names.map((name) => [name, ""]));
}

/** Objects belong to a vdc, not to a user. */
function toOwner(vdc = ""): object {
  return { UID: 0, GID: 0, UNAME: "roost", GNAME: vdc || DEFAULT_VDC };
}

/** Leaves out the context, which can hold secrets. */
function toVmTemplate(definition: VmDefinition__Output | null): object {
  return {
    CPU: formatCpuCount(definition),
    VCPU: definition?.cpus,
    MEMORY: definition?.memoryMib,
    DISK: definition?.disks.map(({ type, device, source, target, sizeBytes, readonly }, DISK_ID) => ({
      DISK_ID,
      TYPE: type === "swap" ? type : device === "disk" ? "FILE" : device.toUpperCase(),
      SOURCE: source,
      TARGET: target,
      ...(sizeBytes > 0 && { SIZE: toMib(sizeBytes) }),
      READONLY: readonly ? "YES" : "NO",
    })),
    NIC: definition?.nics.map(({ network, ip, mac, bridge, model }, NIC_ID) => ({
      NIC_ID,
      NETWORK: network,
      IP: ip,
      MAC: mac,
      BRIDGE: bridge,
      MODEL: model,
    })),
  };
}

export function toVm(vm: Vm__Output): object {
  const [STATE, LCM_STATE] = toVmState(vm);
  const waitsFor = vm.pendingReasons.map(({ detail }) => detail).join("; ");
  return {
    ID: vm.number,
    ...toOwner(vm.definition?.vdc),
    NAME: vm.name,
    STATE,
    LCM_STATE,
    STIME: toSeconds(vm.createdAtMs),
    ETIME: vm.state === "deleted" ? toSeconds(vm.stateSinceMs) : 0,
    MONITORING: "",
    TEMPLATE: toVmTemplate(vm.definition),
    USER_TEMPLATE: { ...(vm.state === "failed" && { ERROR: vm.reason }), ...(waitsFor !== "" && { SCHED_MESSAGE: waitsFor }) },
    HISTORY_RECORDS: { HISTORY: vm.node === "" ? [] : { SEQ: 0, HOSTNAME: vm.node } },
  };
}

export function toHost(node: Node__Output): object {
  return {
    ID: node.peerId,
    NAME: node.name,
    STATE: toHostState(node)[0],
    CLUSTER_ID: 0,
    CLUSTER: "default",
    HOST_SHARE: {
      MAX_CPU: node.cpus * 100,
      MAX_MEM: node.memoryMib * 1_024,
      CPU_USAGE: Math.round(node.exactCpusUsed * 100),
      MEM_USAGE: node.memoryUsedMib * 1_024,
      RUNNING_VMS: node.vms,
      DATASTORES: { USED_DISK: 0 },
      ...listEmpty("PCI_DEVICES", "NUMA_NODES"),
    },
    ...listEmpty("TEMPLATE", "VMS"),
  };
}

export function toNetwork(network: Network__Output): object {
  const { fixed, first, size } = network;
  const ranges =
    fixed.length > 0 ? fixed.map((entry) => ({ IP: entry.split("=")[0], SIZE: 1 })) : size > 0 ? [{ IP: first, SIZE: size }] : [];
  return {
    ID: toNumericId(network),
    ...toOwner(network.vdc),
    NAME: network.name,
    STATE: 1,
    VN_MAD: "bridge",
    BRIDGE: network.hostBridge || network.bridge,
    VLAN_ID: network.vlan ?? "",
    VLAN_ID_AUTOMATIC: 0,
    OUTER_VLAN_ID_AUTOMATIC: 0,
    USED_LEASES: network.leased,
    CLUSTERS: { ID: 0 },
    ...listEmpty("PHYDEV", "OUTER_VLAN_ID", "VROUTERS", "UPDATED_VMS", "OUTDATED_VMS", "ERROR_VMS"),
    TEMPLATE: { GATEWAY: network.gateway, DNS: network.dns.join(" ") },
    AR_POOL: { AR: ranges.map((range, AR_ID) => ({ AR_ID, TYPE: "IP4", ...range })) },
  };
}

export function toImage(image: Image__Output): object {
  const { name, vdc, state, sizeBytes, source, usedBy, createdAtMs } = image;
  const STATE = state === "ready" ? 1 : state === "deleting" ? 7 : 4;
  const details = { SIZE: toMib(sizeBytes), PATH: source, RUNNING_VMS: usedBy.length, REGTIME: toSeconds(createdAtMs), TEMPLATE: "" };
  return { ID: toNumericId({ name }), ...toOwner(vdc), NAME: name, STATE, ...details };
}

export function toTemplate(template: Template__Output): object {
  const { name, vdc, createdAtMs, definition } = template;
  return { ID: toNumericId(template), ...toOwner(vdc), NAME: name, REGTIME: toSeconds(createdAtMs), TEMPLATE: toVmTemplate(definition) };
}
