/** What `-o json` and `-o yaml` print for each kind of object (docs/cli-json.md). Fields are only added. */
import { writeDefinition } from "../base/definition.ts";
import type { Alert__Output, Receiver__Output } from "../gen/roost/v1/alert.ts";
import type { AuditEntry__Output, AuditRunsResponse__Output, AuditedRun__Output } from "../gen/roost/v1/audit.ts";
import type { Event__Output, Failover__Output, Token__Output } from "../gen/roost/v1/cluster.ts";
import type { GetHaResponse__Output, HaForecast__Output } from "../gen/roost/v1/ha.ts";
import type { Network__Output } from "../gen/roost/v1/network.ts";
import type { NodeFencing__Output, Node__Output } from "../gen/roost/v1/node.ts";
import type { Policy__Output, Zone__Output } from "../gen/roost/v1/policy.ts";
import type { Pool__Output } from "../gen/roost/v1/pool.ts";
import type { Image__Output } from "../gen/roost/v1/image.ts";
import type { Volume__Output } from "../gen/roost/v1/volume.ts";
import type { LimitPool__Output, Task__Output } from "../gen/roost/v1/task.ts";
import type { User__Output, UserToken__Output } from "../gen/roost/v1/user.ts";
import type { Usage__Output } from "../gen/roost/v1/usage.ts";
import type { Vdc__Output, VdcAmounts__Output } from "../gen/roost/v1/vdc.ts";
import type { Vm__Output } from "../gen/roost/v1/vm.ts";

/** Empty texts become null: "no node" is not a node called "". */
const orNull = (text: string): string | null => (text === "" ? null : text);

export function vmRow(vm: Vm__Output): object {
  return {
    id: vm.id,
    number: vm.number,
    name: vm.name,
    state: vm.state,
    node: orNull(vm.node),
    nodeId: orNull(vm.nodeId),
    generation: vm.generation,
    cpus: vm.definition?.cpus ?? 0,
    memoryMib: vm.definition?.memoryMib ?? 0,
    arch: vm.definition?.arch ?? "",
    underHa: vm.underHa,
    ...(vm.ha === null ? {} : { ha: { code: vm.ha.code, reason: orNull(vm.ha.reason) } }),
    desired: vm.desired,
    hold: vm.hold,
    protected: vm.definition?.protected === true,
    wantedNode: orNull(vm.wantedNode),
    homeNode: orNull(vm.homeNode),
    vdc: vm.definition?.vdc === "" ? "default" : (vm.definition?.vdc ?? "default"),
    pinnedCpus: vm.pinnedCpus,
    unpinned: orNull(vm.unpinned),
    policies: vm.policies,
    reason: orNull(vm.reason),
    pendingReasons: vm.pendingReasons.map(({ code, nodes, detail }) => ({ code, nodes, detail })),
    warnings: vm.warnings,
    waitsForRestart: vm.waitsForRestart,
    addresses: vm.addresses.map(({ ip, mac, source }) => ({ ip, mac, source })),
    quiesced: vm.quiescedBy === "" ? null : { by: vm.quiescedBy, untilMs: vm.quiescedUntilMs },
    labels: vm.definition?.labels ?? {},
    tasks: vm.tasks,
    failures: vm.failures,
    stateSinceMs: vm.stateSinceMs,
    createdAtMs: vm.createdAtMs,
    revision: vm.revision,
  };
}

export function vmDetailRow(vm: Vm__Output & { usage?: Usage__Output | null }): object {
  return {
    ...vmRow(vm),
    usage: vm.usage ?? null,
    waits: orNull(vm.waits),
    definition: vm.definition === null ? null : writeDefinition(vm.definition),
    nextDefinition: vm.nextDefinition === null ? null : writeDefinition(vm.nextDefinition),
    history: vm.history.map(historyRow),
  };
}

export function historyRow(entry: Vm__Output["history"][number]): object {
  return { state: entry.state, atMs: entry.atMs, node: orNull(entry.node), generation: entry.generation, why: entry.why };
}

