/** Nodes as processes of their own on loopback, without namespaces: what survives kill -9 is what is on disk. */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, writeFile } from "node:fs/promises";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { removeDaemons, startReaper } from "../../../scripts/lab/reaper.ts";
import { roostCommand } from "../../../scripts/lab/agent.ts";
import { daemonEnvironment } from "../../../src/base/process/environment.ts";
import { findFreePorts } from "../free-ports.ts";

const START_LIMIT_MS = 60_000;

export interface HostResult {
  code: number;
  out: string;
  err: string;
}

export class Hosts {
  readonly root: string;
  readonly all: Host[] = [];

  private constructor(root: string) {
    this.root = root;
    startReaper("daemons", root);
  }

  static async create(): Promise<Hosts> {
    return new Hosts(await mkdtemp(join(tmpdir(), "roost-hosts-")));
  }

  /** A host with free ports; nothing runs there yet. `program`: another roost than these sources. */
  async add(name: string, program?: readonly string[]): Promise<Host> {
    const host = new Host(name, join(this.root, name), await findFreePorts(), program ?? roostCommand());
    this.all.push(host);
    return host;
  }

  /** A cluster of so many; n1 founds it. */
  async form(count: number): Promise<Host[]> {
    const first = await this.add("n1");
    await first.up();
    for (let i = 2; i <= count; i++) await (await this.add(`n${i}`)).join(first);
    // Plain join tokens give a vote to the first three nodes only.
    for (let i = 4; i <= count; i++) await first.must("node", "set", `n${i}`, "--voter");
    return this.all;
  }

  async close(): Promise<void> {
    for (const host of this.all) await host.kill();
    // Keepers outlive their agents, and an upgrade starts an agent of its own.
    await removeDaemons(this.root);
  }
}

export class Host {
  readonly name: string;
  readonly data: string;
  readonly api: string;
  readonly #listen: number;
  program: readonly string[];
  #process: ChildProcess | null = null;
  /** What its agent has logged. */
  log = "";

  constructor(name: string, data: string, port: number, program: readonly string[]) {
    this.name = name;
    this.data = data;
    this.#listen = port;
    this.api = `127.0.0.1:${port}`;
    this.program = program;
  }

  /** `flags`: further ones of `roost up`. */
  async up(...flags: string[]): Promise<void> {
    await this.#start(["up", ...this.#place(), ...flags]);
  }

  async join(at: Host, ...flags: string[]): Promise<void> {
    const token = (await at.must("token", "create")).trim();
    await this.#start(["join", ...(await this.tokenFlags(token)), ...this.#place(), ...flags]);
    await this.until("ready", async () => {
      const nodes = JSON.parse(await this.must("--stale", "node", "list", "-o", "json")) as { name: string; state: string }[];
      return nodes.find((node) => node.name === this.name)?.state === "ready";
    });
  }

  /** `roost join` on a node that has its identity already. */
  async rejoin(...flags: string[]): Promise<void> {
    await this.#start(["join", ...this.#place(), ...flags]);
  }

  /** A token is in no command line. */
  async tokenFlags(token: string): Promise<string[]> {
    const file = `${this.data}.token`;
    await writeFile(file, token, { mode: 0o600 });
    return ["--token-file", file];
  }

  /** Resolves with the exit code of an agent that ends by itself. */
  async runUntilExit(): Promise<number> {
    const child = this.#spawn(["up", ...this.#place()]);
    return await new Promise((resolve) => child.once("exit", (code) => resolve(code ?? -1)));
  }

  /** Resolves with the exit code of the agent that runs, once it has ended by itself. */
  async waitForExit(): Promise<number> {
    const child = this.#process;
    if (child === null) throw new Error(`${this.name}: no agent was started`);
    if (child.exitCode === null) await new Promise((resolve) => child.once("exit", resolve));
    return child.exitCode ?? -1;
  }

  async kill(): Promise<void> {
    const child = this.#process;
    this.#process = null;
    if (child === null || child.exitCode !== null || child.signalCode !== null) return;
    const over = new Promise<void>((resolve) => child.once("exit", () => resolve()));
    child.kill("SIGKILL");
    await over;
  }

