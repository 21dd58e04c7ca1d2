/** Real agents on loopback with simulated VMs, put under load through roost.v1.BenchService. */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { openSync } from "node:fs";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { performance } from "node:perf_hooks";
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import { roostCommand } from "../../../scripts/lab/agent.ts";
import { listDirProcesses } from "../../../scripts/lab/processes.ts";
import { AbortWaitError, waitFor } from "../../../scripts/lab/wait.ts";
import { serviceDefinition } from "../../../src/base/rpc/rpc.ts";
import { findFreePorts } from "../free-ports.ts";

const run = promisify(execFile);

interface BenchClient {
  put(key: string, value: Buffer): Promise<void>;
  has(key: string): Promise<boolean>;
}

/** The calls of the untyped client that are used here. */
interface Stub {
  Put(request: object, options: grpc.CallOptions, answered: (error: grpc.ServiceError | null) => void): void;
  Get(request: object, options: grpc.CallOptions, answered: (error: grpc.ServiceError | null, got?: { found: boolean }) => void): void;
}

/** How a row of puts went: times between two that were acknowledged, ms. */
export interface Gaps {
  count: number;
  longestMs: number;
  p99Ms: number;
}

export interface StateBackup {
  path: string;
  /** The file with the recovery key that decrypts its secrets. */
  keyPath: string;
}

export class BenchAgents {
  readonly root: string;
  readonly #agents = new Map<string, ChildProcess>();
  readonly #env: (name: string) => Record<string, string>;

  private constructor(root: string, extra: (name: string) => Record<string, string>) {
    this.root = root;
    this.#env = extra;
  }

  /** Three voters, with the Bench service switched on. `extra`: environment of an agent. `backup`: the state that they begin with. */
  static async create(extra: (name: string) => Record<string, string> = () => ({}), backup?: StateBackup): Promise<BenchAgents> {
    const agents = new BenchAgents(await mkdtemp(join(tmpdir(), "roost-bench-agents-")), extra);
    try {
      const place = ["--name", "n1", "--listen", `127.0.0.1:${await findFreePorts()}`];
      if (backup !== undefined)
        await agents.cli("n1", "state", "restore", backup.path, "--recovery-key-file", backup.keyPath, ...place, "--yes");
      agents.start("n1", "up", ...place);
      await waitFor("n1", async () => (await agents.cli("n1", "node", "list").catch(() => "")).includes("ready"), 90_000);
      await agents.cli("n1", "settings", "set", "bench.enabled", "true");
      for (const name of ["n2", "n3"]) {
        const { token } = JSON.parse(await agents.cli("n1", "token", "create", "--voter", "-o", "json")) as { token: string };
        // Each has its own file, because the previous agent may not have read its token yet.
        const tokenFile = join(agents.root, `${name}.token`);
        await writeFile(tokenFile, token, { mode: 0o600 });
        agents.start(name, "join", "--token-file", tokenFile, "--name", name, "--listen", `127.0.0.1:${await findFreePorts()}`);
      }
      const voters = async (): Promise<boolean> => {
        for (const [name, { exitCode }] of agents.#agents)
          if (exitCode !== null) throw new AbortWaitError(`${name} exited: ${await agents.logOf(name)}`);
        return (await agents.cli("n1", "node", "list")).match(/ready.*(leader|voter)/g)?.length === 3;
      };
      await waitFor("three voters", voters, 120_000);
      return agents;
    } catch (thrown) {
      await agents.close();
      throw thrown;
    }
  }

  dataOf(name: string): string {
    return join(this.root, name);
  }

  pidOf(name: string): number {
    return this.#agents.get(name)?.pid ?? 0;
  }

  async logOf(name: string): Promise<string> {
    return await readFile(join(this.root, `${name}.log`), "utf8");
  }

  start(name: string, ...args: string[]): void {
    const [command = "", ...words] = roostCommand();
    words.push(...args, "--data", this.dataOf(name), "--foreground");
    const log = openSync(join(this.root, `${name}.log`), "a");
    this.#agents.set(name, spawn(command, words, { stdio: ["ignore", log, log], env: { ...this.#envOf(name), ...this.#env(name) } }));
  }

  kill(name: string): void {
    this.#agents.get(name)?.kill("SIGKILL");
  }

  async cli(name: string, ...args: string[]): Promise<string> {
    const [command = "", ...words] = roostCommand();
    words.push(...args);
    return (await run(command, words, { env: this.#envOf(name), maxBuffer: 2 ** 28 })).stdout;
  }

  bench(name: string): BenchClient {
    const Client = grpc.makeGenericClientConstructor(serviceDefinition("roost.v1.BenchService"), "BenchService");
    const client = new Client(`unix:${join(this.dataOf(name), "roost.sock")}`, grpc.credentials.createInsecure()) as unknown as Stub;
    const deadline = (): { deadline: Date } => ({ deadline: new Date(Date.now() + 20_000) });
    return {
      put: (key, value) =>
        new Promise((resolve, reject) => {
          client.Put({ key, value }, deadline(), (error) => (error === null ? resolve() : reject(error)));
        }),
      has: (key) =>
        new Promise((resolve) => {
          client.Get({ key, stale: true }, deadline(), (error, got) => resolve(error === null && got?.found === true));
        }),
    };
  }

  /** Puts 100 bytes at a time through a node until `over`. */
  async puts(name: string, over: () => boolean): Promise<Gaps> {
    const bench = this.bench(name);
    const gaps: number[] = [];
    let lastMs = performance.now();
    for (let i = 0; !over(); i++) {
      await bench.put(`small-${i % 100}`, Buffer.alloc(100, i));
      const nowMs = performance.now();
      gaps.push(nowMs - lastMs);
      lastMs = nowMs;
    }
    gaps.sort((a, b) => a - b);
    return { count: gaps.length, longestMs: gaps.at(-1) ?? NaN, p99Ms: gaps[Math.floor(gaps.length * 0.99)] ?? NaN };
  }

  async close(): Promise<void> {
    for (const name of this.#agents.keys()) {
      for (const { pid } of listDirProcesses(this.dataOf(name))) process.kill(pid, "SIGKILL");
    }
    for (const agent of this.#agents.values()) agent.kill("SIGKILL");
    await rm(this.root, { recursive: true, force: true });
  }

  #envOf(name: string): NodeJS.ProcessEnv {
    return {
      ...process.env,
      ROOST_DATA: this.dataOf(name),
      ROOST_ETC: join(this.root, "etc"),
      ROOST_DRIVER: "simulated",
      ROOST_GUARDIAN: "none",
    };
  }
}
