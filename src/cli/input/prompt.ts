/** What somebody types at the terminal. */
import { createInterface } from "node:readline";
import { Writable } from "node:stream";
import { EXIT, Exit } from "../exit.ts";

/** Reads a line from the terminal without echo. Throws `Exit` if interrupted. */
export function promptSecret(question: string): Promise<string> {
  const nowhere = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lines = createInterface({ input: process.stdin, output: nowhere, terminal: true });
  // Until here the terminal shows what is typed.
  process.stderr.write(question);
  return new Promise<string>((resolve, reject) => {
    lines.once("line", resolve);
    lines.once("SIGINT", () => reject(new Exit(EXIT.interrupted)));
    // After a line this has no effect any more.
    lines.once("close", () => resolve(""));
  }).finally(() => {
    lines.close();
    process.stderr.write("\n");
  });
}

/** Reads a line, shown as it is typed; empty if there is none. */
export async function promptLine(question: string, signal: AbortSignal): Promise<string> {
  process.stderr.write(question);
  // Without terminal mode an interrupt stays a signal, and the terminal itself shows and corrects the line.
  const lines = createInterface({ input: process.stdin, terminal: false, signal });
  for await (const line of lines) return line.trim();
  return "";
}
