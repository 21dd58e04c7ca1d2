/** Lets the fault `fail-call` hit the calls that an agent makes to a pool. A pool's calls to itself do not fail. */
import type { StoragePool } from "../../../src/storage/pool.ts";
import { callUnreliably } from "../platform/call-faults.ts";

/** The parts of a pool that have calls of their own. */
const PARTS: ReadonlySet<string> = new Set<keyof StoragePool>([
  "marks",
  "downloads",
  "uploads",
  "files",
  "overlays",
  "increments",
  "adoption",
  "checkpoints",
]);
/** `status` reports a problem instead of throwing, and the others do not reach the storage. */
const INFALLIBLE = new Set([
  "pool.status",
  "pool.computeAllocation",
  "pool.openPrivate",
  "pool.files.openMarks",
  "pool.files.reserveScratch",
]);

export function makeUnreliable<T extends object>(part: T, path = "pool"): T {
  return new Proxy(part, {
    get(_, key) {
      const value: unknown = Reflect.get(part, key);
      if (typeof key !== "string" || value === undefined) return value;
      const name = `${path}.${key}`;
      if (PARTS.has(key)) return makeUnreliable(value as object, name);
      if (typeof value !== "function") return value;
      return INFALLIBLE.has(name) ? value.bind(part) : (...args: unknown[]) => callUnreliably(name, () => value.apply(part, args));
    },
  });
}
