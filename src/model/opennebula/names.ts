/** Maps OpenNebula's names, numeric IDs, paths and states to roost's. Pure. */
import { toVmName } from "../import/plan.ts";
import { DEFAULT_POOL } from "../pool/pool.ts";

/** What a template can refer to. */
export interface Catalog {
  pools: readonly { name: string; path: string }[];
  networks: readonly (Named & { hostBridge?: string })[];
  images: readonly Named[];
  hosts: readonly { name: string; peerId: number }[];
}

export interface Named {
  id?: string;
  name: string;
}

/** "Lab LAN" becomes lab-lan. A name with no usable characters is left for validation to reject. */
export function toRoostName(name: string): string {
  return toVmName(name) || name;
}

/**
 * Networks, images and templates have no numbers. A hash (FNV-1a, 31 bits) is the same on every node and needs no state.
 * Pass an image without its ID, because templates store the number of its name.
 */
export function toNumericId({ name, id = name }: Named): number {
  let hash = 0x81_1c_9d_c5;
  for (let i = 0; i < id.length; i++) hash = Math.imul(hash ^ id.charCodeAt(i), 0x01_00_01_93);
  return hash >>> 1;
}

/** Finds nothing if two hashes collide, so that a command never acts on the wrong object. */
export function findByNumericId<T extends Named>(rows: readonly T[], id: number): T | undefined {
  const found = rows.filter((row) => toNumericId(row) === id);
  return found.length === 1 ? found[0] : undefined;
}

/** Converts an absolute path to `POOL/FILE`. It never names a file outside the pools. */
export function resolvePath(path: string, pools: Catalog["pools"]): string {
  if (!path.startsWith("/")) return path;
  const roots = [
    ...pools.filter((pool) => pool.path !== "").toSorted((a, b) => b.path.length - a.path.length),
    ...pools.map(({ name }) => ({ name, path: `/${name}` })),
  ].map(({ name, path: root }) => ({ name, prefix: root.replace(/\/?$/, "/") }));
  const fallback = (pools.length === 1 && pools[0]?.name) || DEFAULT_POOL;
  const { name, prefix } = roots.find((root) => path.startsWith(root.prefix)) ?? { name: fallback, prefix: "/" };
  return `${name}/${path.slice(prefix.length)}`;
}

/** STATE, LCM_STATE, and the abbreviation that `onevm list` prints. */
type VmState = readonly [state: number, lcmState: number, short: string];

const VM_STATES: Readonly<Record<string, VmState>> = {
  pending: [1, 0, "pend"],
  recovering: [1, 0, "pend"],
  prolog: [3, 1, "prol"],
  boot: [3, 2, "boot"],
  running: [3, 3, "runn"],
  migrating: [3, 4, "migr"],
  epilog: [3, 11, "epil"],
  shutdown: [3, 18, "shut"],
  failed: [3, 36, "fail"],
  paused: [5, 0, "susp"],
  suspended: [5, 0, "susp"],
  deleted: [6, 0, "done"],
  stopped: [8, 0, "poff"],
};

export function toVmState({ state, hold }: { state: string; hold: boolean }): VmState {
  return hold && state === "pending" ? [2, 0, "hold"] : (VM_STATES[state] ?? [3, 16, "unkn"]);
}

export function toHostState({ state }: { state: string }): readonly [state: number, short: string] {
  if (state === "ready") return [2, "on"];
  if (state === "joining") return [0, "init"];
  return ["disabled", "draining", "maintenance"].includes(state) ? [4, "dsbl"] : [3, "err"];
}
