/**
 * Which fields of the tables may leave the cluster. The tables that are not listed never do. A field that is missing here does not compile, and is
 * dropped. responses.ts reuses these rules for the API's form of the same objects. Pure.
 */
import { forFields } from "../../base/field-rules.ts";
import type { VmDefinition__Output } from "../../gen/roost/v1/vm.ts";
import type { Cluster } from "../cluster/cluster.ts";
import type { Network } from "../network/network.ts";
import type { Node, NodeInfo } from "../node/node.ts";
import type { HostDevice } from "../placement/host-devices.ts";
import type { PlanRecord } from "../placement/plan-record.ts";
import type { Policy } from "../placement/policy.ts";
import type { Pool } from "../pool/pool.ts";
import type { Settings } from "../settings.ts";
import type { Claim, Vm, VmDefinition } from "../vm/vm.ts";
import { DROP, type Exported, EXPRESSION, KEEP, LABELS, type Rule, SENTENCE } from "./redact.ts";

export const keep = <const Name extends string>(...names: Name[]): Record<Name, Rule> => forFields(KEEP, ...names);
export const sentences = <const Name extends string>(...names: Name[]): Record<Name, Rule> => forFields(SENTENCE, ...names);
export const drop = <const Name extends string>(...names: Name[]): Record<Name, typeof DROP> => forFields(DROP, ...names);
const NAMES = { eachKey: KEEP, eachValue: KEEP };

const DISK = {
  ...keep("volumeId", "pool", "nvramPool", "source", "image", "format", "target", "bus", "device", "type", "save", "cache"),
  ...keep("sourceId", "saveId"),
  serial: DROP,
  policy: keep("zones"),
};
const NIC = keep("network", "ip", "bridge", "mac", "model", "script", "allowedAddresses", "target");
const CPU = keep("model", "features");

export const VM_DEFINITION: Exported<VmDefinition | VmDefinition__Output> = {
  ...keep("name", "vdc", "arch", "hypervisor", "hostDevices", "partition", "clouds", "target", "targetImage", "restart", "rebalance"),
  ...keep("bootOrder", "firmware", "machineType", "smbiosUuid", "clock", "os", "startDelay", "quiesceTimeout", "backup"),
  // Users also keep passwords in descriptions and kernel command lines.
  ...drop("context", "description"),
  boot: { ...keep("kernel", "kernelId", "initrd", "initrdId", "root"), cmdline: DROP },
  disks: DISK,
  nics: NIC,
  labels: LABELS,
  requirements: EXPRESSION,
  rank: EXPRESSION,
  cpu: CPU,
  cpuPinning: keep("numa"),
  ha: keep("onQuorumLoss", "maxLoss", "replicaNode"),
};

const CLAIM: Exported<Claim> = {
  nodeId: KEEP,
  unpinned: SENTENCE,
  hostDevices: { name: KEEP, members: keep("address", "id") },
  cpu: CPU,
  guest: { ...keep("pendingUnplugs", "detachedDevices", "acceptedLosses", "interrupted"), ...drop("addresses", "leases", "quiesced") },
};

const VM: Exported<Vm> = {
  ...keep(
    "id",
    "state",
    "adoptedFrom",
    "definedOn",
    "instanceId",
    "startsAfter",
    "deferredPower",
    "homeNodeId",
    "formerIds",
    "formerNames",
  ),
  awaitedFirewalls: KEEP,
  formerBootDisk: keep("volumeId"),
  ...drop("hardware", "reason", "pendingReasons", "decisions", "cloudFailures", "warnings", "history", "failover"),
  ...forFields(VM_DEFINITION, "definition", "nextDefinition", "fallbackDefinition", "reservedDefinition"),
  booking: keep("nodeId", "hostDevices"),
  plugging: { disks: DISK, nics: NIC },
  backupDisks: keep("target", "backupId", "disk"),
  // The digest is a hash of the definition, with its secrets.
  member: { ...keep("serviceId", "role"), digest: DROP },
  instance: keep("cloudId", "type", "image", "id", "tunnelEndpoint"),
  restoreTest: keep("backupId", "taskId"),
  layout: { machineType: KEEP, addresses: keep("device", "address") },
  desired: keep("power", "how", "nodeId"),
  claim: CLAIM,
  migration: { phase: KEEP, claim: CLAIM, copies: keep("target", "copyId"), why: DROP, decided: DROP },
  memoryImage: { volumeId: KEEP, host: { ...keep("driver", "cpuModel", "cpuVendor"), cpu: CPU } },
  diskMove: { ...keep("taskId", "phase", "rescued"), copies: keep("target", "copyId") },
  diskTrouble: keep("cause", "disks"),
};

export const NODE_PLUGIN = { ...keep("name", "version", "schemes"), problem: SENTENCE };

