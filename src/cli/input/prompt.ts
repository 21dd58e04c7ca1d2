/** Terminal prompts. */
import { createInterface } from "node:readline";
import { Writable } from "node:stream";
import { EXIT, Exit } from "../exit.ts";

/** Reads a line from the terminal without echo. Throws `Exit` if interrupted. */
export function promptSecret(question: string): Promise<string> {
  const nowhere = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lines = createInterface({ input: process.stdin, output: nowhere, terminal: true });
  // Prompt only now, once echo is off.
  process.stderr.write(question);
  return new Promise<string>((resolve, reject) => {
    lines.once("line", resolve);
    lines.once("SIGINT", () => reject(new Exit(EXIT.interrupted)));
    // Handles end of input; a no-op if a line was already read.
    lines.once("close", () => resolve(""));
  }).finally(() => {
    lines.close();
    process.stderr.write("\n");
  });
}

/** Reads a line with echo. Returns "" at end of input. */
export async function promptLine(question: string, signal: AbortSignal): Promise<string> {
  process.stderr.write(question);
  // Without terminal mode, Ctrl-C stays a signal and the terminal handles echo and line editing.
  const lines = createInterface({ input: process.stdin, terminal: false, signal });
  for await (const line of lines) return line.trim();
  return "";
}
