/** Writes the live cluster as a plan file (docs/reference/planfile.md), with names instead of ids and without secrets. Pure. */
import { pick } from "../../base/pick.ts";
import { listRequiredPools, getSettings } from "../../model/placement/constraints.ts";
import type { Policy } from "../../model/placement/policy.ts";
import type { Node } from "../../model/node/node.ts";
import { listNodes } from "../../model/node/choose.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { redactContext } from "../../model/vm/cloud-init.ts";
import { cloneSchedulerState } from "../../state/history.ts";
import type { RowChange, State } from "../../state/state.ts";
import { findGroupName } from "../../model/placement/host-devices.ts";
import { parseSealed } from "../../model/cluster/keyring.ts";
import { mapClusterSecrets } from "../../model/cluster/secrets.ts";

/** The rows of the state as they are, with the history. A replay needs them. */
export interface Recording {
  index: number;
  term: number;
  rows: RowChange[];
}

type Fields = Record<string, unknown>;

/** Returns JSON text. `history` adds the recording. */
export function exportPlanFile(state: State, { history }: { history: boolean }): string {
  const settings = getSettings(state);
  const file: Fields = {
    settings: {
      memoryRatio: settings["scheduler.memoryRatio"],
      cpuRatio: settings["scheduler.cpuRatio"],
      reserveMib: 0,
      scoring: settings["scheduler.scoring"],
      rank: settings["scheduler.rank"],
    },
    zones: [...state.zoneRoles].map(([name, role]) => ({ name, role })),
    nodes: listNodes(state.nodes.values(), { state: "member", where: ({ info }) => info !== null }).map((node) => nodeEntry(state, node)),
    vms: [...state.vms.values()].toSorted((a, b) => a.number - b.number).map((vm) => vmEntry(state, vm)),
    // A plan file has no clouds.
    policies: [...state.policies.values()].flatMap((policy) => (policy.target.kind === "clouds" ? [] : policyEntry(state, policy))),
  };
  if (history) file["recording"] = toRecording(state);
  return `${JSON.stringify(file, redact, 1)}\n`;
}

function toRecording(state: State): Recording {
  const rows = [...cloneSchedulerState(state).rows()].map((change): RowChange => {
    if (change.table !== "cluster" || change.row === null) return change;
    const { keyring: _, ...row } = change.row;
    return { ...change, row: mapClusterSecrets(row, () => "") };
  });
  for (const [key, row] of state.history) rows.push({ table: "history", key, row });
  return { index: state.index, term: state.term, rows };
}

/** Any viewer may export the file. This goes by values and field names, so that it also covers the old values in the history. */
function redact(key: string, value: unknown): unknown {
  if (typeof value === "string") return parseSealed(value) === null ? value : "";
  return key === "context" && typeof value === "object" && value !== null ? redactContext(value) : value;
}

/** Drops fields whose value means the same as a missing field. */
function omitEmpty(fields: Fields): Fields {
  const isNothing = (value: unknown): boolean =>
    value === undefined ||
    value === null ||
    value === "" ||
    (Array.isArray(value) && value.length === 0) ||
    (typeof value === "object" && !Array.isArray(value) && Object.keys(value).length === 0);
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => !isNothing(value)));
}

function nodeEntry(state: State, node: Node): Fields {
  const info = node.info!;
  const topology = info.cpuTopology;
  return {
    ...omitEmpty({
      name: node.name,
      ...pick(info, ["cpus", "memoryMib", "reserveMib"]),
      ...pick(node, ["zone", "partition", "labels"]),
      arch: info.arch,
      state: node.state === "ready" ? undefined : node.state === "joining" ? "disabled" : node.state,
      driver: info.driver,
      hypervisor: info.hypervisor,
      ...info.computePlugin,
      accelerated: info.hardwareAccelerated ? undefined : false,
      ...pick(info, ["cpuModel", "cpuVendor", "cpuModels", "cpuFeatures", "firmwares", "tpm", "hugePagesMib"]),
      hostDevices: info.deviceGroups?.flatMap((group) => (group.problem === "" ? (findGroupName(state, node, group) ?? []) : [])),
      numa: topology?.numa.length,
      threadsPerCore: topology?.threadsPerCore,
      values: info.values,
      guardian: info.guardian === null || node.guardianLateMs !== undefined ? false : undefined,
    }),
    bridges: info.bridges,
    pools: info.pools.filter(({ available }) => available).flatMap(({ poolId }) => state.pools.get(poolId)?.name ?? []),
  };
}

function vmEntry(state: State, vm: Vm): Fields {
  const { definition, claim, homeNodeId } = vm;
  const nodeName = (id: string | null): string | undefined => (id === null ? undefined : state.nodes.get(id)?.name);
  const isShared = (pool: string): boolean => state.pools.get(state.poolIdByName.get(pool) ?? "")?.shared !== false;
  const pools = Map.groupBy(listRequiredPools(definition), isShared);
  const off = claim === null && vm.desired.power === "off";
  const node = nodeName(claim?.nodeId ?? homeNodeId);
  return omitEmpty({
    ...pick(definition, ["name", "cpus", "memoryMib"]),
    overheadMib: vm.overheadMib,
    node,
    state: claim !== null || node === undefined ? undefined : off ? "stopped" : vm.state === "recovering" ? "recovering" : "pending",
    // A cloud VM never competes for a host.
    hold: vm.desired.hold || (vm.instance ?? vm.definition.target) !== undefined || (off && node === undefined) ? true : undefined,
    requestedNode: nodeName(vm.desired.nodeId),
    ha: vm.underHa ? undefined : false,
    priority: definition.ha.priority === 0 ? undefined : definition.ha.priority,
    ...pick(definition, ["vdc", "partition", "labels", "arch"]),
    bridges: [...new Set(definition.nics.map((nic) => nic.bridge))],
    pools: pools.get(true),
    localPools: pools.get(false),
    requirements: definition.requirements,
    rank: definition.rank,
    pinning: definition.cpuPinning?.numa,
    pinned: claim?.cpus,
    cpuModel: definition.cpu?.model,
    cpuFeatures: definition.cpu?.features,
    runningCpuModel: claim?.cpu?.model,
    runningCpuFeatures: claim?.cpu?.features,
    ...pick(definition, ["hypervisor", "firmware", "tpm", "hugePages", "hostDevices", "cpuShare"]),
  });
}

function policyEntry(state: State, policy: Policy): Fields {
  const { target } = policy;
  return omitEmpty({
    name: policy.name,
    vms: policy.members.flatMap((id) => state.vms.get(id)?.definition.name ?? []),
    vmLabels: policy.memberLabels,
    rule: policy.strength,
    nodes: target.kind === "nodes" ? target.nodeIds.flatMap((id) => state.nodes.get(id)?.name ?? []) : undefined,
    nodeLabels: target.kind === "nodes" ? target.labels : undefined,
    zones: target.kind === "zones" ? target.zones : undefined,
    place: target.kind === "vms" ? target.rule : undefined,
    weight: policy.weight,
    enabled: policy.enabled ? undefined : false,
  });
}
