/** Which fields of the API's responses may leave the cluster in a support bundle. A field that is missing here does not compile, and is dropped. Pure. */
import type { Setting__Output } from "../../gen/roost/v1/cluster.ts";
import type { Services } from "../../gen/services.ts";
import { DROP, type Exported, EXPRESSION, KEEP, LABELS, type Rule, SENTENCE } from "./redact.ts";
import { drop, keep, NETWORK, NODE, NODE_PLUGIN, POOL, sentences, SETTINGS, VM_DEFINITION } from "./rows.ts";

interface ExportedRead {
  service: keyof Services;
  method: string;
  rules: object;
}

type Response<Rpc> = Rpc extends { response: infer Message } ? Message : never;

function read<S extends keyof Services, M extends keyof Services[S] & string>(
  service: S,
  method: M,
  rules: NoInfer<Exported<Omit<Response<Services[S][M]>, "read" | "nextPageToken">>>,
): ExportedRead {
  return { service, method, rules: { ...rules, read: keep("nodeId"), nextPageToken: KEEP } };
}

const REF = keep("kind", "name");
const REMEDY = { command: KEEP, arguments: SENTENCE, options: { eachKey: KEEP, eachValue: SENTENCE } };
const FINDING = {
  ...keep("code", "severity"),
  ...sentences("location", "subject", "message", "hint", "title"),
  object: REF,
  remedies: REMEDY,
  // Apart from its sentence, a value could no longer be recognized as a secret.
  suggestions: DROP,
};
const DISRUPTION_COST = { ...keep("cause", "status"), ...sentences("subject", "effect") };
const ALERT = { ...FINDING, ...keep("id", "notified") };
const HA_PAUSE = { actor: KEEP, nodes: { node: KEEP, reason: SENTENCE } };
const SHUTDOWN = keep("phase", "actor", "running", "offlineNodes", "onlyNode");
const FAILOVER = { ...keep("vmId", "vmName", "fromNode", "toNode", "proofKind"), proof: SENTENCE };
const TASK_ERROR = { code: KEEP, ...sentences("message", "hint") };

const TASK = {
  ...keep("id", "action", "objectKind", "objectId", "objectName", "vdc", "state", "actor", "targetNode", "cancelledBy", "followedBy"),
  ...sentences("cause", "summary", "advice", "warnings"),
  parent: KEEP,
  error: TASK_ERROR,
  jobs: {
    ...keep("path", "name", "state", "node", "nodeId", "slot", "undo", "limitSetting"),
    // They repeat descriptions and URLs, in a form that depends on the job.
    ...drop("paramsJson", "resultJson"),
    error: TASK_ERROR,
    steps: { name: SENTENCE, detail: SENTENCE },
    progress: { description: SENTENCE, unit: KEEP },
  },
  waits: { ...keep("path", "kind", "pool"), text: SENTENCE },
  uses: keep("kind", "id", "access"),
  subtasks: { ...keep("id", "action", "vm", "state"), error: SENTENCE },
  decision: keep("node"),
};

/** The API formats every value as text. Those that `SETTINGS` does not list are numbers, with or without a unit. */
const SETTING_VALUE: Rule = (text, labels, place) => {
  const declared = (SETTINGS as Record<string, Rule | undefined>)[(place.parent as Setting__Output).key];
  return (declared ?? (/^[\d.]+ ?[a-z]{0,3}$/i.test(text) ? KEEP : DROP))(text, labels, place);
};

const LINK_STATUS = { cutOffFrom: KEEP, links: keep("role", "address", "subnet", "nics", "state", "downTo") };
const HA_VM = { ...keep("vm", "node", "code"), reason: SENTENCE };

