/** The schema and validation of plan files, which hold a cluster and a request for offline planning (docs/reference/planfile.md). */
import { throwIfInvalid, type Violation } from "../../base/errors.ts";
import { checkRank, checkRequirements, formatExpressionError } from "../../model/expression/check.ts";

type Fields = Readonly<Record<string, Rule>>;
type Rule = { readonly needed?: true } & (
  | { readonly is: "name" | "text" | "boolean" | "names" | "labels" | "cpus" | "requirements" | "rank" }
  | { readonly is: "number" | "whole"; readonly min: number }
  | { readonly is: "choice"; readonly of: readonly string[] }
);

/** What a field with this rule holds once it is checked. */
type Value<R extends Rule> = R extends { is: "choice"; of: readonly (infer Choice)[] }
  ? Choice
  : {
      name: string;
      text: string;
      requirements: string;
      rank: string;
      boolean: boolean;
      names: string[];
      labels: Record<string, string>;
      cpus: number[];
      number: number;
      whole: number;
      choice: string;
    }[R["is"]];

type RequiredKeys<F extends Fields> = { [K in keyof F]: F[K] extends { needed: true } ? K : never }[keyof F];
type Row<F extends Fields> = { -readonly [K in keyof Pick<F, RequiredKeys<F>>]: Value<F[K]> } & {
  -readonly [K in keyof Omit<F, RequiredKeys<F>>]?: Value<F[K]>;
};

const SCORING = { is: "choice", of: ["balance", "even", "consolidate", "rank"] } as const;

const NODE = {
  name: { is: "name", needed: true },
  cpus: { is: "whole", min: 1, needed: true },
  memoryMib: { is: "whole", min: 1, needed: true },
  /** Memory reserved for the host; defaults to the settings' `reserveMib`. */
  reserveMib: { is: "whole", min: 0 },
  zone: { is: "name" },
  partition: { is: "name" },
  labels: { is: "labels" },
  arch: { is: "name" },
  state: { is: "choice", of: ["ready", "not-ready", "disabled", "draining", "maintenance", "unreachable", "fenced"] },
  driver: { is: "text" },
  hypervisor: { is: "text" },
  /** As its compute plugin declares them; absent: it has none. */
  family: { is: "name" },
  features: { is: "names" },
  /** Hardware virtualization (KVM); true by default. Live migration requires both nodes to match. */
  accelerated: { is: "boolean" },
  cpuModel: { is: "text" },
  cpuVendor: { is: "text" },
  /** The CPU models and features that guests can be given; absent: anything. */
  cpuModels: { is: "names" },
  cpuFeatures: { is: "names" },
  /** What VMs can have here besides a BIOS; absent: nothing. */
  firmwares: { is: "names" },
  /** VMs can have a TPM here; absent: false. */
  tpm: { is: "boolean" },
  /** Memory that is reserved as huge pages; absent: none. */
  addressBits: { is: "whole", min: 0 },
  hugePagesMib: { is: "whole", min: 0 },
  /** The name of each host device that it has. */
  hostDevices: { is: "names" },
  /** The number of NUMA nodes that the CPUs are shared out to; absent: nothing can be pinned here. */
  numa: { is: "whole", min: 1 },
  threadsPerCore: { is: "whole", min: 1 },
  /** What probes print, for requirements and rank. */
  values: { is: "labels" },
  /** Whether the node has a guardian; true by default. Only what-if reads it. */
  guardian: { is: "boolean" },
  /** Whether the node is a voter. Only what-if reads it, and assumes quorum if no node is one. */
  voter: { is: "boolean" },
  bridges: { is: "names" },
  /** Names of the shared pools that the node reaches; absent: all that are named anywhere. */
  pools: { is: "names" },
} as const satisfies Fields;

