/** Daemons that the agent manages but that must outlive it, such as Ceph's: restarting the agent must not interrupt any guest's I/O. */
import { renameSync, writeFileSync } from "node:fs";
import { mkdir, readdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { SerialQueue } from "../async/concurrency.ts";
import { backoffMs } from "../backoff.ts";
import type { Clock } from "../clock.ts";
import { asRoostError, nullIfMissing } from "../errors.ts";
import { ANY_OPERATIONAL, ignore } from "../failures.ts";
import { rotateFile } from "../files/truncate.ts";
import { startDetached } from "./detached.ts";
import type { Confinement } from "./jail.ts";
import { type Command, type NoPrivileges, PRIVILEGES, type Privileges } from "./privileges.ts";
import { lastOutputLine, runProgram } from "./run.ts";
import { identifyProcess, isAlive, type ProcessId, terminateProcess } from "./pid.ts";

export interface ServiceSpec<P extends Privileges = NoPrivileges> extends Confinement<P> {
  /** Unique on the host, such as `roost-ceph-osd-3`. It starts with `roost-`. */
  name: string;
  description: string;
  /** Must keep the program in the foreground. */
  command: Command<P>;
  /** Runs before each start. If it throws, the start has failed. */
  prepare?: () => Promise<void>;
  /** Finds the reason for an exit in the end of its output. By default, that is the last line. */
  explainExit?: ((output: string) => string | undefined) | undefined;
}

export interface ServiceStatus {
  /** Null if it is not running. Another PID means that it has restarted. */
  pid: number | null;
  /** The command that it is running with; null if it is not running. */
  command: readonly string[] | null;
  /** Why it failed to start or exited soon after. Null while it is running, unless it keeps failing. */
  problem: string | null;
  /** It has exited since the previous call, although nobody stopped it. */
  hasExited?: true;
}

/** Transient systemd units on a host, and detached processes where there is no systemd. A new agent finds its predecessor's services. */
export interface ServiceManager {
  /** Starts the service unless it is running, with a backoff if it keeps failing. Callers poll this, which restarts what has failed. */
  ensure<P extends Privileges = NoPrivileges>(spec: ServiceSpec<P>): Promise<ServiceStatus>;
  /** Resolves once it has exited, after SIGKILL if necessary. Idempotent. @param graceMs how long it may take to exit after SIGTERM */
  stop(name: string, graceMs?: number): Promise<void>;
  /** The names of the running services with this prefix. */
  list(prefix: string): Promise<string[]>;
}

/** What differs between hosts with and without systemd. */
export interface ServiceLauncher {
  /** Calls `onStarted` as soon as it knows the PID. The process must lead its own process group. */
  launch<P extends Privileges>(spec: ServiceSpec<P>, onStarted: (pid: number) => void): Promise<void>;
  /** The process that the host is running for this service, whoever started it; 0 if there is none. */
  findPid?(name: string): Promise<number>;
  readOutput(name: string): Promise<string>;
  limitLog?(name: string): Promise<void>;
}

/** A service that exits sooner than this is restarted with a backoff. */
const STABLE_MS = 15_000;
const RESTART_DELAY_MS = { first: 1_000, most: 30_000 };
const GRACE_MS = 20_000;
const READ_LOG_TIMEOUT_MS = 5_000;
const LOG_CHECK_MS = 60_000;
const MAX_LOG_BYTES = 16 * 2 ** 20;

interface ProcessRecord extends ProcessId {
  command: readonly string[];
}

interface History {
  /** Null unless this agent started it, and has not seen it exit. */
  startedMs: number | null;
  wasRunning?: boolean;
  failures: number;
  retryMs: number;
  logCheckMs: number;
  problem: string | null;
}

export class Services implements ServiceManager {
  readonly #dir: string;
  readonly #launcher: ServiceLauncher;
  readonly #clock: Clock;
  readonly #histories = new Map<string, History>();
  readonly #queues = new Map<string, SerialQueue>();

  /** @param dir where the running processes are recorded */
  constructor(dir: string, launcher: ServiceLauncher, clock: Clock) {
    this.#dir = dir;
    this.#launcher = launcher;
    this.#clock = clock;
  }

  ensure<P extends Privileges = NoPrivileges>(spec: ServiceSpec<P>): Promise<ServiceStatus> {
    return this.#enqueue(spec.name, async () => {
      const { name } = spec;
      const history: History = this.#histories.get(name) ?? { startedMs: null, failures: 0, retryMs: 0, logCheckMs: 0, problem: null };
      this.#histories.set(name, history);
      const nowMs = this.#clock.monotonicMs();
      let running = await this.#find(name);
      const hasExited = running === null && history.wasRunning === true;
      const isStable = history.startedMs === null || nowMs - history.startedMs >= STABLE_MS;
      if (running === null) {
        if (!isStable) this.#recordFailure(history, await this.#describeExit(spec));
        history.startedMs = null;
        if (nowMs >= history.retryMs) running = await this.#start(spec, history);
      } else if (isStable) Object.assign(history, { failures: 0, problem: null });
      if (nowMs >= history.logCheckMs) {
        history.logCheckMs = nowMs + LOG_CHECK_MS;
        await this.#launcher.limitLog?.(name);
      }
      history.wasRunning = running !== null;
      return {
        ...(hasExited && { hasExited }),
        pid: running?.pid ?? null,
        command: running?.command ?? null,
        problem: running !== null && history.failures < 2 ? null : history.problem,
      };
    });
  }

  stop(name: string, graceMs = GRACE_MS): Promise<void> {
    return this.#enqueue(name, async () => {
      this.#histories.delete(name);
      const running = await this.#find(name);
      if (running !== null && !(await terminateProcess(running, "SIGTERM", graceMs)) && !(await terminateProcess(running, "SIGKILL")))
        throw new Error(`${name} did not exit after SIGKILL`);
      await rm(join(this.#dir, name), { force: true });
    });
  }

  async list(prefix: string): Promise<string[]> {
    const names = ((await nullIfMissing(readdir(this.#dir))) ?? []).filter((name) => name.startsWith(prefix));
    const found = await Promise.all(names.map((name) => this.#find(name)));
    return names.filter((_, index) => found[index] !== null);
  }

  #enqueue<T>(name: string, work: () => Promise<T>): Promise<T> {
    const queue = this.#queues.get(name) ?? new SerialQueue();
    this.#queues.set(name, queue);
    return queue.run(work);
  }

  async #start<P extends Privileges>(spec: ServiceSpec<P>, history: History): Promise<ProcessRecord | null> {
    const save = (pid: number): void => {
      const record: ProcessRecord = { ...identifyProcess(pid), command: spec.command };
      const path = join(this.#dir, spec.name);
      writeFileSync(join(this.#dir, `.${spec.name}`), JSON.stringify(record));
      renameSync(join(this.#dir, `.${spec.name}`), path);
    };
    try {
      await mkdir(this.#dir, { recursive: true, mode: 0o700 });
      // The previous agent may have been killed before it recorded the process. `prepare` would replace the files that it is using.
      const pid = (await this.#launcher.findPid?.(spec.name)) ?? 0;
      if (pid === 0) {
        await spec.prepare?.();
        await this.#launcher.launch(spec, save);
      } else save(pid);
      history.startedMs = this.#clock.monotonicMs();
    } catch (error) {
      const { message, hint } = asRoostError(error);
      this.#recordFailure(history, hint === undefined ? message : `${message}; ${hint}`);
    }
    return await this.#find(spec.name);
  }

  async #describeExit({ name, explainExit }: Pick<ServiceSpec, "name" | "explainExit">): Promise<string> {
    const output = await this.#launcher.readOutput(name);
    return explainExit?.(output) ?? `it exited: ${lastOutputLine(output) || "no output"}`;
  }

  #recordFailure(history: History, problem: string): void {
    history.problem = problem;
    history.retryMs = this.#clock.monotonicMs() + backoffMs(history.failures++, RESTART_DELAY_MS.first, RESTART_DELAY_MS.most);
  }

  async #find(name: string): Promise<ProcessRecord | null> {
    const text = await nullIfMissing(readFile(join(this.#dir, name), "utf8"));
    // A host crash can leave the file empty, and ends the process too.
    const record = text === null || /^\0*$/.test(text) ? null : (JSON.parse(text) as ProcessRecord);
    return record !== null && isAlive(record) ? record : null;
  }
}

/** Runs each service as a detached process, with a log file in `logDir`. */
export function createProcessLauncher(logDir: string): ServiceLauncher {
  const toLogPath = (name: string): string => join(logDir, `${name}.log`);
  return {
    async launch(spec, onStarted) {
      await mkdir(logDir, { recursive: true, mode: 0o700 });
      const { pid } = startDetached(spec.command, { ...spec, logPath: toLogPath(spec.name) });
      if (pid === undefined) throw new Error(`${spec.command[0]} is not installed`);
      onStarted(pid);
    },
    async readOutput(name) {
      const path = toLogPath(name);
      const options = { privileges: PRIVILEGES.fileTool, files: { trustedReadOnly: [path] }, timeoutMs: READ_LOG_TIMEOUT_MS };
      return await runProgram("tail", ["--bytes=32768", path], options).then(({ stdout }) => stdout, ignore("RoostError", ""));
    },
    limitLog: (name) => rotateFile(toLogPath(name), MAX_LOG_BYTES).catch(ignore(ANY_OPERATIONAL)),
  };
}