/** By the name of its file in the bundle. */
export const EXPORTED_READS: Readonly<Record<string, ExportedRead>> = {
  status: read("StatusService", "GetStatus", {
    ...keep("cluster", "node", "health", "haStatus", "vdcs", "storageHealth"),
    ...sentences("problems", "haSummary", "storageSummary"),
    quorum: keep("leader"),
    nodes: keep("state", "names"),
    vms: keep("state", "names"),
    pools: keep("name"),
    alerts: ALERT,
    findings: FINDING,
    gaps: { location: KEEP, reason: SENTENCE },
    tasks: TASK,
    shutdown: SHUTDOWN,
    haPause: HA_PAUSE,
  }),
  cluster: read("ClusterService", "GetCluster", {
    ...keep("id", "name", "leaderNodeId", "outdatedNodes", "caFingerprint", "leader"),
    alarms: SENTENCE,
    shutdown: SHUTDOWN,
    haPause: HA_PAUSE,
    caRotation: keep("phase", "pendingNodes"),
    stateBackup: keep("node", "destination"),
  }),
  nodes: read("NodeService", "ListNodes", {
    nodes: {
      ...NODE,
      ...keep("version", "driver", "hypervisor", "arch", "cpuModel", "guardian", "bridges", "cpuModels", "cpuFeatures", "cpuBaseline"),
      ...keep("firmwares", "edges"),
      ...sentences("stateReason", "cpuBaselineCost", "probeProblems", "problems", "waitingFor"),
      values: LABELS,
      deviceGroups: { ...keep("node", "addresses", "ids", "hostDevice", "vm"), problem: SENTENCE },
      pools: { name: KEEP, problem: SENTENCE },
      plugins: NODE_PLUGIN,
      drain: { ...keep("actor", "accept"), blocked: { vm: KEEP, reasons: SENTENCE }, costs: DISRUPTION_COST },
      restartCosts: DISRUPTION_COST,
      foreign: keep("id", "name"),
      ...LINK_STATUS,
    },
  }),
  doctor: read("DoctorService", "Diagnose", {
    ...keep("checkedNodes", "resolvedAlerts"),
    findings: FINDING,
    hints: FINDING,
    unreachableNodes: { node: KEEP, reason: SENTENCE },
    gaps: { location: KEEP, reason: SENTENCE },
    repairs: { id: KEEP, ...sentences("description", "error") },
  }),
  alerts: read("AlertService", "ListAlerts", { alerts: ALERT }),
  components: read("StatusService", "ListComponents", { components: { ...keep("name", "node", "health"), detail: SENTENCE } }),
  "self-test": read("SelfTestService", "GetSelfTest", {
    test: {
      ...keep("id", "state", "outcome", "startedBy", "disruptiveNode"),
      ...sentences("summary", "leftovers"),
      results: { ...keep("check", "node", "pool", "peers", "status"), ...sentences("message", "hint") },
    },
    nodes: keep("name"),
  }),
  settings: read("ClusterService", "ListSettings", {
    settings: {
      ...keep("key", "expected", "description", "defaultValue"),
      value: SETTING_VALUE,
      vdcs: { eachKey: KEEP, eachValue: EXPRESSION },
      ignoredReason: SENTENCE,
    },
  }),
  ha: read("HaService", "GetHa", {
    ...sentences("verdict", "unproven", "budgetReason"),
    witnesses: KEEP,
    pause: HA_PAUSE,
    unsurvivable: { ...keep("failedNodes", "zone", "kind", "vms", "resource"), text: SENTENCE },
    unrecoverable: HA_VM,
    killedOnQuorumLoss: HA_VM,
    withoutExpiry: { node: KEEP, ...sentences("reason", "hint") },
    waits: { ...REF, text: SENTENCE },
    failovers: FAILOVER,
    lockedPools: keep("pool"),
    nodeLinks: { node: KEEP, ...LINK_STATUS },
    protection: { status: KEEP, summary: SENTENCE, unprotected: HA_VM },
  }),
  failovers: read("ClusterService", "ListFailovers", { failovers: FAILOVER }),
  storage: read("ClusterStorageService", "GetStorage", {
    storage: {
      ...keep("health", "pool", "fsid", "network", "versions"),
      ...sentences("summary", "keyNotes", "worstFailure"),
      findings: FINDING,
      monitors: keep("node", "address", "state"),
      disks: { ...keep("id", "node", "device", "osd", "state"), ...sentences("problem", "smart") },
      tasks: TASK,
    },
  }),
  pools: read("ResourceService", "ListPools", {
    pools: {
      ...POOL,
      ...keep("driver", "secretNames", "nfs", "allowedNodes"),
      nodes: { ...keep("node", "fileSystem"), problem: SENTENCE },
      findings: { ...keep("severity", "nodes"), ...sentences("message", "hint") },
    },
  }),
  networks: read("ResourceService", "ListNetworks", {
    networks: {
      ...NETWORK,
      ...keep("subnet", "first", "last", "bridge", "hostBridge", "domain", "fixed", "gateway6"),
      nodes: { ...keep("node", "mode", "address"), problem: SENTENCE },
    },
  }),
  vms: read("VmService", "ListVms", {
    vms: {
      ...keep(
        "id",
        "name",
        "formerNames",
        "state",
        "nodeId",
        "node",
        "desired",
        "homeNode",
        "holdReason",
        "requestedNode",
        "bookedNode",
        "hostDeviceAddresses",
        "policies",
        "tasks",
      ),
      ...keep("restartPendingFields", "hotplugDevices", "machineType", "runningCpuModel", "quiescedBy", "systemUuid"),
      ...sentences("reason", "warnings", "unpinnedReason", "waitingFor"),
      definition: VM_DEFINITION,
      nextDefinition: VM_DEFINITION,
      pendingReasons: { code: KEEP, detail: SENTENCE },
      history: { ...keep("state", "node"), reason: SENTENCE },
      addresses: keep("ip", "mac", "source"),
      ha: { code: KEEP, reason: SENTENCE },
      backupDisks: keep("target", "backup", "disk", "state"),
      replica: { ...keep("node", "state"), problem: SENTENCE },
      instance: keep("cloud", "id", "type", "driver"),
    },
  }),
  tasks: read("TaskService", "ListTasks", { tasks: TASK }),
};