const NODE_INFO: Exported<NodeInfo> = {
  ...keep("bootId", "version", "driver", "hypervisor", "arch", "cpuModel", "cpuVendor", "cpuModels", "cpuFeatures", "machineTypes"),
  ...keep("firmwares", "actions", "guardian", "bridges", "edgeKinds", "addresses"),
  ...sentences("rebootProblem", "cpuShareProblem", "unhandledError", "probeProblems"),
  problems: { code: KEEP, ...sentences("what", "do") },
  ...drop("cas", "identities", "link", "publicKey", "wireguardKey", "failingControllers", "resetFor", "ceph"),
  values: LABELS,
  computePlugin: keep("family", "features"),
  connections: keep("pool", "name", "driver"),
  backupStores: { storeId: KEEP, problem: SENTENCE },
  deviceGroups: { members: keep("address", "id"), problem: SENTENCE },
  uplinks: keep("bridge", "nics"),
  ...keep("vlanBridges", "vlanProblems", "powerOffProblem"),
  bonds: { name: KEEP, members: keep("name", "state") },
  blockDevices: keep("path", "device"),
  notReady: sentences("why", "do"),
  oldKeeper: { ...keep("build", "state"), reason: SENTENCE },
  plugins: NODE_PLUGIN,
  pools: {
    ...keep("poolId", "lunId"),
    foreign: keep("formerNodeId", "use", "evidence", "originalPoolId"),
    otherPools: keep("id", "ownerId", "vmNames"),
    problem: SENTENCE,
    mount: { ...keep("type", "source", "at"), options: DROP },
    warnings: sentences("what", "do"),
  },
  foreign: keep("id", "name"),
  networks: { ...keep("networkId", "mode"), problem: SENTENCE },
};

/** These three have the fields that a row shares with its message. */
export const NODE = {
  ...keep("id", "name", "formerNames", "state", "role", "zone", "partition", "apiAddress", "peerAddress"),
  labels: LABELS,
};
export const POOL = { ...keep("id", "name", "formerNames", "path", "lunId", "nodeIds"), settings: NAMES, secrets: DROP };
export const NETWORK = keep("id", "name", "formerNames", "gateway", "dns", "vdc", "sharedWith", "subnet6");

export const SETTINGS: Exported<Settings> = {
  ...keep("ha.onQuorumLoss", "ha.fence", "scheduler.enabled", "scheduler.scoring", "rebalance.mode", "transfer.network", "host.onShutdown"),
  ...keep(
    "network.encryption",
    "network.transit",
    "network.stillInUse",
    "network.allowToNodes",
    "network.allowToPoolServers",
    "network.allowToPowerDevices",
    "network.tenantRange",
    "vm.execRole",
  ),
  ...keep("opennebula.xmlrpc", "bench.enabled", "price.currency", "price.poolGibMonth"),
  ...keep("openSession.byvdc", "device.openSession.byvdc", "backup.openSession.byvdc", "openSession.faststatechanges"),
  "scheduler.rank": EXPRESSION,
  "vm.sshKeys": DROP,
};

export const EXPORTED_ROWS = {
  cluster: {
    ...keep("id", "name"),
    ...drop("caCertificate", "caKey", "nextCa", "formerCa", "tunnelSeed", "keyring", "confirmedRecoveryKey", "limits", "deletionHold"),
    settings: SETTINGS,
    vdcSettings: { eachKey: KEEP, eachValue: SETTINGS },
    shutdown: { ...keep("phase", "actor", "vms"), runs: NAMES },
    reboot: {
      ...keep("state", "actor", "nodeIds", "step", "bootId", "vmIds", "poolIds", "evictedVmIds", "strayVmIds"),
      ...keep("accepted", "cpuModels", "cpuFeatures"),
      problem: SENTENCE,
    },
    outage: { boots: NAMES },
    haPause: keep("actor"),
    lastSwitch: keep("id"),
    startQueue: { vdc: KEEP, vms: NAMES },
  } satisfies Exported<Cluster>,
  nodes: {
    ...NODE,
    ...keep("restarting", "run", "formerRuns", "originalName"),
    renames: keep("from"),
    ...drop("stateWhy", "tokenId", "survey"),
    drain: { ...keep("actor", "accepted", "evicted", "restarting"), blocked: { ...keep("vmId", "name", "status"), reasons: SENTENCE } },
    removing: keep("actor"),
    linkLosses: keep("networkId", "bridges", "phase"),
    cutOffMarks: keep("networkId", "bridges"),
    incidents: keep("steadyLinks"),
    formerAddresses: keep("address", "subnet"),
    silence: keep("power"),
    holds: { vms: { eachKey: KEEP, eachValue: { reason: KEEP, endedBy: keep("actor") } } },
    links: keep("role", "address", "subnet", "nics", "downTo"),
    info: NODE_INFO,
  } satisfies Exported<Node>,
  vms: VM,
  zoneRoles: KEEP,
  pools: {
    ...POOL,
    originalName: KEEP,
    renames: keep("from"),
    kind: KEEP,
    adoptedId: KEEP,
    takeOver: keep("nodeId", "evidence"),
  } satisfies Exported<Pool>,
  networks: {
    ...NETWORK,
    originalName: KEEP,
    renames: keep("from"),
    base: KEEP,
    fixed: keep("ip", "mac"),
    lan: keep("bridge"),
  } satisfies Exported<Network>,
  policies: {
    ...keep("id", "name", "members", "vdcs", "strength"),
    memberLabels: LABELS,
    target: { ...keep("kind", "nodeIds", "zones", "clouds", "rule"), labels: LABELS },
  } satisfies Exported<Policy>,
  hostDevices: { ...keep("id", "name", "match", "vdcs"), description: DROP } satisfies Exported<HostDevice>,
};

/** The rules do not cover tuples, so the caller deals with these. The digest is a hash of reasons that quote labels. */
export const PLAN_RECORD: Exported<Omit<PlanRecord, "inFlight" | "reserve" | "decisions">> = {
  ...keep("seed", "kind", "mode", "scoring", "vms", "method", "nodes"),
  digest: DROP,
};