const VM = {
  name: { is: "name", needed: true },
  cpus: { is: "whole", min: 1, needed: true },
  memoryMib: { is: "whole", min: 1, needed: true },
  /** What QEMU needs in addition. */
  overheadMib: { is: "whole", min: 0 },
  /** Its current node, if any. */
  node: { is: "name" },
  /** With a node: `running` (absent) reserves there; `stopped`, `pending`, `recovering` have their home there and reserve nothing. */
  state: { is: "choice", of: ["running", "stopped", "pending", "recovering"] },
  /** True: the scheduler leaves it alone. */
  hold: { is: "boolean" },
  /** HA-protected; true by default. */
  ha: { is: "boolean" },
  vdc: { is: "name" },
  /** Requests dedicated CPUs, from any NUMA nodes or all from one. */
  pinning: { is: "choice", of: ["any", "one"] },
  /** Its dedicated CPUs on its current node. */
  pinned: { is: "cpus" },
  cpuModel: { is: "text" },
  cpuFeatures: { is: "names" },
  /** What it has been started with. Absent: anything that its node has. */
  runningCpuModel: { is: "text" },
  runningCpuFeatures: { is: "names" },
  hypervisor: { is: "name" },
  firmware: { is: "choice", of: ["uefi", "uefi-secure"] },
  tpm: { is: "boolean" },
  hugePages: { is: "boolean" },
  hostDevices: { is: "names" },
  /** The CPUs that it counts as, if fewer than `cpus`. */
  cpuShare: { is: "number", min: 0 },
  /** Restricts the VM to this node. */
  requestedNode: { is: "name" },
  priority: { is: "whole", min: -1_000_000 },
  partition: { is: "name" },
  labels: { is: "labels" },
  arch: { is: "name" },
  bridges: { is: "names" },
  pools: { is: "names" },
  /** Node-local pools, which tie the VM to its node. */
  localPools: { is: "names" },
  requirements: { is: "requirements" },
  rank: { is: "rank" },
} as const satisfies Fields;

const POLICY = {
  name: { is: "name", needed: true },
  vms: { is: "names" },
  /** VMs with all these labels are members, too. */
  vmLabels: { is: "labels" },
  /** Only those in these vdcs. Absent: in all. */
  vdcs: { is: "names" },
  rule: { is: "choice", of: ["must", "must-not", "prefer", "prefer-not"], needed: true },
  /** One of these three says where: nodes (by name, by labels, or both), zones, place. */
  nodes: { is: "names" },
  nodeLabels: { is: "labels" },
  zones: { is: "names" },
  place: { is: "choice", of: ["same-node", "different-nodes"] },
  /** Orders preferences, highest first. */
  weight: { is: "number", min: 0 },
  enabled: { is: "boolean" },
} as const satisfies Fields;

const ZONE = {
  name: { is: "name", needed: true },
  role: { is: "choice", of: ["primary", "secondary"], needed: true },
} as const satisfies Fields;

const SETTINGS = {
  memoryRatio: { is: "number", min: 0 },
  /** 0: no limit. */
  cpuRatio: { is: "number", min: 0 },
  reserveMib: { is: "whole", min: 0 },
  scoring: SCORING,
  /** What scoring `rank` compares. */
  rank: { is: "rank" },
} as const satisfies Fields;

const REQUEST = {
  mode: { is: "choice", of: ["one-by-one", "batch"] },
  /** Absent: as the cluster's settings say, else balance. */
  scoring: SCORING,
  kind: { is: "choice", of: ["start", "recover", "migrate"] },
  seed: { is: "text" },
} as const satisfies Fields;

/** A key has the same type wherever it appears. */
export const FIELD_RULES: Fields = { ...NODE, ...VM, ...POLICY, ...ZONE, ...SETTINGS };

export type PlanNode = Row<typeof NODE>;
export type PlanVm = Row<typeof VM>;
export type PlanPolicy = Row<typeof POLICY> & { vms: string[] };

export interface PlanCluster {
  nodes: PlanNode[];
  vms: PlanVm[];
  policies: PlanPolicy[];
  zones: Row<typeof ZONE>[];
  settings: Row<typeof SETTINGS> & { memoryRatio: number; cpuRatio: number; reserveMib: number };
}

