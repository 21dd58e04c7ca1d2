/**
 * The CLI in a worker thread, for the queries with which tests poll a lab. Starting dist/roost for each would take half of a test's CPU time.
 * It is a thread because only ending one closes a pending connection to a node that is cut off.
 */
import { once } from "node:events";
import { MessageChannel, type MessagePort, parentPort, Worker, workerData } from "node:worker_threads";

interface Query {
  argv: string[];
  env: Record<string, string>;
  timeoutMs: number;
}

interface Answer {
  code: number;
  stdout: string;
  stderr: string;
}

export class CliThread {
  #worker: Worker | null = null;

  /** Returns the output. Throws unless the command succeeds. */
  async run(query: Query): Promise<string> {
    this.#worker ??= new Worker(new URL(import.meta.url), { workerData: import.meta.url });
    this.#worker.unref();
    const { port1, port2 } = new MessageChannel();
    this.#worker.postMessage({ ...query, port: port2 }, [port2]);
    const [{ code, stdout, stderr }] = (await once(port1, "message").finally(() => port1.close())) as [Answer];
    if (code !== 0) throw new Error(`roost ${query.argv.join(" ")}: exit code ${code}\n${stderr}${stdout}`);
    return stdout;
  }

  async close(): Promise<void> {
    await this.#worker?.terminate();
    this.#worker = null;
  }
}

async function answer({ argv, env, timeoutMs }: Query): Promise<Answer> {
  const { createProcessIo } = await import("../../../src/cli/main.ts");
  const { runProgram } = await import("../../../src/cli/program.ts");
  let stdout = "";
  let stderr = "";
  const io = {
    ...createProcessIo(AbortSignal.timeout(timeoutMs)),
    env,
    out: (text: string) => void (stdout += text),
    err: (text: string) => void (stderr += text),
  };
  const code = await runProgram(argv, { io, handlers: {} as never, listDir: async () => [] });
  return { code, stdout, stderr };
}

if (workerData === import.meta.url)
  parentPort?.on("message", (query: Query & { port: MessagePort }) => void answer(query).then((result) => query.port.postMessage(result)));
