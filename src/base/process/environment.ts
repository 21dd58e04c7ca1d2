/** Settings of malloc and Node that only work in the environment with which a process is started. */

/**
 * Keeps glibc's malloc small. After 60,000 writes an idle agent has 168 MB with these settings, and 218 MB without. With fewer heaps, less
 * unused memory stays behind in them. With fixed limits, big blocks come from the kernel and go back to it. Otherwise glibc raises both
 * limits when the first big block is freed. Then big and small blocks share heaps, which grow and take long to search.
 */
const MALLOC_ENV = { MALLOC_ARENA_MAX: "2", MALLOC_TRIM_THRESHOLD_: "131072", MALLOC_MMAP_THRESHOLD_: "131072" };

/** Stops Node from loading extra CA certificates into memory at startup; roost trusts only the cluster CA. */
export const NO_EXTRA_CAS = { NODE_EXTRA_CA_CERTS: "" };

/** The environment for a process that runs for months. What `parent` sets overrides the settings of malloc. */
export function daemonEnvironment<V extends string | undefined>(parent: Readonly<Record<string, V>>): Record<string, V | string> {
  return { ...MALLOC_ENV, ...parent, ...NO_EXTRA_CAS };
}