export function nodeRow(node: Node__Output): object {
  const {
    hypervisor,
    driver,
    arch,
    cpuModel,
    version,
    zone,
    partition,
    stateWhy,
    waits,
    guardian,
    freeMemoryMib,
    cpuUsedPercent,
    drain,
    parkedUntilMs,
    ...rest
  } = node;
  return {
    ...rest,
    drain: drain ?? null,
    parkedUntilMs: parkedUntilMs === 0 ? null : parkedUntilMs,
    certificateEndsMs: node.certificateEndsMs || null,
    partition: orNull(partition),
    freeMemoryMib: freeMemoryMib ?? null,
    cpuUsedPercent: cpuUsedPercent ?? null,
    zone: orNull(zone),
    stateWhy: orNull(stateWhy),
    waits: orNull(waits),
    version: orNull(version),
    driver: orNull(driver),
    hypervisor: orNull(hypervisor),
    arch: orNull(arch),
    cpuModel: orNull(cpuModel),
    guardian: orNull(guardian),
    pools: node.pools.map((pool) => ({ ...pool, problem: orNull(pool.problem) })),
  };
}

export function fencingRow({ node, nodeId, devices, attempt }: NodeFencing__Output): object {
  return {
    node,
    nodeId,
    devices: devices.map(({ name, level, agent, options, secretNames, timeoutMs }) => ({
      name,
      level,
      agent,
      options,
      secretNames,
      timeoutMs,
    })),
    attempt:
      attempt === null
        ? null
        : { ...attempt, executor: orNull(attempt.executor), steps: attempt.steps.map((step) => ({ ...step, node: orNull(step.node) })) },
  };
}

export function haRow(answer: GetHaResponse__Output): object {
  const { failovers: _failovers, read: _read, impossible, ...rest } = answer;
  return { ...rest, impossible: impossible.map((one) => ({ ...one, zone: orNull(one.zone), resource: orNull(one.resource) })) };
}

export function forecastRow(forecast: HaForecast__Output): object {
  const vms = forecast.vms.map((fate) => ({ ...fate, to: orNull(fate.to), why: orNull(fate.why) }));
  return { ...forecast, zone: orNull(forecast.zone), vms, expectedMs: forecast.expectedMs || null, bootMs: forecast.bootMs || null };
}

export function policyRow(policy: Policy__Output): object {
  return { ...policy, enabled: policy.enabled ?? true, weight: policy.weight ?? 1, place: orNull(policy.place) };
}

export function zoneRow(zone: Zone__Output): object {
  return { ...zone, role: orNull(zone.role) };
}

export function volumeRow({ node, vm, sizeBytes, format, source, ...rest }: Volume__Output): object {
  return {
    ...rest,
    node: orNull(node),
    vm: orNull(vm),
    source: orNull(source),
    sizeBytes: sizeBytes === 0 ? null : sizeBytes,
    format: orNull(format),
  };
}

export function imageRow({ sizeBytes, format, checksum, ...rest }: Image__Output): object {
  return { ...rest, sizeBytes: sizeBytes === 0 ? null : sizeBytes, format: orNull(format), checksum: orNull(checksum) };
}

export function networkRow({ nodes, ...rest }: Network__Output): object {
  return {
    ...rest,
    gateway: orNull(rest.gateway),
    hostBridge: orNull(rest.hostBridge),
    domain: orNull(rest.domain),
    vlan: rest.vlan === 0 ? null : rest.vlan,
    fixed: rest.fixed.map(({ ip, mac }) => ({ ip, mac: orNull(mac) })),
    nodes: nodes.map(({ node, mode, problem, address }) => ({
      node,
      mode: orNull(mode),
      problem: orNull(problem),
      address: orNull(address),
    })),
  };
}

export function poolRow(pool: Pool__Output): object {
  return { ...pool, nodes: pool.nodes.map((node) => ({ ...node, problem: orNull(node.problem), fileSystem: orNull(node.fileSystem) })) };
}

export function auditEntryRow({ node, revision, done, refused, ...rest }: AuditEntry__Output): object {
  return { ...rest, done: orNull(done), refused: orNull(refused), node: orNull(node), revision: revision === 0 ? null : revision };
}

/** What a vdc's limits are for. */
export const AMOUNTS = ["vms", "cpus", "memoryMib", "diskBytes", "ips", "definitionBytes"] as const;
export type Amount = (typeof AMOUNTS)[number];

