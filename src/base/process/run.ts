/**
 * Runs programs of the host to their end: without a shell, with a limit, and in a process group of their own, so that whatever they started ends
 * with them. Programs that run as long as the agent are for supervised.ts.
 */
import { spawn } from "node:child_process";
import type { Stats } from "node:fs";
import { RoostError } from "../errors.ts";
import { formatBytes } from "../units.ts";

export interface RunOptions {
  /** What it is run for, for errors: `copying an image`. Default: the program's name. */
  what?: string;
  /** Standard input. Default: none. Secrets go here, for all users of the host can read arguments. */
  input?: string;
  /** Default: `/`. */
  cwd?: string;
  /** Default: a PATH and a locale, nothing else of the agent's environment. */
  env?: NodeJS.ProcessEnv;
  /** Exit codes that are answers. With others the program has failed. Default: 0 only. */
  okExitCodes?: readonly number[];
  /** Limit of the standard output. Default: 1 MiB. */
  maxBytes?: number;
  /** At a time limit or an abort: how long the program may clean up after SIGTERM. Default: it gets SIGKILL at once. */
  graceMs?: number;
  /** Texts that no error may show, whatever the program prints. */
  secrets?: readonly string[];
  /** Called with each part of the standard output as it comes. */
  onOutput?: (part: string) => void;
  /** Debian's package of the program, for the hint where it is not installed. */
  package?: string;
}

/** Nothing runs without a limit: a time, a signal, or both. An aborted run rejects with the signal's reason, if it has one. */
export type RunLimit = { timeoutMs: number; signal?: AbortSignal | undefined } | { timeoutMs?: undefined; signal: AbortSignal };

export interface RunResult {
  code: number;
  stdout: string;
  /** The end of it. */
  stderr: string;
}

/** A program that could not be run, failed, or was ended at its limit. The message has its last words. */
export class ProgramError extends RoostError {
  /** Exit code, or the signal that ended it; null if it never ran or was ended by its limit. */
  readonly exit: number | NodeJS.Signals | null;
  readonly stderr: string;

  constructor(info: RoostError["fault"], ended: { exit: ProgramError["exit"]; stderr: string }, hint?: string, options?: ErrorOptions) {
    super(info, hint, options);
    this.exit = ended.exit;
    this.stderr = ended.stderr;
  }
}

const MAX_BYTES = 2 ** 20;
/** Of the standard error. */
const MAX_STDERR_LENGTH = 4_000;
const MAX_LAST_LINE_LENGTH = 300;
/** A process that hangs in the kernel does not die of SIGKILL. This long after it, nobody waits for it any more. */
const KILL_TIMEOUT_MS = 2_000;
/** Tools for administrators lie where a user's PATH may not lead. */
const SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/**
 * @throws ProgramError `unavailable` if it is not installed, failed, was stopped or printed too much; `timeout`
 */
