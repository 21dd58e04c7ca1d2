/** Runs commands for the scripts, always with a timeout, and includes their output in errors. */
import { spawn } from "node:child_process";

export interface RunResult {
  stdout: string;
  stderr: string;
  /** The exit code, or 255 if a signal killed the process. */
  code: number;
}

export interface RunOptions {
  /** Default 15 s; the process is killed (SIGKILL) after it. */
  timeoutMs?: number;
  cwd?: string;
  /** Added to this process's environment. */
  env?: Record<string, string>;
  input?: string;
  /** Called with each complete line of standard output and standard error. */
  onLine?: (line: string) => void;
}

/** The limit per stream, so that a command with endless output cannot exhaust memory. */
const OUTPUT_MAX_BYTES = 16 * 1024 * 1024;

export class CommandError extends Error {
  readonly result: RunResult;
  constructor(argv: readonly string[], result: RunResult, why: string) {
    const said = (result.stderr.trim() || result.stdout.trim()).split("\n").slice(-12).join("\n");
    super(`${argv.join(" ")}: ${why}${said === "" ? "" : `\n${said}`}`);
    this.name = "CommandError";
    this.result = result;
  }
}

/** Returns a command's output regardless of its exit code. Throws only if it cannot start or times out. */
export function tryRun(argv: readonly string[], options: RunOptions = {}): Promise<RunResult> {
  const timeoutMs = options.timeoutMs ?? 15_000;
  const [command, ...args] = argv;
  if (command === undefined) throw new Error("the command is empty");
  return new Promise((resolve, reject) => {
    const child = spawn(command, args, {
      cwd: options.cwd,
      env: { ...process.env, ...options.env },
      stdio: [options.input === undefined ? "ignore" : "pipe", "pipe", "pipe"],
    });
    const result: RunResult = { stdout: "", stderr: "", code: 255 };
    let late = false;
    const timer = setTimeout(() => {
      late = true;
      child.kill("SIGKILL");
      // A grandchild may hold the pipes open, so do not wait for them to close.
      child.stdout?.destroy();
      child.stderr?.destroy();
    }, timeoutMs);
    for (const name of ["stdout", "stderr"] as const) {
      let rest = "";
      child[name]?.setEncoding("utf8").on("data", (text: string) => {
        if (result[name].length < OUTPUT_MAX_BYTES) result[name] += text;
        if (options.onLine === undefined) return;
        const lines = (rest + text).split("\n");
        rest = lines.pop() ?? "";
        for (const line of lines) options.onLine(line);
      });
    }
    child.on("error", (error) => {
      clearTimeout(timer);
      reject(new CommandError(argv, result, error.message));
    });
    child.on("close", (code) => {
      clearTimeout(timer);
      result.code = code ?? 255;
      if (late) reject(new CommandError(argv, result, `timed out after ${timeoutMs} ms`));
      else resolve(result);
    });
    if (options.input !== undefined) {
      // Ignore EPIPE from a command that exits without reading its input.
      child.stdin?.on("error", () => {});
      child.stdin?.end(options.input);
    }
  });
}

/** Returns a command's standard output. On a nonzero exit code, throws a CommandError with the end of its output. */
export async function run(argv: readonly string[], options: RunOptions = {}): Promise<string> {
  const result = await tryRun(argv, options);
  if (result.code !== 0) throw new CommandError(argv, result, `exit code ${result.code}`);
  return result.stdout;
}
