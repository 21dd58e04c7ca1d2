/** Runs a program for as long as the agent runs, such as a DHCP server. */
import type { ChildProcess } from "node:child_process";
import { mkdir, rm } from "node:fs/promises";
import { dirname } from "node:path";
import { backoffMs } from "../backoff.ts";
import type { Clock } from "../clock.ts";
import type { Logger } from "../log.ts";
import { asRoostError } from "../errors.ts";
import { type Confinement, findJailFailure } from "./jail.ts";
import type { Command, NoPrivileges, Privileges } from "./privileges.ts";
import { describeExit, killProcessGroup, lastOutputLine, spawnChild } from "./run.ts";
import { killStaleProcess, writePidFile } from "./pid.ts";

export interface SupervisedOptions<P extends Privileges = NoPrivileges> extends Confinement<P> {
  /** Names the program in logs and messages: `the DHCP server of network default`. */
  what: string;
  program: Command<P>[0];
  /** Must keep the program in the foreground. */
  args: readonly string[];
  /** A PID file, unique per program, so that the next agent can kill a process that a crashed agent left behind. */
  pidPath: string;
}

/** Restart backoff, doubled each time the program exits soon after starting. */
const RESTART_DELAY_MS = { first: 1_000, most: 60_000 };
/** Time between SIGTERM and SIGKILL. */
const GRACE_MS = 3_000;
const MAX_STDERR_LENGTH = 2_000;

/** Restarts the program whenever it exits, until `stop`. */
export class SupervisedProcess<P extends Privileges = NoPrivileges> {
  readonly #options: SupervisedOptions<P>;
  readonly #effects: { clock: Clock; log: Logger };
  #child: ChildProcess | null = null;
  #exited: Promise<void> = Promise.resolve();
  #problem: string | null = null;
  #failures = 0;
  #cancel = (): void => {};
  #shouldRun = false;

  constructor(options: SupervisedOptions<P>, effects: { clock: Clock; log: Logger }) {
    this.#options = options;
    this.#effects = effects;
  }

  /** How it last exited, with its last line of output; null while it is running. */
  get problem(): string | null {
    return this.#problem;
  }

  /** Resolves once the program has been spawned. Later failures appear in `problem`. */
  async start(): Promise<void> {
    this.#shouldRun = true;
    await killStaleProcess(this.#options.pidPath);
    if (this.#shouldRun) await this.#start();
  }

  /** Sends SIGHUP to make the program reload its configuration. If it is not running, it loads it at the next start. */
  reload(): void {
    this.#child?.kill("SIGHUP");
  }

  /** Resolves once the program and its children have exited. */
  async stop(): Promise<void> {
    this.#shouldRun = false;
    this.#cancel();
    const pid = this.#child?.pid;
    killProcessGroup(pid, "SIGTERM");
    const cancel = this.#effects.clock.after(GRACE_MS, () => killProcessGroup(pid, "SIGKILL"));
    await this.#exited;
    cancel();
    await rm(this.#options.pidPath, { force: true });
  }

  async #start(): Promise<void> {
    const { program, args, pidPath } = this.#options;
    const { clock } = this.#effects;
    const startedMs = clock.monotonicMs();
    const child = spawnChild(program, args, this.#options);
    this.#child = child;
    this.#problem = null;
    let output = "";
    const listen = (chunk: Buffer): void => void (output = (output + chunk.toString("utf8")).slice(-MAX_STDERR_LENGTH));
    child.stdout.on("data", listen);
    child.stderr.on("data", listen);
    this.#exited = new Promise((resolve) => {
      const end = (how: string): void => {
        this.#child = null;
        // Its children must not hold on to its ports and files.
        killProcessGroup(child.pid, "SIGKILL");
        if (this.#shouldRun) this.#scheduleRestart(how, lastOutputLine(output), clock.monotonicMs() - startedMs);
        resolve();
      };
      const notInstalled = `failed to start: ${program} is not installed`;
      child.once("error", (error) => end("code" in error && error.code === "ENOENT" ? notInstalled : `failed to start: ${error.message}`));
      child.once("exit", (code, signal) => end(findJailFailure(output) === "not-installed" ? notInstalled : describeExit(code, signal)));
    });
    if (child.pid === undefined) return;
    await mkdir(dirname(pidPath), { recursive: true, mode: 0o700 });
    await writePidFile(pidPath, child.pid);
  }

  #scheduleRestart(how: string, words: string, ranMs: number): void {
    const { clock, log } = this.#effects;
    this.#cancel();
    if (ranMs > RESTART_DELAY_MS.most) this.#failures = 0;
    const againMs = backoffMs(this.#failures++, RESTART_DELAY_MS.first, RESTART_DELAY_MS.most);
    this.#problem = `${this.#options.what} ${how}${words === "" ? "" : `: ${words}`}`;
    log.warn("child process exited; restarting it", { reason: this.#problem, afterMs: againMs });
    this.#cancel = clock.after(againMs, () => {
      this.#start().catch((thrown: unknown) => {
        if (this.#child !== null) log.warn("failed to record the child process", { reason: String(thrown) });
        else if (this.#shouldRun) this.#scheduleRestart("failed to start", asRoostError(thrown).message, 0);
      });
    });
  }
}
