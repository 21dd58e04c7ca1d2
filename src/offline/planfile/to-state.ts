/** Builds a state and a scheduler request from plan files, using names as ids. */
import { invalid } from "../../base/errors.ts";
import type { CpuTopology, Node } from "../../model/node/node.ts";
import type { Policy } from "../../model/placement/policy.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { DEFAULT_POOL_KIND } from "../../model/pool/drivers.ts";
import { defaultSettings } from "../../model/settings.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { quote } from "../../model/messages/message.ts";
import type { PlanRequest } from "../../scheduler/types.ts";
import { PROGRAM_LEVEL } from "../../state/feature-levels.ts";
import { State } from "../../state/state.ts";
import type { PlanCluster, PlanFileRequest, PlanNode, PlanPolicy, PlanVm } from "./schema.ts";
import { DEFAULT_HYPERVISOR } from "../../model/vm/fields.ts";
import { GRANT_ALL } from "../../model/access/grant-list.ts";

const ARCH = "x86_64";

/** Returns the state at index 1 with the request's new VMs pending. Throws `invalid` for an unknown VM or a duplicate name. */
export function buildPlanState(cluster: PlanCluster, request: PlanFileRequest | null): { state: State; request: PlanRequest | null } {
  const known = new Set(cluster.vms.map((vm) => vm.name));
  const all: PlanVm[] = [...cluster.vms];
  const nodeNames = new Set(cluster.nodes.map((node) => node.name));
  const requested = new Set<string>();
  for (const [k, entry] of (request?.vms ?? []).entries()) {
    if (typeof entry === "string") {
      if (!known.has(entry))
        throw invalid(
          `vms[${k}]`,
          `VM ${JSON.stringify(entry)} not found in the cluster`,
          "to add a new VM, specify its name, cpus and memoryMib",
        );
      if (requested.has(entry)) throw invalid(`vms[${k}]`, `${entry} is listed twice`);
      requested.add(entry);
      continue;
    }
    if (requested.has(entry.name)) throw invalid(`vms[${k}].name`, `${entry.name} is listed twice`);
    if (known.has(entry.name))
      throw invalid(
        `vms[${k}].name`,
        `VM ${JSON.stringify(entry.name)} already exists`,
        "to refer to an existing VM, specify only its name",
      );
    for (const field of ["node", "requestedNode"] as const) {
      const name = entry[field];
      if (name !== undefined && !nodeNames.has(name)) throw invalid(`vms[${k}].${field}`, `node ${JSON.stringify(name)} not found`);
    }
    known.add(entry.name);
    all.push(entry);
    requested.add(entry.name);
  }
  const localPools = new Set(all.flatMap((vm) => vm.localPools ?? []));
  const named = [...all.flatMap((vm) => vm.pools ?? []), ...cluster.nodes.flatMap((node) => node.pools ?? [])];
  const poolNames = [...new Set([...named, ...localPools])].sort();
  const bridges = [...new Set(all.flatMap((vm) => vm.bridges ?? []))].sort();
  const pools = poolNames.map((name): Pool => ({
    id: name,
    name,
    kind: DEFAULT_POOL_KIND,
    path: `/${name}`,
    shared: !localPools.has(name),
    createdAtMs: 0,
    revision: 1,
  }));
  const nodes = cluster.nodes.map((node, i) => nodeRow(node, i + 1, cluster, poolNames, bridges));
  const emulating = new Set(cluster.nodes.flatMap((node) => (node.accelerated === false ? node.name : [])));
  const vms = all.map((vm, i) => vmRow(vm, i + 1, !emulating.has(vm.node ?? "")));
  const state = new State();
  state.index = 1;
  state.term = 1;
  const defaults = defaultSettings();
  const { memoryRatio, cpuRatio, scoring, rank } = cluster.settings;
  state.write({
    table: "cluster",
    key: "self",
    row: {
      id: "planfile",
      name: "planfile",
      generation: 1,
      createdAtMs: 0,
      caCertificate: "",
      caKey: "",
      settings: {
        ...defaults,
        "scheduler.memoryRatio": memoryRatio,
        "scheduler.cpuRatio": cpuRatio,
        "scheduler.scoring": request?.scoring ?? scoring ?? "balance",
        "scheduler.rank": rank ?? defaults["scheduler.rank"],
        // No history is needed for the cluster of a file.
        "scheduler.historyMib": 0,
      },
      level: PROGRAM_LEVEL,
      longestClaimMs: defaults["ha.claimMs"],
      nextPeerId: nodes.length + 1,
      nextVmNumber: vms.length + 1,
      nextTaskNumber: 1,
    },
  });
  for (const row of nodes) state.write({ table: "nodes", key: row.id, row });
  for (const row of pools) state.write({ table: "pools", key: row.id, row });
  for (const row of vms) state.write({ table: "vms", key: row.id, row });
  for (const name of new Set(cluster.nodes.flatMap((node) => node.hostDevices ?? [])))
    state.write({ table: "hostDevices", key: name, row: { name, match: [name], vdcs: [] } });
  for (const { name, role } of cluster.zones) state.write({ table: "zoneRoles", key: name, row: role });
  for (const policy of cluster.policies) state.write({ table: "policies", key: policy.name, row: policyRow(policy) });
  if (request === null) return { state, request: null };
  const { mode, kind } = request;
  return { state, request: { vms: [...requested], mode, kind, scoring: request.scoring, manual: true } };
}

