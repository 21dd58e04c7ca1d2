/** Defines which directories of src may import from which, and which modules are pure. test/tidy.test.ts enforces both. */

/** Directories by layer, lowest first. A directory may import only from itself and from lower layers. */
export const LAYERS: readonly (readonly string[])[] = [
  ["gen"],
  ["base"],
  ["model"],
  ["raft", "state", "scheduler", "hypervisor", "fencing", "cloud", "storage", "network"],
  ["cluster"],
  ["controllers", "agent"],
  ["api"],
  ["web"],
  ["daemon", "cli", "ui", "offline", "compat"],
];

/**
 * Directories with their own rules. The CLI and web UI are clients, and know only the API. So is `compat`, which also reuses the CLI's
 * client and libvirt's formats. Generated types stop at the converters, so that the business logic uses the model's own types.
 */
export const NARROWER: Readonly<Record<string, readonly string[]>> = {
  cli: ["gen", "base", "model"],
  ui: ["gen", "base", "model"],
  compat: ["gen", "base", "model", "hypervisor", "cli"],
  state: ["base", "model"],
  scheduler: ["base", "model"],
};

/** Pure modules, as directories (with a trailing slash) or files under src. */
export const PURE: readonly string[] = [
  "model/",
  "raft/core/",
  "state/",
  "scheduler/",
  "controllers/ha/failure-detector.ts",
  "controllers/ha/failover-budget.ts",
  "controllers/ha/fence-plan.ts",
  "controllers/ha/run-audit.ts",
  "agent/runs/records.ts",
  "controllers/placement/pending-vms.ts",
  "controllers/placement/request.ts",
  "controllers/placement/replay.ts",
  "controllers/placement/change-effects.ts",
  "controllers/placement/explain.ts",
  "controllers/placement/export-planfile.ts",
  "controllers/placement/why-not.ts",
  "controllers/ha/verdict.ts",
  "controllers/placement/what-if.ts",
  "controllers/placement/what-if-script.ts",
  "agent/edge/plan.ts",
  "agent/vm/pass.ts",
  "agent/vm/reconcile.ts",
  "agent/network/reconcile.ts",
  "storage/iscsi/access.ts",
  "network/links.ts",
  "network/nftables.ts",
  "network/rules/",
  "controllers/task/orchestrate.ts",
];

/**
 * No files of src/model import each other in a cycle, not even for a type. The exceptions are the types that are derived from a table of all
 * features, and which those features need in turn: `View`, the codes of messages, and the names of tasks and jobs.
 */
export const DERIVED_TYPE_IMPORTS: readonly { from: string; to: string }[] = [
  { from: "src/model/", to: "src/model/view.ts" },
  { from: "src/model/messages/message.ts", to: "src/model/messages/format.ts" },
  { from: "src/model/task/task.ts", to: "src/model/task/" },
];

/** Globals that expose time, randomness, side effects or Node's types. Pure modules may not use them. */
export const IMPURE_GLOBALS: readonly string[] = [
  "Date",
  "setTimeout",
  "setInterval",
  "setImmediate",
  "queueMicrotask",
  "performance",
  "crypto",
  "process",
  "Buffer",
  "console",
  "fetch",
];

/** Returns the other directories that `folder` may import from, or undefined if it has no layer. */
export function visibleFrom(folder: string): readonly string[] | undefined {
  const layer = LAYERS.findIndex((folders) => folders.includes(folder));
  if (layer < 0) return undefined;
  // The daemon loads the XML-RPC translator on demand, and hands it to the web listener.
  return NARROWER[folder] ?? [...LAYERS.slice(0, layer).flat(), ...(folder === "daemon" ? ["compat"] : [])];
}

/** True if `path` (under src, `raft/core/step.ts`) belongs to a pure module. */
export function isPure(path: string): boolean {
  return PURE.some((module) => (module.endsWith("/") ? path.startsWith(module) : path === module));
}
