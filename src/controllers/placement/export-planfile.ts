/** Writes the live cluster as a plan file (docs/reference/planfile.md), with names instead of ids. It reads only what src/model/export lets out. Pure. */
import { pick } from "../../base/pick.ts";
import { listRequiredPools, getSettings } from "../../model/placement/constraints.ts";
import type { Policy } from "../../model/placement/policy.ts";
import type { Node } from "../../model/node/node.ts";
import { listNodes } from "../../model/node/choose.ts";
import { DEFAULT_VDC, type Vm } from "../../model/vm/vm.ts";
import { KEEP, type Redact, redactWithPseudonyms, SENTENCE } from "../../model/export/redact.ts";
import { EXPORTED_ROWS, PLAN_RECORD } from "../../model/export/rows.ts";
import type { PlanRecord } from "../../model/placement/plan-record.ts";
import type { HistoryRow, Undo } from "../../state/history-rows.ts";
import { type RowChange, State } from "../../state/state.ts";
import type { TableName } from "../../state/tables.ts";
import { findGroupName } from "../../model/placement/host-devices.ts";
import { GRANT_ALL } from "../../model/access/grant-list.ts";

/** The rows that the scheduler reads, with the history. A replay needs them. */
export interface Recording {
  index: number;
  term: number;
  rows: RowChange[];
}

type Fields = Record<string, unknown>;

/** Returns JSON text. `history` adds the recording. */
export function exportPlanFile(live: State, { history }: { history: boolean }): string {
  const rows = redactWithPseudonyms((redact) => [...listRows(live, redact), ...(history ? listHistory(live, redact) : [])]);
  const state = new State();
  for (const row of rows) state.write(row);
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
  if (history) file["recording"] = { index: live.index, term: live.term, rows } satisfies Recording;
  return `${JSON.stringify(file, null, 1)}\n`;
}

function listRows(state: State, redact: Redact): RowChange[] {
  return (Object.entries(EXPORTED_ROWS) as [TableName, unknown][]).flatMap(([table, rules]) => {
    const rows = state.table(table);
    return [...rows.orderedKeys()].map((key) => ({ table, key, row: redact(rows.get(key), rules) }) as RowChange);
  });
}

function listHistory(state: State, redact: Redact): RowChange[] {
  return [...state.history].map(([key, { index, atMs, bytes, undo, planRecord }]) => {
    const row: HistoryRow = {
      index,
      atMs,
      bytes,
      undo: undo.map((one) => redactUndo(one, redact)),
      planRecord: planRecord && redactPlanRecord(planRecord, redact),
    };
    return { table: "history", key, row };
  });
}

/** An old value gets the rule of its field. Its name is a path, such as `info.values`, or empty for a row that is not an object. */
function redactUndo(undo: Undo, redact: Redact): Undo {
  const findRules = (name: string): unknown =>
    [undo.table, ...(name === "" ? [] : name.split("."))].reduce<unknown>(
      (rules, key) => (typeof rules === "function" ? rules : (rules as Fields | undefined)?.[key]),
      EXPORTED_ROWS,
    );
  const fields = Object.entries(undo.fields ?? {}).map(([name, value]) => [name, redact(value, findRules(name))] as const);
  return { ...undo, fields: undo.fields && Object.fromEntries(fields) };
}

function redactPlanRecord({ inFlight, reserve, decisions, ...rest }: PlanRecord, redact: Redact): PlanRecord {
  return {
    ...redact(rest, PLAN_RECORD),
    inFlight: inFlight.map(([nodeId, reservation]) => [nodeId, redact(reservation, { hostDevices: KEEP })]),
    ...(reserve && { reserve: reserve.map(([vms, nodeIds, why]) => [vms, nodeIds, redact(why, SENTENCE)] as const) }),
    decisions,
  };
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
      ...pick(info, ["cpuModel", "cpuVendor", "cpuModels", "cpuFeatures", "firmwares", "tpm", "hugePagesMib", "addressBits"]),
      hostDevices: info.deviceGroups?.flatMap((group) => (group.problem === "" ? (findGroupName(state, node, group) ?? []) : [])),
      numa: topology?.numa.length,
      threadsPerCore: topology?.threadsPerCore,
      values: info.values,
      voter: node.role === "voter" ? true : undefined,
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
  const { target, memberLabels = {}, vdcs = [DEFAULT_VDC] } = policy;
  // A plan file's labels select all vdcs, unless it names some.
  const isNarrowed = Object.keys(memberLabels).length > 0 && !vdcs.includes(GRANT_ALL);
  return omitEmpty({
    name: policy.name,
    vms: policy.members.flatMap((id) => state.vms.get(id)?.definition.name ?? []),
    vmLabels: vdcs.length === 0 ? undefined : policy.memberLabels,
    vdcs: isNarrowed ? vdcs : undefined,
    rule: policy.strength,
    nodes: target.kind === "nodes" ? target.nodeIds.flatMap((id) => state.nodes.get(id)?.name ?? []) : undefined,
    nodeLabels: target.kind === "nodes" ? target.labels : undefined,
    zones: target.kind === "zones" ? target.zones : undefined,
    place: target.kind === "vms" ? target.rule : undefined,
    weight: policy.weight,
    enabled: policy.enabled ? undefined : false,
  });
}