const FIRMWARES = ["uefi", "uefi-secure"] as const;

function nodeRow(node: PlanNode, peerId: number, cluster: PlanCluster, poolNames: readonly string[], bridges: readonly string[]): Node {
  return {
    id: node.name,
    peerId,
    name: node.name,
    state: node.state ?? "ready",
    stateSinceMs: 0,
    stateWhy: quote(""),
    role: node.voter === true || !cluster.nodes.some(({ voter }) => voter === true) ? "voter" : "learner",
    zone: node.zone ?? "",
    labels: node.labels ?? {},
    partition: node.partition ?? "",
    apiAddress: "",
    peerAddress: "",
    joinedAtMs: 0,
    tokenId: null,
    info: {
      bootId: "planfile",
      level: PROGRAM_LEVEL,
      version: "",
      driver: node.driver ?? "simulated",
      hypervisor: node.hypervisor ?? "",
      arch: node.arch ?? ARCH,
      hardwareAccelerated: node.accelerated ?? true,
      ...(node.family === undefined
        ? { actions: ["migrate"] }
        : { computePlugin: { family: node.family, features: node.features ?? [] }, keeperCannotKill: true as const }),
      cpus: node.cpus,
      cpuModel: node.cpuModel ?? "",
      ...(node.cpuVendor !== undefined && { cpuVendor: node.cpuVendor }),
      ...(node.addressBits !== undefined && { addressBits: node.addressBits }),
      ...(node.hugePagesMib !== undefined && { hugePagesMib: node.hugePagesMib }),
      ...(node.cpuModels === undefined ? {} : { cpuModels: node.cpuModels.toSorted() }),
      ...(node.cpuFeatures === undefined ? {} : { cpuFeatures: node.cpuFeatures.toSorted() }),
      ...(node.firmwares === undefined ? {} : { firmwares: FIRMWARES.filter((firmware) => node.firmwares?.includes(firmware)) }),
      ...(node.tpm === true ? { tpm: true as const } : {}),
      ...(node.hostDevices && { deviceGroups: node.hostDevices.map((id, i) => ({ members: [{ id, address: String(i) }], problem: "" })) }),
      ...(node.numa === undefined ? {} : { cpuTopology: buildTopology(node, node.numa) }),
      ...(node.values === undefined ? {} : { values: node.values }),
      memoryMib: node.memoryMib,
      reserveMib: node.reserveMib ?? cluster.settings.reserveMib,
      guardian: node.guardian === false ? null : "planfile",
      pools: (node.pools ?? poolNames).map((poolId) => ({ poolId, available: true, problem: "", totalBytes: 0, freeBytes: 0 })),
      bridges: [...(node.bridges ?? bridges)],
    },
    parkedMs: 0,
    parkRevision: 0,
    claimRevision: 1,
    revision: 1,
  };
}

/** The CPUs are numbered core by core and divided evenly. If this is not possible, the first NUMA nodes have one more. */
function buildTopology(node: PlanNode, numa: number): CpuTopology {
  const threadsPerCore = node.threadsPerCore ?? 1;
  const cores = Math.floor(node.cpus / threadsPerCore);
  let next = 0;
  return {
    sockets: numa,
    coresPerSocket: Math.ceil(cores / numa),
    threadsPerCore,
    numa: Array.from({ length: numa }, (_, id) => {
      const count = (Math.floor(cores / numa) + (id < cores % numa ? 1 : 0)) * threadsPerCore;
      const cpus = Array.from({ length: count }, () => next++);
      return { id, cpus, memoryMib: Math.floor(node.memoryMib / numa) };
    }),
  };
}