/** Limits that are not there are null. */
export function vdcRow({ description, quota, used, ...rest }: Vdc__Output): object {
  const amounts = (given: VdcAmounts__Output | null): object => Object.fromEntries(AMOUNTS.map((key) => [key, given?.[key] ?? null]));
  return { ...rest, description: orNull(description), quota: amounts(quota), used: amounts(used) };
}

export function alertRow({ endedAtMs, ...alert }: Alert__Output): object {
  return { ...alert, endedAtMs: endedAtMs === 0 ? null : endedAtMs };
}

export function receiverRow({ host, server, from, pausedUntilMs, problem, ...rest }: Receiver__Output): object {
  return {
    ...rest,
    host: orNull(host),
    server: orNull(server),
    from: orNull(from),
    pausedUntilMs: pausedUntilMs === 0 ? null : pausedUntilMs,
    problem: orNull(problem),
  };
}

export function tokenRow(token: Token__Output): object {
  return { ...token };
}

export function userTokenRow({ name, grants, only, createdAtMs, expiresAtMs, createdBy }: UserToken__Output): object {
  return { name, role: orNull(grants?.role ?? ""), vdcs: grants?.vdcs ?? {}, only, createdAtMs, expiresAtMs, createdBy };
}

export function userRow({ id, name, description, grants, tokens, hasPassword, createdAtMs, createdBy }: User__Output): object {
  const may = { role: orNull(grants?.role ?? ""), vdcs: grants?.vdcs ?? {} };
  return { id, name, description: orNull(description), ...may, hasPassword, tokens: tokens.map(userTokenRow), createdAtMs, createdBy };
}

export function eventRow(event: Event__Output): object {
  return { ...event, nodeId: orNull(event.nodeId), objectId: orNull(event.objectId) };
}

/** Moments that have not come are null, not 0. */
const orNot = (ms: number): number | null => (ms === 0 ? null : ms);

export function taskRow(task: Task__Output): object {
  const { objectKind, objectId, objectName, targetNode, cancelledBy, followedBy, jobs, waits, ...rest } = task;
  return {
    ...rest,
    object: { kind: objectKind, id: objectId, name: objectName },
    startedAtMs: orNot(task.startedAtMs),
    endedAtMs: orNot(task.endedAtMs),
    cancelledAtMs: orNot(task.cancelledAtMs),
    targetNode: orNull(targetNode),
    cancelledBy: orNull(cancelledBy),
    followedBy: orNull(followedBy),
    jobs: jobs.map((job) => ({
      ...job,
      node: orNull(job.node),
      nodeId: orNull(job.nodeId),
      slot: orNull(job.slot),
      sentAtMs: orNot(job.sentAtMs),
      endedAtMs: orNot(job.endedAtMs),
      retryAtMs: orNot(job.retryAtMs),
      undo: orNull(job.undo),
      limitSetting: orNull(job.limitSetting),
      limitMs: orNot(job.limitMs),
    })),
    waits: waits.map((wait) => ({
      ...wait,
      path: orNull(wait.path),
      untilMs: orNot(wait.untilMs),
      pool: orNull(wait.pool),
      place: orNot(wait.place),
    })),
  };
}

export function limitRow(pool: LimitPool__Output): object {
  return { ...pool, vdc: orNull(pool.vdc) };
}

export function failoverRow(failover: Failover__Output): object {
  return {
    ...failover,
    toNode: orNull(failover.toNode),
    plannedMs: orNot(failover.plannedMs),
    startedMs: orNot(failover.startedMs),
    runningMs: orNot(failover.runningMs),
    budgetMs: orNot(failover.budgetMs),
  };
}

export function auditRow({ node, nowMs, nodes, vms, overlaps, unsure, unknown }: AuditRunsResponse__Output): object {
  const run = (one: AuditedRun__Output | null): object | null => (one === null ? null : { ...one, toMs: one.toMs === 0 ? null : one.toMs });
  return {
    overlaps,
    unsure,
    unknown,
    node,
    nowMs,
    nodes: nodes.map(({ problem, sinceMs, ...rest }) => ({ ...rest, problem: orNull(problem), sinceMs: sinceMs === 0 ? null : sinceMs })),
    vms: vms.map(({ vm, runs, meetings, ...rest }) => ({
      vm: orNull(vm),
      ...rest,
      runs: runs.map(run),
      meetings: meetings.map((met) => ({ ...met, earlier: run(met.earlier), later: run(met.later) })),
    })),
  };
}
