/**
 * Nodes change one volume group's metadata under the real `SanLock`. Hosts pause between any two steps, lose the LUN with commands queued, and
 * restart their agents with commands still running. The failure detector is wrong at random, and with odd seeds so is the queue.
 *
 * A change reads the metadata's version and writes the next one, as LVM does. So two changes have overlapped if a write is not based on the
 * version that it replaces.
 */
import { settled } from "../../../src/base/failures.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { type LockEffects, parseFlagNumber, SanLock, toKey } from "../../../src/storage/lvm/lock.ts";
import { countAhead } from "../../../src/storage/lvm/lock-queue.ts";
import { EventQueue } from "../event-queue.ts";
import { evictedError } from "../../../src/storage/errors.ts";

const FAULTY_MS = 300_000;
const CALM_MS = 300_000;
const COMMAND_TIMEOUT_MS = 10_000;

export const MUTATIONS = {
  "ignore the flags": (effects) => ({ ...effects, readFlags: async (keys) => keys.map(() => "") }),
  "do not wait for old commands": (effects) => ({ ...effects, drain: async () => {} }),
  "do not reserve the LUN": (effects) => ({ ...effects, reservations: { ...effects.reservations, reserve: async () => {} } }),
  "take the lock after a timeout, without a fence": (effects) => {
    const expired = new Set<string>();
    const listKeys = async () => (await effects.reservations.listKeys()).filter((key) => !expired.has(key));
    const preempt = async (key: string) => void expired.add(key);
    return { ...effects, reservations: { ...effects.reservations, listKeys, preempt }, drain: () => (expired.clear(), effects.drain()) };
  },
} satisfies Record<string, (effects: LockEffects) => LockEffects>;

export interface Outcome {
  violation: string | null;
  changes: number;
  /** Writes of the metadata by a node that had lost the lock. */
  refusedWrites: number;
}

export async function simulate(seed: number, mutate = (effects: LockEffects) => effects): Promise<Outcome> {
  const random = seededRandom(seed);
  const queue = new EventQueue();
  const sleep = (ms: number) => new Promise<void>((resolve) => queue.after(ms, resolve));
  const happens = (chance: number): boolean => queue.now < FAULTY_MS && random.unit() < chance;
  const lun = { keys: new Set<string>(), isReserved: false, flags: new Map<number, string>(), version: 0 };
  const outcome: Outcome = { violation: null, changes: 0, refusedWrites: 0 };
  const nodeIds = ["a", "b", "c", "d"];
  /** Those that have not changed the metadata since the faults ended. */
  const waiting = new Set(nodeIds);

  async function runNode(nodeId: string, flag: number): Promise<void> {
    const key = toKey(nodeId, flag);
    const commands = new Set<Promise<unknown>>();
    /** The request and the response can each be held up, or lost. */
    const travel = async (): Promise<void> => {
      await sleep(happens(0.01) ? random.below(90_000) : random.below(100));
      if (happens(0.005)) throw new Error("no path");
    };
    const send = async <T>(execute: () => T): Promise<T> => {
      await travel();
      const result = execute();
      await travel();
      return result;
    };
    const requireRegistered = (): void => {
      if (!lun.keys.has(key)) throw evictedError();
    };
    const change = async (): Promise<void> => {
      const version = await send(() => lun.version);
      await send(() => {
        if (lun.isReserved && !lun.keys.has(key)) return void outcome.refusedWrites++;
        if (lun.version !== version)
          outcome.violation ??= `at ${queue.now} ms, ${nodeId} overwrote version ${lun.version} based on ${version}`;
        lun.version++;
        outcome.changes++;
        if (queue.now > FAULTY_MS) waiting.delete(nodeId);
      });
    };
    const effects = mutate({
      key,
      reservations: {
        listKeys: () => send(() => [...lun.keys]),
        register: () => send(() => void lun.keys.add(key)),
        reserve: () => send(() => void (requireRegistered(), (lun.isReserved = true))),
        preempt: (other) => send(() => void (requireRegistered(), lun.keys.delete(other))),
      },
      // A large read is not atomic.
      readFlags: (others) => Promise.all(others.map((other) => send(() => lun.flags.get(parseFlagNumber(other)) ?? ""))),
      writeFlag: (value) => send(() => void (lun.isReserved && requireRegistered(), lun.flags.set(flag, value))),
      drain: async () => void (await Promise.allSettled(commands)),
      members: { listFailed: () => nodeIds.filter(() => happens(0.05)) },
      clock: { monotonicMs: () => queue.now, after: (ms, run) => (queue.after(ms, run), () => {}) },
      random: () => random.unit(),
    });

    const advise: typeof countAhead = (own, rivals) => (seed % 2 === 1 && happens(0.5) ? 0 : countAhead(own, rivals));

    // The forgotten node is switched off in the end.
    for (let lock = new SanLock(effects, advise); nodeIds.includes(nodeId) || queue.now < FAULTY_MS; await sleep(random.below(5_000))) {
      const crash = Promise.withResolvers<"crashed">();
      const work = async (): Promise<void> => {
        const command = settled(change()).finally(() => commands.delete(command));
        commands.add(command);
        if (happens(0.05)) await new Promise(() => crash.resolve("crashed"));
        await Promise.race([command, sleep(COMMAND_TIMEOUT_MS)]);
      };
      if (random.below(2) === 0) await settled(lock.join(async () => {}));
      if ((await Promise.race([settled(lock.lock(work)), crash.promise])) === "crashed") lock = new SanLock(effects, advise);
    }
  }

  const nodes = [...nodeIds.map(runNode), ...(seed % 4 === 0 ? [runNode("forgotten", 0)] : [])];
  await Promise.race([Promise.all(nodes), queue.drainUntil(FAULTY_MS + CALM_MS, () => waiting.size === 0 || outcome.violation !== null)]);
  if (waiting.size > 0) outcome.violation ??= `${[...waiting].join(", ")} never got the lock after the faults had ended`;
  return outcome;
}