function policyRow(policy: PlanPolicy): Policy {
  return {
    id: policy.name,
    name: policy.name,
    enabled: policy.enabled ?? true,
    members: policy.vms,
    ...(policy.vmLabels === undefined ? {} : { memberLabels: policy.vmLabels, vdcs: policy.vdcs ?? [GRANT_ALL] }),
    strength: policy.rule,
    weight: policy.weight ?? 1,
    target:
      policy.nodes !== undefined || policy.nodeLabels !== undefined
        ? { kind: "nodes", nodeIds: policy.nodes ?? [], ...(policy.nodeLabels === undefined ? {} : { labels: policy.nodeLabels }) }
        : policy.zones !== undefined
          ? { kind: "zones", zones: policy.zones }
          : { kind: "vms", rule: policy.place ?? "different-nodes" },
    revision: 1,
  };
}

function vmRow(vm: PlanVm, number: number, kvm: boolean): Vm {
  const stopped = vm.state === "stopped";
  const waits = vm.state === "pending" || vm.state === "recovering";
  const runsOn = vm.node === undefined || stopped || waits ? null : vm.node;
  const ha = vm.ha ?? true;
  const cpu = vm.runningCpuModel && { cpu: { kvm, model: vm.runningCpuModel, features: vm.runningCpuFeatures ?? [] } };
  return {
    id: vm.name,
    number,
    ...(vm.overheadMib && { overheadMib: vm.overheadMib }),
    definition: {
      name: vm.name,
      cpus: vm.cpus,
      ...(vm.cpuShare && { cpuShare: vm.cpuShare }),
      ...(vm.hostDevices?.length && { hostDevices: vm.hostDevices }),
      memoryMib: vm.memoryMib,
      arch: vm.arch ?? ARCH,
      boot: null,
      disks: [...(vm.pools ?? []), ...(vm.localPools ?? [])].map((pool, k) => ({
        pool,
        source: null,
        sizeBytes: 1,
        clone: true,
        format: "raw" as const,
        target: `vd${k}`,
        bus: "virtio" as const,
        device: "disk" as const,
        readonly: false,
        cache: "default" as const,
      })),
      nics: (vm.bridges ?? []).map((bridge) => ({ bridge, mac: "", model: "virtio" as const })),
      labels: vm.labels ?? {},
      partition: vm.partition ?? "",
      requirements: vm.requirements ?? null,
      rank: vm.rank ?? null,
      cpuPinning: vm.pinning === undefined ? null : { numa: vm.pinning },
      cpu:
        vm.cpuModel === undefined && vm.cpuFeatures === undefined ? null : { model: vm.cpuModel ?? null, features: vm.cpuFeatures ?? [] },
      ...(vm.vdc === undefined ? {} : { vdc: vm.vdc }),
      ...(vm.hypervisor !== undefined && vm.hypervisor !== DEFAULT_HYPERVISOR && { hypervisor: vm.hypervisor }),
      ...(vm.firmware === undefined ? {} : { firmware: vm.firmware }),
      ...(vm.hugePages === true && { hugePages: true as const }),
      ...(vm.tpm === true ? { tpm: true as const } : {}),
      restart: "always",
      ha: { enabled: ha, priority: vm.priority ?? 0, onQuorumLoss: "stop" },
    },
    createdAtMs: 0,
    revision: 1,
    desired: { power: stopped ? "off" : "on", how: "graceful", deleted: false, hold: vm.hold ?? false, nodeId: vm.requestedNode ?? null },
    state: runsOn !== null ? "running" : stopped ? "stopped" : vm.state === "recovering" ? "recovering" : "pending",
    stateSinceMs: 0,
    reason: null,
    pendingReasons: [],
    claim:
      runsOn === null
        ? null
        : { nodeId: runsOn, generation: 1, deadline: ha, sinceMs: 0, ...(vm.pinned === undefined ? {} : { cpus: vm.pinned }), ...cpu },
    generation: runsOn === null ? 0 : 1,
    homeNodeId: vm.node ?? null,
    underHa: ha,
    warnings: [],
    failures: 0,
    retryAtMs: 0,
    history: [],
    failover: null,
  };
}
