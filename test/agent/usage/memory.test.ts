/** What counts as memory in use. */
import t from "tap";
import { readHostMemory } from "../../../src/agent/usage/memory.ts";

const GIB = 2 ** 30;
const toMeminfo = (gib: Record<string, number>): string =>
  Object.entries(gib)
    .map(([name, size]) => `${name}:   ${size * 2 ** 20} kB\n`)
    .join("");

t.test("neither huge pages nor ZFS's cache count", async (t) => {
  const arcstats = `name type data\nc_min   4    ${2 * GIB}\nsize    4    ${30 * GIB}\nl2_size 4    ${99 * GIB}\n`;
  const meminfo = toMeminfo({ MemTotal: 128, MemAvailable: 4, Hugetlb: 64 });
  const root = t.testdir({ proc: { meminfo, spl: { kstat: { zfs: { arcstats } } } } });
  // 128 − 64 GiB are ordinary memory. 4 are free, and the cache gives up 30 − 2.
  t.same(await readHostMemory(root), { totalBytes: 64 * GIB, availableBytes: 32 * GIB });
});

t.test("a host may have neither", async (t) => {
  const root = t.testdir({ proc: { meminfo: toMeminfo({ MemTotal: 8, MemAvailable: 3 }) } });
  t.same(await readHostMemory(root), { totalBytes: 8 * GIB, availableBytes: 3 * GIB });
  t.equal(await readHostMemory(`${root}/nothing`), null);
});
