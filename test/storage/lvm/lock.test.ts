import t from "tap";
import { SanLock, toKey } from "../../../src/storage/lvm/lock.ts";

/** Node b has crashed with its flag raised, and its agent lowers it at `backAtMs`. Returns when node a evicted it, or null. */
async function findEvictionMs(hasGuests: boolean, backAtMs: number): Promise<number | null> {
  let nowMs = 0;
  let evictedAtMs: number | null = null;
  const keys = new Set([toKey("a", 1), toKey("b", 2)]);
  const lock = new SanLock({
    key: toKey("a", 1),
    reservations: {
      listKeys: async () => [...keys],
      register: async () => {},
      reserve: async () => {},
      preempt: async (key) => void (keys.delete(key), (evictedAtMs = nowMs)),
    },
    readFlags: async (others) => others.map(() => (nowMs < backAtMs ? "raised 1 0.5" : "")),
    writeFlag: async () => {},
    drain: async () => {},
    members: { listFailed: () => ["b"], hasGuestsToSpare: () => hasGuests },
    clock: { monotonicMs: () => nowMs, after: (ms, run) => ((nowMs += ms), queueMicrotask(run), () => {}) },
    random: () => 0.5,
  });
  await lock.lock(async () => {});
  return evictedAtMs;
}

t.test("a node whose agent crashes under the lock is not evicted while its guests are running, unless it stays away", async (t) => {
  t.equal(await findEvictionMs(true, 30_000), null);
  t.equal(Math.round((await findEvictionMs(true, Infinity))! / 5_000), 12, "after a minute");
  t.equal(Math.round((await findEvictionMs(false, 30_000))! / 5_000), 1, "after five seconds");
});