export function runProgram(program: string, args: readonly string[], options: RunOptions & RunLimit): Promise<RunResult> {
  const { what = programName(program), signal, timeoutMs, graceMs = 0, maxBytes = MAX_BYTES, okExitCodes = [0], secrets = [] } = options;
  if (signal?.aborted === true) return Promise.reject(abortError(signal, what));
  return new Promise((resolve, reject) => {
    const child = spawn(program, args, {
      cwd: options.cwd ?? "/",
      env: options.env ?? cleanEnvironment(),
      detached: true,
      stdio: [options.input === undefined ? "ignore" : "pipe", "pipe", "pipe"],
    });
    let stderr = "";
    const failure = (info: RoostError["fault"], exit: ProgramError["exit"] = null, cause?: unknown): ProgramError =>
      new ProgramError(info, { exit, stderr: maskSecrets(stderr, secrets) }, undefined, { cause });
    const timers = new Set<NodeJS.Timeout>();
    const settle = (end: () => void): void => {
      for (const timer of timers) clearTimeout(timer);
      signal?.removeEventListener("abort", onAbort);
      end();
    };

    let ending: Error | null = null;
    const kill = (): void => {
      killProcessGroup(child.pid, "SIGKILL");
      timers.add(setTimeout(() => settle(() => reject(ending!)), KILL_TIMEOUT_MS));
    };
    const stop = (why: Error): void => {
      if (ending !== null) return;
      ending = why;
      if (graceMs === 0) return kill();
      killProcessGroup(child.pid, "SIGTERM");
      timers.add(setTimeout(kill, graceMs));
    };
    const onAbort = (): void => stop(abortError(signal!, what));
    signal?.addEventListener("abort", onAbort, { once: true });
    if (timeoutMs !== undefined) {
      timers.add(setTimeout(() => stop(failure({ kind: "timeout", what, afterMs: timeoutMs })), timeoutMs));
    }

    const out: Buffer[] = [];
    let size = 0;
    child.stdout!.on("data", (chunk: Buffer) => {
      size += chunk.length;
      if (size > maxBytes)
        return stop(failure({ kind: "unavailable", reason: `${what} produced more than ${formatBytes(maxBytes)} of output` }));
      out.push(chunk);
      options.onOutput?.(chunk.toString("utf8"));
    });
    child.stderr!.on("data", (chunk: Buffer) => {
      stderr = (stderr + chunk.toString("utf8")).slice(-MAX_STDERR_LENGTH);
    });
    child.once("error", (error: NodeJS.ErrnoException) => settle(() => reject(spawnError(program, options, error))));
    child.once("close", (code, by) => {
      settle(() => {
        if (ending !== null) return reject(ending);
        if (code !== null && okExitCodes.includes(code)) return resolve({ code, stdout: Buffer.concat(out).toString("utf8"), stderr });
        const end = code === null ? `was killed by ${String(by)}` : `exited with code ${code}`;
        const words = lastOutputLine(maskSecrets(stderr, secrets));
        const reason = `${what} ${end}${words === "" ? "" : `: ${words}`}`;
        reject(failure({ kind: "unavailable", reason }, code ?? by));
      });
    });
    // A program that ends without reading all of it is told by its exit code.
    child.stdin?.on("error", () => {});
    child.stdin?.end(options.input);
  });
}

/** What a program gets whose environment nobody says. */
export function cleanEnvironment(): NodeJS.ProcessEnv {
  return { PATH: [process.env["PATH"], SYSTEM_PATH].filter(Boolean).join(":"), LC_ALL: "C.UTF-8" };
}

/** Ends a process and all that it started, if it leads a group. */
export function killProcessGroup(pid: number | undefined, signal: NodeJS.Signals): void {
  if (pid === undefined) return;
  try {
    process.kill(-pid, signal);
  } catch (thrown) {
    if ((thrown as NodeJS.ErrnoException).code !== "ESRCH") throw thrown;
  }
}

/** The last line that says anything. */
export function lastOutputLine(text: string): string {
  return (text.trim().split("\n").at(-1) ?? "").trim().slice(0, MAX_LAST_LINE_LENGTH);
}

function spawnError(program: string, { what, package: packageName }: RunOptions, error: NodeJS.ErrnoException): ProgramError {
  const isMissing = error.code === "ENOENT" && !program.includes("/");
  const forWhat = what === undefined ? "" : `${what} requires `;
  const reason = isMissing
    ? `${forWhat}${program}${what === undefined ? " is" : ", which is"} not installed on this node`
    : `${what ?? programName(program)} failed to start: ${error.message}`;
  const hint = isMissing && packageName !== undefined ? `install it with \`apt-get install ${packageName}\`` : undefined;
  return new ProgramError({ kind: "unavailable", reason }, { exit: null, stderr: "" }, hint, { cause: error });
}

/** The reason that was given with the abort, where there is one: who aborts knows best why. */
function abortError(signal: AbortSignal, what: string): Error {
  const reason: unknown = signal.reason;
  if (reason instanceof Error && reason.name !== "AbortError") return reason;
  return new ProgramError({ kind: "unavailable", reason: `${what} was aborted` }, { exit: null, stderr: "" });
}

function programName(program: string): string {
  return program.slice(program.lastIndexOf("/") + 1);
}

function maskSecrets(text: string, secrets: readonly string[]): string {
  return secrets.reduce((shown, secret) => (secret === "" ? shown : shown.replaceAll(secret, "***")), text);
}

/** Why a file that the host's owner has provided is not run, for people; null: it may be. */
export function checkTrustedFile({ mode, uid }: Stats): string | null {
  if ((mode & 0o022) !== 0) return "not run because it is writable by other users; fix that with `chmod go-w`";
  return uid === 0 || uid === process.getuid?.() ? null : `not run because it is owned by user ${uid}`;
}