export interface PlanFileRequest extends Required<Omit<Row<typeof REQUEST>, "scoring">> {
  /** Names of the cluster's VMs, or new ones. */
  vms: (string | PlanVm)[];
  /** null: as the cluster's settings say, else balance. */
  scoring: (typeof SCORING)["of"][number] | null;
}

/** Validates a parsed cluster file; throws `invalid` with all violations. */
export function parsePlanCluster(value: unknown): PlanCluster {
  const violations: Violation[] = [];
  const top = parseRecord(value, "", violations, ["nodes", "vms", "policies", "zones", "settings", "recording"]);
  const cluster: PlanCluster = {
    nodes: parseRows(top["nodes"], "nodes", NODE, violations),
    vms: parseRows(top["vms"], "vms", VM, violations),
    policies: parseRows(top["policies"], "policies", POLICY, violations).map((policy) => ({
      ...policy,
      vms: policy.vms ?? [],
    })),
    zones: parseRows(top["zones"], "zones", ZONE, violations),
    settings: {
      memoryRatio: 1,
      cpuRatio: 0,
      reserveMib: 0,
      ...parseRow(top["settings"] ?? {}, "settings", SETTINGS, violations),
    },
  };
  validateUnique(cluster.nodes, "nodes", violations);
  validateUnique(cluster.vms, "vms", violations);
  validateUnique(cluster.policies, "policies", violations);
  const nodes = new Set(cluster.nodes.map((node) => node.name));
  for (const [k, vm] of cluster.vms.entries()) {
    validateReference(vm.node, nodes, "node", `vms[${k}].node`, violations);
    validateReference(vm.requestedNode, nodes, "node", `vms[${k}].requestedNode`, violations);
    if (vm.state !== undefined && vm.node === undefined) violations.push({ field: `vms[${k}].state`, message: "requires a node" });
  }
  for (const [k, policy] of cluster.policies.entries()) {
    for (const [j, node] of (policy.nodes ?? []).entries())
      validateReference(node, nodes, "node", `policies[${k}].nodes[${j}]`, violations);
    const targets = [policy.nodes ?? policy.nodeLabels, policy.zones, policy.place].filter((target) => target !== undefined).length;
    if (targets !== 1)
      violations.push({ field: `policies[${k}]`, message: "must have exactly one of nodes (or nodeLabels), zones or place" });
    if (policy.nodes === undefined && policy.nodeLabels === undefined && (policy.rule === "must-not" || policy.rule === "prefer-not")) {
      violations.push({
        field: `policies[${k}].rule`,
        message: "must-not and prefer-not only apply to nodes; use must or prefer with zones and place",
      });
    }
  }
  rejectInvalidFile(violations, "the cluster file");
  return cluster;
}

/** Validates a parsed request; throws `invalid` with all violations. */
export function parsePlanRequest(value: unknown): PlanFileRequest {
  const violations: Violation[] = [];
  const top = parseRecord(value, "", violations, ["vms", ...Object.keys(REQUEST)]);
  const list = top["vms"];
  const vms: (string | PlanVm)[] = [];
  if (!Array.isArray(list)) violations.push({ field: "vms", message: "must be a list of names or VMs" });
  else {
    for (const [k, entry] of (list as unknown[]).entries()) {
      vms.push(typeof entry === "string" ? entry : parseRow(entry, `vms[${k}]`, VM, violations));
    }
  }
  const known = Object.fromEntries(Object.keys(REQUEST).map((name) => [name, top[name] ?? null]));
  const options = parseRow(known, "", REQUEST, violations);
  rejectInvalidFile(violations, "the request file");
  return { mode: "one-by-one", scoring: null, kind: "start", seed: "0", ...options, vms };
}

function rejectInvalidFile(violations: Violation[], where: string): void {
  throwIfInvalid(violations, `see \`roost docs planfile\` for the format of ${where}`);
}

