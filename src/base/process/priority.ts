/** Decides which threads run first when the host has too few cores for all. */
import { readdirSync, readFileSync } from "node:fs";
import { constants, getPriority, setPriority } from "node:os";

/** Runs before this process's main thread, before guests and other programs. */
const HIGH_PRIORITY = -10;
/**
 * How much V8's helpers give way to the calling thread (nice value). They get a third of its time if both want the same core. With less, the
 * program would wait too long for compiled code.
 */
const HELPER_NICE = 5;

const TASKS_DIR = "/proc/self/task";
/** Node's name for the threads that collect garbage and compile for all others. */
const HELPER_THREAD_NAME = "V8Worker";

/**
 * Gives the calling thread priority over all others.
 * @throws Error without the right to it (CAP_SYS_NICE)
 */
export function raiseThreadPriority(): void {
  // On Linux, 0 means the calling thread only.
  setPriority(0, HIGH_PRIORITY);
}

/** Lets V8's helper threads run last. Their work can wait, while the thread whose core they take may have a request to answer. */
export function lowerHelperPriority(): void {
  const nice = Math.min(getPriority(0) + HELPER_NICE, constants.priority.PRIORITY_LOW);
  for (const id of readdirSync(TASKS_DIR)) if (threadName(id) === HELPER_THREAD_NAME) setPriority(Number(id), nice);
}

function threadName(id: string): string | null {
  try {
    return readFileSync(`${TASKS_DIR}/${id}/comm`, "utf8").trim();
  } catch {
    return null; // the thread has ended meanwhile
  }
}
