/** Runs the DHCP and DNS servers of a node's networks, and reloads them when leases change. */
import { mkdir, readdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { Clock } from "../base/clock.ts";
import type { Logger } from "../base/log.ts";
import { killStaleProcess, SupervisedProcess } from "../base/process/supervised.ts";
import { formatCount } from "../base/text/plural.ts";
import { type ComponentHealth, degraded, down, healthy } from "../model/health/component.ts";
import { type ServerFiles, buildServerFiles } from "./dnsmasq.ts";
import type { LocalNetwork } from "./fabric.ts";
import { GUARD_DIRECTORY } from "./flush-guard.ts";
import { interfaceNames } from "./interface-names.ts";

export interface DhcpEffects {
  clock: Clock;
  log: Logger;
  /** Command prefix that enters another network namespace; in tests only. */
  enter: readonly string[];
}

interface Server {
  program: SupervisedProcess;
  files: ServerFiles;
  /** MAC addresses by IP, for all leases since the server started, including those of deleted VMs. */
  given: Map<string, string>;
}

export class DhcpServers {
  readonly #dir: string;
  readonly #effects: DhcpEffects;
  /** By the bridge that they serve. */
  readonly #servers = new Map<string, Server>();

  /** @param dir the servers read their files there, as a non-root user */
  constructor(dir: string, effects: DhcpEffects) {
    this.#dir = dir;
    this.#effects = effects;
  }

  /** Runs a server for exactly these networks. */
  async serve(networks: readonly LocalNetwork[]): Promise<void> {
    const wanted = new Set(networks.map((network) => interfaceNames(network).bridge));
    for (const bridge of await this.#listBridges()) if (!wanted.has(bridge) && bridge !== GUARD_DIRECTORY) await this.#stop(bridge);
    for (const network of networks) await this.#serveOne(network);
  }

  /** Returns why the network has no DHCP and DNS, or null. */
  getProblem(network: LocalNetwork): string | null {
    return this.#servers.get(interfaceNames(network).bridge)?.program.problem ?? null;
  }

  check(): ComponentHealth | null {
    const { size } = this.#servers;
    if (size === 0) return null;
    const problems = [...this.#servers.values()].flatMap(({ program }) => program.problem ?? []);
    if (problems.length === 0) return healthy(`dnsmasq is serving ${formatCount(size, "network")}`);
    return problems.length === size ? down(problems.join("; ")) : degraded(problems.join("; "));
  }

  async #serveOne(network: LocalNetwork): Promise<void> {
    const { bridge } = interfaceNames(network);
    const dir = join(this.#dir, bridge);
    const files = buildServerFiles(network, dir);
    const server = this.#servers.get(bridge);
    if (server !== undefined && !needsRestart(server, files, network)) {
      for (const { ip, mac } of network.hosts) server.given.set(ip, mac);
      if (server.files.leases === files.leases && server.files.names === files.names) return;
      await writeFiles(dir, files);
      server.files = files;
      return server.program.reload();
    }
    await server?.program.stop();
    await mkdir(dir, { recursive: true, mode: 0o755 });
    await writeFiles(dir, files);
    const program = this.#createProcess(bridge, network.name);
    this.#servers.set(bridge, { program, files, given: new Map(network.hosts.map(({ ip, mac }) => [ip, mac])) });
    await program.start();
  }

  async #stop(bridge: string): Promise<void> {
    await this.#servers.get(bridge)?.program.stop();
    this.#servers.delete(bridge);
    // Left by a previous agent.
    await killStaleProcess(pidFilePath(join(this.#dir, bridge)));
    await rm(join(this.#dir, bridge), { recursive: true, force: true });
  }

  #createProcess(bridge: string, name: string): SupervisedProcess {
    const dir = join(this.#dir, bridge);
    const [program, ...args] = [...this.#effects.enter, "dnsmasq", "--keep-in-foreground", `--conf-file=${dir}/options`];
    return new SupervisedProcess(
      { what: `the DHCP and DNS server of network ${name}`, program, args, pidPath: pidFilePath(dir) },
      this.#effects,
    );
  }

  /** Bridges that have a server, including one left by a previous agent. */
  async #listBridges(): Promise<string[]> {
    return [...new Set([...this.#servers.keys(), ...(await readdir(this.#dir).catch(() => []))])];
  }
}

/** dnsmasq reads its options only at startup. It also remembers leases, and would not reassign an address to another MAC address. */
function needsRestart({ files, given }: Server, { options }: ServerFiles, { hosts }: LocalNetwork): boolean {
  return files.options !== options || hosts.some(({ ip, mac }) => (given.get(ip) ?? mac) !== mac);
}

async function writeFiles(dir: string, files: ServerFiles): Promise<void> {
  for (const [name, text] of Object.entries(files)) await writeFile(join(dir, name), text as string);
}

function pidFilePath(dir: string): string {
  return join(dir, "pid");
}
