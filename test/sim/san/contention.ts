/** Many healthy nodes want the real `SanLock` at once, in virtual time. The latencies are assumed, and vary by half in both directions. */
import { seededRandom } from "../../../src/base/random.ts";
import { SanLock, toKey } from "../../../src/storage/lvm/lock.ts";
import { EventQueue } from "../event-queue.ts";

const BLOCK_IO_MS = 1.5;
/** A read of all flags takes this much longer for each of them. */
const FLAG_TRANSFER_MS = 0.05;
/** These run a program. */
const RESERVATION_MS = 15;
const DRAIN_MS = 10;
/** The transactions of one VM's start. The long one activates its disk. */
const START_MS = [30, 30, 400, 30];
const LIMIT_MS = 900_000;

export interface Load {
  nodes: number;
  startsPerNode: number;
  /** Further nodes, which have crashed while they were waiting at the head of the queue. */
  crashedNodes?: number;
}

export interface Throughput {
  /** How long the work under the lock takes by itself. */
  workMs: number;
  elapsedMs: number;
  longestWaitMs: number;
  /** The most times that others got the lock while one node was waiting for it. */
  mostOvertakes: number;
  timeouts: number;
  evictions: number;
}

export async function simulateContention({ nodes, startsPerNode, crashedNodes = 0 }: Load): Promise<Throughput> {
  const random = seededRandom(1);
  const queue = new EventQueue();
  const sleep = (ms: number) => new Promise<void>((resolve) => queue.after(ms, resolve));
  const send = <T>(ms: number, execute: () => T): Promise<T> => sleep(ms * (0.5 + random.unit())).then(execute);
  const keys = Array.from({ length: nodes + crashedNodes }, (_, i) => toKey(`n${i}`, i));
  const flags = new Map(keys.slice(nodes).map((key) => [key, "waiting 1 0"]));
  const result: Throughput = { workMs: 0, elapsedMs: 0, longestWaitMs: 0, mostOvertakes: 0, timeouts: 0, evictions: 0 };
  let grants = 0;
  let finished = 0;

  async function runNode(key: string): Promise<void> {
    const lock = new SanLock({
      key,
      reservations: {
        listKeys: () => send(RESERVATION_MS, () => keys),
        register: async () => {},
        reserve: async () => {},
        preempt: async () => void result.evictions++,
      },
      readFlags: (others) => send(BLOCK_IO_MS + FLAG_TRANSFER_MS * others.length, () => others.map((other) => flags.get(other) ?? "")),
      writeFlag: (value) => send(BLOCK_IO_MS, () => void flags.set(key, value)),
      drain: () => sleep(DRAIN_MS),
      members: { listFailed: () => [] },
      clock: { monotonicMs: () => queue.now, after: (ms, run) => (queue.after(ms, run), () => {}) },
      random: () => random.unit(),
    });
    for (const holdMs of Array.from({ length: startsPerNode }, () => START_MS).flat()) {
      const asked = { atMs: queue.now, grants };
      const work = async (): Promise<void> => {
        result.longestWaitMs = Math.max(result.longestWaitMs, queue.now - asked.atMs);
        result.mostOvertakes = Math.max(result.mostOvertakes, grants++ - asked.grants);
        result.workMs += holdMs;
        await sleep(holdMs);
      };
      await lock.lock(work).catch(() => result.timeouts++);
    }
    finished++;
  }

  await Promise.race([Promise.all(keys.slice(0, nodes).map(runNode)), queue.drainUntil(LIMIT_MS, () => finished === nodes)]);
  return { ...result, elapsedMs: queue.now };
}
