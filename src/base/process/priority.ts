/** Priorities for hosts that are short of CPU or memory. */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { constants, getPriority, setPriority } from "node:os";
import { ANY_ERRNO, ignoring } from "../failures.ts";

/** Outranks this process's main thread, guests and other programs. */
const HIGH_PRIORITY = -10;
/**
 * Nice offset of V8's helper threads. When they compete with the calling thread for a core, they get a third of its share. With less,
 * compilation would lag too far behind.
 */
const HELPER_NICE = 5;

const TASKS_DIR = "/proc/self/task";
/** Node's name for the threads that collect garbage and compile for all others. */
const HELPER_THREAD_NAME = "node-V8Worker";

/**
 * Gives the calling thread priority over all others.
 * @throws Error without CAP_SYS_NICE
 */
export function raiseThreadPriority(): void {
  // On Linux, 0 means the calling thread only.
  setPriority(0, HIGH_PRIORITY);
}

/** Gives a program that priority from its first instruction, so that a busy host does not delay its start. */
export function withHighPriority(command: readonly [string, ...string[]]): readonly [string, ...string[]] {
  return process.getuid?.() === 0 ? ["nice", `--adjustment=${HIGH_PRIORITY}`, ...command] : command;
}

/** Deprioritizes V8's helper threads. Their work can wait, while the thread that they displace may be serving a request. */
export function lowerHelperPriority(): void {
  const nice = Math.min(getPriority(0) + HELPER_NICE, constants.priority.PRIORITY_LOW);
  for (const id of readdirSync(TASKS_DIR)) if (threadName(id) === HELPER_THREAD_NAME) setPriority(Number(id), nice);
}

const OOM_SCORE_PATH = "/proc/self/oom_score_adj";

/** The OOM killer picks processes with a negative score last, and never one with -1000. Does nothing without CAP_SYS_RESOURCE. */
export function setOomScore(score: number, path = OOM_SCORE_PATH): void {
  ignoring(ANY_ERRNO, () => writeFileSync(path, String(score)));
}

/** A child inherits the OOM score when it is forked. One that runs out of control, such as qemu-img, must be killed before any guest is. */
export function withoutOomProtection<T>(spawn: () => T, path = OOM_SCORE_PATH): T {
  const score = Number(ignoring(ANY_ERRNO, () => readFileSync(path, "latin1")) ?? 0);
  if (score < 0) setOomScore(0, path);
  try {
    return spawn();
  } finally {
    if (score < 0) setOomScore(score, path);
  }
}

/** Undefined if the thread has exited. */
function threadName(id: string): string | undefined {
  return ignoring(["ENOENT", "ESRCH"], () => readFileSync(`${TASKS_DIR}/${id}/comm`, "utf8").trim());
}
