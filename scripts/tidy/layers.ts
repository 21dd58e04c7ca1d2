/** The two rules of the source tree as data: which folder of src sees which, and which modules are pure. The tidy test reads it. */

/** Folders by layer, the lowest first. A folder imports from itself and from lower layers, never sideways, never up. */
export const LAYERS: readonly (readonly string[])[] = [
  ["gen"],
  ["base"],
  ["model"],
  ["raft", "state", "scheduler", "hypervisor", "fencing", "storage", "network"],
  ["cluster"],
  ["tasks"],
  ["ha", "agent", "placing", "alerts"],
  ["api"],
  ["web"],
  ["daemon", "cli", "ui", "offline"],
];

/**
 * Folders that see less than their layer would let them: the command line and the web page are clients and know the API only, and generated types stop
 * at the converters, so the modules that hold the rules speak the model's own types.
 */
export const NARROWER: Readonly<Record<string, readonly string[]>> = {
  cli: ["gen", "base", "model"],
  ui: ["gen", "base", "model"],
  state: ["base", "model"],
  scheduler: ["base", "model"],
};

/** Pure modules, as folders (with a slash) or files under src: data in, data out. */
export const PURE: readonly string[] = [
  "model/",
  "raft/core/",
  "state/",
  "scheduler/",
  "ha/failure-detector.ts",
  "ha/failover-budget.ts",
  "ha/fence-plan.ts",
  "ha/run-audit.ts",
  "agent/runs/records.ts",
  "placing/pending-vms.ts",
  "placing/request.ts",
  "placing/replay.ts",
  "placing/change-effects.ts",
  "placing/explain.ts",
  "placing/export.ts",
  "placing/why-not.ts",
  "placing/ha-verdict.ts",
  "placing/what-if.ts",
  "placing/what-if-script.ts",
  "agent/vms/reconcile.ts",
  "agent/networks/reconcile.ts",
  "network/links.ts",
  "network/nftables.ts",
  "tasks/orchestrate.ts",
];

/** Globals that carry time, chance, effects or Node's own types, none of which a pure module may touch. */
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

/** Folders of src that `folder` may import from, itself left out; undefined for a folder that is in no layer. */
export function visibleFrom(folder: string): readonly string[] | undefined {
  const layer = LAYERS.findIndex((folders) => folders.includes(folder));
  if (layer < 0) return undefined;
  return NARROWER[folder] ?? LAYERS.slice(0, layer).flat();
}

/** True if `path` (under src, `raft/core/step.ts`) belongs to a pure module. */
export function isPure(path: string): boolean {
  return PURE.some((module) => (module.endsWith("/") ? path.startsWith(module) : path === module));
}