function parseRows<F extends Fields>(value: unknown, path: string, fields: F, violations: Violation[]): Row<F>[] {
  if (value === undefined || value === null) return [];
  if (!Array.isArray(value)) {
    violations.push({ field: path, message: "must be a list" });
    return [];
  }
  return (value as unknown[]).map((entry, k) => parseRow(entry, `${path}[${k}]`, fields, violations));
}

function parseRow<F extends Fields>(value: unknown, path: string, fields: F, violations: Violation[]): Row<F> {
  const found = { ...parseRecord(value, path, violations, Object.keys(fields)) };
  // Programs write null for fields that they leave out.
  for (const name of Object.keys(found)) if (found[name] === null) delete found[name];
  for (const [name, rule] of Object.entries(fields)) {
    const field = path === "" ? name : `${path}.${name}`;
    const problem = found[name] === undefined ? (rule.needed === true ? "required" : null) : validateValue(found[name], rule);
    if (problem !== null) violations.push({ field, message: problem });
  }
  return found as Row<F>;
}

function parseRecord(value: unknown, path: string, violations: Violation[], known: readonly string[]): Record<string, unknown> {
  if (typeof value !== "object" || value === null || Array.isArray(value)) {
    violations.push({ field: path, message: "must be an object" });
    return {};
  }
  for (const name of Object.keys(value)) {
    if (!known.includes(name))
      violations.push({ field: path === "" ? name : `${path}.${name}`, message: `unknown key; expected one of ${known.join(", ")}` });
  }
  return value as Record<string, unknown>;
}

/** An EiB in MiB. A larger number is a mistake, or an amount in bytes. */
const MAX_INTEGER = 2 ** 40;

function validateValue(value: unknown, rule: Rule): string | null {
  switch (rule.is) {
    case "name":
      return typeof value === "string" && /^[^\s,=#]+$/.test(value) ? null : "must be a name without spaces, commas, = or #";
    case "text":
      return typeof value === "string" ? null : "must be a string";
    case "requirements":
    case "rank": {
      if (typeof value !== "string") return "must be a string";
      const checked = rule.is === "rank" ? checkRank(value) : checkRequirements(value);
      return checked.ok ? null : formatExpressionError(value, checked.fault);
    }
    case "boolean":
      return typeof value === "boolean" ? null : "must be true or false";
    case "names":
      return Array.isArray(value) && value.every((entry) => typeof entry === "string") ? null : "must be a list of names";
    case "cpus":
      return Array.isArray(value) && value.every((entry) => Number.isSafeInteger(entry) && Number(entry) >= 0)
        ? null
        : "must be a list of CPU numbers";
    case "labels":
      return typeof value === "object" && value !== null && Object.values(value).every((entry) => typeof entry === "string")
        ? null
        : "must be an object with string values";
    case "number":
      return typeof value === "number" && Number.isFinite(value) && value >= rule.min ? null : `must be a number of at least ${rule.min}`;
    case "whole":
      return typeof value === "number" && Number.isInteger(value) && value >= rule.min && value <= MAX_INTEGER
        ? null
        : `must be a whole number ${typeof value === "number" && value > MAX_INTEGER ? `from ${rule.min} to ${MAX_INTEGER}` : `of at least ${rule.min}`}`;
    case "choice":
      return typeof value === "string" && rule.of.includes(value) ? null : `must be one of ${rule.of.join(", ")}`;
  }
}

function validateUnique(list: readonly { name: string }[], path: string, violations: Violation[]): void {
  const seen = new Set<string>();
  for (const [k, { name }] of list.entries()) {
    if (seen.has(name)) violations.push({ field: `${path}[${k}].name`, message: `${name} is listed twice` });
    seen.add(name);
  }
}

function validateReference(
  name: string | undefined,
  known: ReadonlySet<string>,
  what: string,
  field: string,
  violations: Violation[],
): void {
  if (name !== undefined && !known.has(name)) violations.push({ field, message: `${what} ${JSON.stringify(name)} not found` });
}
