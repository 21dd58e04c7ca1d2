/** Runs a program for as long as the agent runs, such as a DHCP server. */
import { type ChildProcess, spawn } from "node:child_process";
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { dirname } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Clock } from "../clock.ts";
import type { Logger } from "../log.ts";
import { cleanEnvironment, endGroup, lastWords } from "./run.ts";
import { startTicks } from "./start-ticks.ts";

export interface WatchedOptions {
  /** For the log and for people: `the DHCP server of network default`. */
  what: string;
  program: string;
  /** Must keep the program in the foreground. */
  args: readonly string[];
  /** Names the process, so that the next agent ends what a killed agent has left running. Another file for each program. */
  pidPath: string;
}

/** Between an end and the next start, ms; doubled after each end that comes soon after a start. */
const AGAIN_MS = { first: 1_000, most: 60_000 };
/** After SIGTERM the program gets SIGKILL. */
const GRACE_MS = 3_000;
const LOOK_MS = 20;
const KEPT_CHARACTERS = 2_000;

/** Starts the program again whenever it ends, until `stop`. */
export class WatchedProgram {
  readonly #options: WatchedOptions;
  readonly #effects: { clock: Clock; log: Logger };
  #child: ChildProcess | null = null;
  #ended: Promise<void> = Promise.resolve();
  #problem: string | null = null;
  #againMs = AGAIN_MS.first;
  #cancel = (): void => {};
  #wanted = false;

  constructor(options: WatchedOptions, effects: { clock: Clock; log: Logger }) {
    this.#options = options;
    this.#effects = effects;
  }

  /** How it ended last, with its last words, for people; null while it runs. */
  get problem(): string | null {
    return this.#problem;
  }

  /** Resolves when the program was started for the first time. Whether it can do its work shows later, in `problem`. */
  async start(): Promise<void> {
    this.#wanted = true;
    await endLeftover(this.#options.pidPath);
    if (this.#wanted) await this.#start();
  }

  /** Sends SIGHUP, at which many programs read their files again. One that is not running reads them when it starts. */
  reload(): void {
    this.#child?.kill("SIGHUP");
  }

  /** Resolves when nothing of it runs any more. */
  async stop(): Promise<void> {
    this.#wanted = false;
    this.#cancel();
    const pid = this.#child?.pid;
    endGroup(pid, "SIGTERM");
    const cancel = this.#effects.clock.after(GRACE_MS, () => endGroup(pid, "SIGKILL"));
    await this.#ended;
    cancel();
    await rm(this.#options.pidPath, { force: true });
  }

  async #start(): Promise<void> {
    const { program, args, pidPath } = this.#options;
    const { clock } = this.#effects;
    const startedMs = clock.monotonicMs();
    const child = spawn(program, args, { cwd: "/", env: cleanEnvironment(), detached: true, stdio: ["ignore", "pipe", "pipe"] });
    this.#child = child;
    this.#problem = null;
    let said = "";
    const listen = (chunk: Buffer): void => void (said = (said + chunk.toString("utf8")).slice(-KEPT_CHARACTERS));
    child.stdout.on("data", listen);
    child.stderr.on("data", listen);
    this.#ended = new Promise((resolve) => {
      const end = (how: string): void => {
        this.#child = null;
        // What it started must not keep its ports and files.
        endGroup(child.pid, "SIGKILL");
        if (this.#wanted) this.#startAgain(how, lastWords(said), clock.monotonicMs() - startedMs);
        resolve();
      };
      child.once("error", (error) =>
        end("code" in error && error.code === "ENOENT" ? `cannot be run: ${program} is not installed` : `cannot be run: ${error.message}`),
      );
      child.once("exit", (code, signal) => end(code === null ? `was ended by ${String(signal)}` : `ended with exit code ${code}`));
    });
    if (child.pid === undefined) return;
    await mkdir(dirname(pidPath), { recursive: true, mode: 0o700 });
    await writeFile(pidPath, `${child.pid} ${startTicks(child.pid) ?? ""}\n`);
  }

  #startAgain(how: string, words: string, ranMs: number): void {
    const { clock, log } = this.#effects;
    if (ranMs > AGAIN_MS.most) this.#againMs = AGAIN_MS.first;
    const againMs = this.#againMs;
    this.#againMs = Math.min(AGAIN_MS.most, againMs * 2);
    this.#problem = `${this.#options.what} ${how}${words === "" ? "" : `: ${words}`}`;
    log.warn("a program ended, and is started again", { reason: this.#problem, afterMs: againMs });
    this.#cancel = clock.after(againMs, () => {
      this.#start().catch((thrown: unknown) => log.warn("a program's process could not be noted", { reason: String(thrown) }));
    });
  }
}

/** Ends the process that the file names, with all it started. Its pid may belong to another process by now, which is left alone. */
export async function endLeftover(pidPath: string): Promise<void> {
  const text = await readFile(pidPath, "utf8").catch(() => "");
  const [, pidText, ticks] = /^(\d+) (\d+)\n$/.exec(text) ?? [];
  const pid = Number(pidText);
  const runs = (): boolean => ticks !== undefined && startTicks(pid) === ticks;
  if (!runs()) return;
  endGroup(pid, "SIGKILL");
  for (let waitedMs = 0; runs() && waitedMs < GRACE_MS; waitedMs += LOOK_MS) await sleep(LOOK_MS);
}
