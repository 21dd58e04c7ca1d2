/**
 * Finds this host's emulator processes in /proc, to kill domains without libvirt (kill.ts). Concurrent callers share one scan. Command lines
 * are cached, because a hung or dying process no longer exposes its own.
 */
import { readdirSync, readFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { damaged, isGone, unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";

/** Identifies a domain's emulator by its command line (src/hypervisor/libvirt/domain-mark.ts). */
export interface DomainMark {
  uuid: string;
  processMark: string;
}

export interface Process {
  pid: number;
  /** When it started, in clock ticks since boot (field 22 of /proc/PID/stat). Together with the pid it identifies the process. */
  startTicks: string;
}

export interface Emulator extends Process {
  argv: readonly string[];
}

/** A snapshot of the emulator processes. */
export interface ProcessScan {
  find(recipe: DomainMark): Emulator[];
  /** All emulators whose command line could be read. */
  emulators: readonly Emulator[];
  /** Emulators whose command line is not known: they hang, or are dying and were never seen before. They may belong to any domain. */
  unclear: readonly Process[];
}

interface Stat {
  comm: string;
  state: string;
  flags: number;
  threads: number;
  startTicks: string;
}

/** Reading a command line takes the process's memory lock, so it can block forever on a hung process. */
const ARGV_TIMEOUT_MS = 100;
const MAX_SCANS = 10;
const ARGV_CONCURRENCY = 32;
/** /proc/PID/stat needs no such lock and is read synchronously, a few at a time, so that timers and sockets are not delayed. */
const STAT_BATCH = 128;
/** Kernel, include/linux/sched.h. */
const PF_EXITING = 0x4;
const PF_KTHREAD = 0x20_0000;

export class ProcessTable {
  readonly #procPath: string;
  /** By pid. Each scan removes the processes that it has not seen. */
  #known = new Map<number, Emulator>();
  /** Reads of command lines that did not return in time. They are not repeated, because each takes a thread. */
  readonly #reading = new Map<string, Promise<string[] | null>>();
  #present: Promise<ProcessScan> | null = null;
  #next: Promise<ProcessScan> | null = null;

  constructor(procPath = "/proc") {
    this.#procPath = procPath;
  }

  /** Returns a scan that begins after this call. All callers before its beginning share it. Throws if it could not see everything. */
  scan(): Promise<ProcessScan> {
    if (this.#next !== null) return this.#next;
    this.#next = settled(this.#present).then(() => this.#begin());
    return this.#next;
  }

  /** Processes of the recipe that earlier scans found, and that still exist. So they can be signalled without a scan. */
  known(recipe: DomainMark): Emulator[] {
    return [...this.#known.values()].filter((emulator) => matchesRecipe(emulator.argv, recipe) && !this.hasExited(emulator));
  }

  /**
   * For a caller to whom "none" means that nothing can be lost. On an overloaded host, a first scan may not get a command line in time.
   * @throws RoostError `unavailable` while an emulator that could be the recipe's stays unclear
   */
  async findOrRuleOut(recipe: DomainMark): Promise<Emulator[]> {
    const known = this.known(recipe);
    if (known.length > 0) return known;
    for (let scans = 1; ; scans++) {
      const scan = await this.scan();
      const found = scan.find(recipe);
      const unclear = scan.unclear.find((process) => !this.isExiting(process));
      if (found.length > 0 || unclear === undefined) return found;
      if (scans === MAX_SCANS) throw unavailable("process-unclear", `cannot tell which VM the emulator process ${unclear.pid} runs`);
    }
  }

  isSame(process: Process): boolean {
    return this.#stat(process.pid)?.startTicks === process.startTicks;
  }

  /** The process has gone, or is a zombie whose last thread has ended. Its memory, files, locks and devices are free. */
  hasExited(process: Process): boolean {
    const stat = this.#stat(process.pid);
    if (stat === null || stat.startTicks !== process.startTicks) return true;
    if (stat.state !== "Z" && stat.state !== "X") return false;
    return this.#listThreads(process).length <= 1;
  }

  /**
   * Every thread has entered the kernel's `do_exit`, so none is in a system call or will run the program or a vCPU again. Returning the memory
   * and closing the files come after that, and can take minutes (docs/design/never-twice.md, assumption 3).
   */
  isExiting(process: Process): boolean {
    if (this.hasExited(process)) return true;
    const hasFlag = (thread: string): boolean => ((this.#stat(`${process.pid}/task/${thread}`)?.flags ?? 0) & PF_EXITING) !== 0;
    const exiting = this.#listThreads(process).filter(hasFlag);
    // A listing can skip threads while others end. Those that were exiting both before and after they were counted must be all of them.
    const count = this.#stat(process.pid)?.threads;
    return exiting.length > 0 && exiting.filter(hasFlag).length === count;
  }

  /** Stopped by SIGSTOP: none of its threads runs until SIGCONT. */
  isStopped(process: Process): boolean {
    const stat = this.#stat(process.pid);
    return stat?.startTicks === process.startTicks && stat.state === "T";
  }

  /** The kernel stops the threads one by one. One that is sleeping then cannot return to its program. */
  hasRunningThread(process: Process): boolean {
    return this.#listThreads(process).some((thread) => this.#stat(`${process.pid}/task/${thread}`)?.state === "R");
  }

  #listThreads({ pid }: Process): string[] {
    return readUnlessGone(() => readdirSync(`${this.#procPath}/${pid}/task`)) ?? [];
  }

  #begin(): Promise<ProcessScan> {
    this.#present = this.#next;
    this.#next = null;
    return this.#readProc();
  }

  async #readProc(): Promise<ProcessScan> {
    const pids = readdirSync(this.#procPath).filter((name) => /^\d+$/.test(name));
    const candidates: Process[] = [];
    for (let i = 0; i < pids.length; i++) {
      if (i > 0 && i % STAT_BATCH === 0) await new Promise((resolve) => setImmediate(resolve));
      const pid = Number(pids[i]);
      const stat = this.#stat(pid);
      if (stat === null || (stat.flags & PF_KTHREAD) !== 0 || !/qemu|kvm/.test(stat.comm)) continue;
      const candidate = { pid, startTicks: stat.startTicks };
      if (!this.hasExited(candidate)) candidates.push(candidate);
    }
    const seen = new Map<number, Emulator>();
    const unclear: Process[] = [];
    let at = 0;
    const readOn = async (): Promise<void> => {
      for (let mine = candidates[at++]; mine !== undefined; mine = candidates[at++]) {
        const { pid, startTicks } = mine;
        const known = this.#known.get(pid);
        if (known?.startTicks === startTicks) {
          seen.set(pid, known);
          continue;
        }
        const argv = await this.#argv(mine);
        if (argv === null || (argv.length === 0 && ((this.#stat(pid)?.flags ?? 0) & PF_EXITING) !== 0)) {
          if (!this.hasExited(mine)) unclear.push({ pid, startTicks });
        } else if (argv.includes("-uuid")) seen.set(pid, { pid, startTicks, argv });
      }
    };
    await Promise.all(Array.from({ length: Math.min(ARGV_CONCURRENCY, candidates.length) }, readOn));
    this.#known = seen;
    const all = [...seen.values()];
    return {
      find: (recipe) => all.filter((emulator) => matchesRecipe(emulator.argv, recipe)),
      emulators: all,
      unclear,
    };
  }

  /** Empty if the process has no command line any more; null if it could not be read in time. */
  async #argv({ pid, startTicks }: Process): Promise<string[] | null> {
    const key = `${pid} ${startTicks}`;
    let reading = this.#reading.get(key);
    if (reading === undefined) {
      reading = readFile(`${this.#procPath}/${pid}/cmdline`, "utf8")
        .catch((error: unknown) => (isGone(error) ? "" : Promise.reject(error)))
        .then((text) => text.split("\0").slice(0, -1))
        .finally(() => this.#reading.delete(key));
      this.#reading.set(key, reading);
    }
    let timer: NodeJS.Timeout | undefined;
    const limit = new Promise<null>((resolve) => {
      timer = setTimeout(() => resolve(null), ARGV_TIMEOUT_MS);
    });
    try {
      return await Promise.race([reading, limit]);
    } finally {
      clearTimeout(timer);
    }
  }

  #stat(pid: number | string): Stat | null {
    const path = `${this.#procPath}/${pid}/stat`;
    const text = readUnlessGone(() => readFileSync(path, "latin1"));
    if (text === null) return null;
    // `PID (comm) S …`: comm may contain blanks and brackets, so the fields are counted from the last bracket. The state is field 3.
    const close = text.lastIndexOf(")");
    const fields = text.slice(close + 2).split(" ");
    const state = fields[0];
    const flags = fields[6];
    const startTicks = fields[19];
    if (close < 0 || state === undefined || flags === undefined || startTicks === undefined) throw damaged(path);
    return { comm: text.slice(text.indexOf("(") + 1, close), state, flags: Number(flags), threads: Number(fields[17]), startTicks };
  }
}

function matchesRecipe(argv: readonly string[], recipe: DomainMark): boolean {
  return argv[argv.indexOf("-uuid") + 1] === recipe.uuid && argv.some((argument) => argument.includes(recipe.processMark));
}

/** Null if the process has ended. Other errors, such as too many open files, say nothing about it. */
function readUnlessGone<T>(read: () => T): T | null {
  try {
    return read();
  } catch (error) {
    if (isGone(error)) return null;
    throw error;
  }
}