  get place(): string[] {
    return this.#place();
  }

  async roost(...words: string[]): Promise<HostResult> {
    const [program, ...before] = this.program;
    const child = spawn(program ?? "", [...before, ...words], {
      env: { ...process.env, ROOST_DATA: this.data, ROOST_ETC: `${this.data}-etc`, NODE_OPTIONS: "--disable-warning=ExperimentalWarning" },
      stdio: ["ignore", "pipe", "pipe"],
    });
    const ran: HostResult = { code: -1, out: "", err: "" };
    child.stdout.on("data", (data: Buffer) => (ran.out += data.toString()));
    child.stderr.on("data", (data: Buffer) => (ran.err += data.toString()));
    ran.code = await new Promise((resolve) => child.once("close", (code) => resolve(code ?? -1)));
    return ran;
  }

  async must(...words: string[]): Promise<string> {
    const ran = await this.roost(...words);
    if (ran.code !== 0) throw new Error(`${this.name}: roost ${words.join(" ")}: ${ran.code}\n${ran.err}${ran.out}`);
    return ran.out;
  }

  /** Lines of `roost events --follow`, as they come. */
  follow(from: number, lines: object[], endpoint: Host = this): () => void {
    const [program, ...before] = this.program;
    const child = spawn(program ?? "", [...before, "events", "--from-revision", String(from), "--follow", "-o", "json"], {
      env: { ...process.env, ROOST_DATA: endpoint.data },
      stdio: ["ignore", "pipe", "ignore"],
    });
    let rest = "";
    child.stdout.on("data", (data: Buffer) => {
      const parts = (rest + data.toString()).split("\n");
      rest = parts.pop() ?? "";
      for (const part of parts) lines.push(JSON.parse(part) as object);
    });
    return () => void child.kill("SIGKILL");
  }

  async until(what: string, holds: () => Promise<boolean>, limitMs = START_LIMIT_MS): Promise<void> {
    const endMs = Date.now() + limitMs;
    for (;;) {
      let last = "";
      try {
        if (await holds()) return;
      } catch (thrown) {
        last = (thrown as Error).message;
      }
      if (Date.now() > endMs) throw new Error(`${this.name}: not ${what} within ${limitMs} ms; ${last}\n${this.log.slice(-2_000)}`);
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }

  #place(): string[] {
    return ["--data", this.data, "--name", this.name, "--listen", `127.0.0.1:${this.#listen}`];
  }

  #spawn(words: string[]): ChildProcess {
    const [program, ...before] = this.program;
    const [command = "", ...flags] = words;
    const all = [...before, command, "--foreground", ...dropOverridden(["--driver", "simulated", "--guardian", "none", ...flags])];
    const child = spawn(program ?? "", all, {
      env: {
        ...process.env,
        ...daemonEnvironment(process.env),
        ROOST_ETC: `${this.data}-etc`,
        NODE_OPTIONS: "--disable-warning=ExperimentalWarning",
      },
      stdio: ["ignore", "pipe", "pipe"],
    });
    const note = (data: Buffer): void => void (this.log += data.toString());
    child.stdout?.on("data", note);
    child.stderr?.on("data", note);
    this.#process = child;
    return child;
  }

  async #start(words: string[]): Promise<void> {
    const child = this.#spawn(words);
    await this.until("serving", async () => {
      if (child.exitCode !== null) throw new Error(`ended with ${child.exitCode}`);
      // Starting the CLI again and again would take a whole core from the agent that is starting.
      const socket = connect(join(this.data, "roost.sock"));
      await once(socket, "connect").finally(() => socket.destroy());
      return (await this.roost("--stale", "cluster", "show", "--timeout", "2s")).code === 0;
    });
  }
}

/** Keeps the last of each flag that a test may override, because roost rejects a repeated one. */
function dropOverridden(words: readonly string[]): string[] {
  const isOverridden = (at: number): boolean =>
    /^--(driver|guardian|listen|name|data)$/.test(words[at] ?? "") && words.lastIndexOf(words[at]!) > at;
  return words.filter((_word, at) => !isOverridden(at) && !isOverridden(at - 1));
}
