/** malloc and Node settings that only take effect in a process's initial environment. */

/**
 * Limits glibc's memory overhead: after 60,000 writes an idle agent uses 168 MB instead of 218 MB. Fewer arenas retain less unused memory. Fixed
 * thresholds make large blocks come from mmap and return to the kernel. By default glibc raises both thresholds when the first large block is
 * freed, after which large and small blocks share heaps that fragment and are slow to search.
 */
const MALLOC_ENV = { MALLOC_ARENA_MAX: "2", MALLOC_TRIM_THRESHOLD_: "131072", MALLOC_MMAP_THRESHOLD_: "131072" };

/** Stops Node from loading extra CA certificates into memory at startup. Private CAs belong in the trust store of the host (base/http.ts). */
export const NO_EXTRA_CAS = { NODE_EXTRA_CA_CERTS: "" };

/** What to add to the environment of a long-running process. Values in `inherited` override the malloc settings. */
export function daemonEnvironment(inherited: NodeJS.ProcessEnv = {}): Record<string, string> {
  const malloc = Object.entries(MALLOC_ENV).map(([name, value]) => [name, inherited[name] ?? value] as const);
  return { ...Object.fromEntries(malloc), ...NO_EXTRA_CAS };
}
