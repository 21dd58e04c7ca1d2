/** Runs the DHCP and DNS servers of a node's networks, and reloads them when leases change. */
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import type { Clock } from "../base/clock.ts";
import { ignore } from "../base/failures.ts";
import type { Logger } from "../base/log.ts";
import { killStaleProcess } from "../base/process/pid.ts";
import { PRIVILEGES } from "../base/process/privileges.ts";
import { SupervisedProcess } from "../base/process/supervised.ts";
import { formatCount } from "../base/text/words.ts";
import { type ComponentHealth, degraded, down, healthy } from "../model/health/component.ts";
import { buildResolverFiles, buildServerFiles, type ServerFiles } from "./dnsmasq.ts";
import type { LocalNetwork } from "./fabric.ts";
import { GUARD_DIRECTORY } from "./flush-guard.ts";
import { interfaceNames } from "./interface-names.ts";
import { isDeepEqual } from "../model/vm/validate.ts";
import { removeTree } from "../base/files/runtime-dirs.ts";

export interface DhcpEffects {
  clock: Clock;
  log: Logger;
  /** Command prefix that enters another network namespace; in tests only. */
  enter: readonly string[];
}

type Dnsmasq = SupervisedProcess<typeof PRIVILEGES.dhcpServer>;

/** `upstream` is a copy of the host's resolv.conf, because a jail would not see that file being replaced. */
type Files = ServerFiles & { upstream: string };

interface Server {
  program: Dnsmasq;
  files: Files;
  /** MAC addresses by IP, for all leases since the server started, including those of deleted VMs. */
  given: Map<string, string>;
}

interface WantedServer {
  /** The name of its directory. */
  key: string;
  what: string;
  buildFiles: () => ServerFiles;
  hosts: LocalNetwork["hosts"];
}

export class DhcpServers {
  readonly #dir: string;
  readonly #effects: DhcpEffects;
  /** By the bridge that they serve, followed by the vdc for a resolver. */
  readonly #servers = new Map<string, Server>();

  /** @param dir the servers read their files there, as a non-root user */
  constructor(dir: string, effects: DhcpEffects) {
    this.#dir = dir;
    this.#effects = effects;
  }

  /** Runs a server for exactly these networks. */
  async serve(networks: readonly LocalNetwork[]): Promise<void> {
    const wanted = new Map(networks.flatMap((network) => this.#listServers(network)).map((server) => [server.key, server]));
    for (const key of await this.#listKeys()) if (!wanted.has(key) && key !== GUARD_DIRECTORY) await this.#stop(key);
    const upstream = wanted.size === 0 ? "" : await readFile("/etc/resolv.conf", "utf8").catch(ignore("ENOENT", ""));
    for (const server of wanted.values()) {
      await this.#serveOne(server, { ...server.buildFiles(), upstream });
      // A vdc can have hundreds of servers, and each lists all of its names.
      await setImmediate();
    }
  }

  /** Returns why the network has no DHCP and DNS, or null. */
  getProblem(network: LocalNetwork): string | null {
    const keys = [undefined, ...(network.resolvers ?? [])].map((resolver) => getServerKey(network, resolver));
    return keys.flatMap((key) => this.#servers.get(key)?.program.problem ?? [])[0] ?? null;
  }

  check(): ComponentHealth | null {
    const { size } = this.#servers;
    if (size === 0) return null;
    const problems = [...this.#servers.values()].flatMap(({ program }) => program.problem ?? []);
    const networks = [...this.#servers.keys()].filter((key) => !key.includes("-")).length;
    if (problems.length === 0) return healthy(`dnsmasq is serving ${formatCount(networks, "network")}`);
    return problems.length === size ? down(problems.join("; ")) : degraded(problems.join("; "));
  }

  #listServers(network: LocalNetwork): WantedServer[] {
    const { name, hosts, resolvers = [] } = network;
    const bridge = getServerKey(network);
    return [
      {
        key: bridge,
        what: `the DHCP and DNS server of network ${name}`,
        buildFiles: () => buildServerFiles(network, join(this.#dir, bridge)),
        hosts,
      },
      ...resolvers.map((resolver) => {
        const key = getServerKey(network, resolver);
        return {
          key,
          what: `a DNS server of network ${name}`,
          buildFiles: () => buildResolverFiles(network, resolver, join(this.#dir, key)),
          hosts: [],
        };
      }),
    ];
  }

  async #serveOne({ key, what, hosts }: WantedServer, files: Files): Promise<void> {
    const dir = join(this.#dir, key);
    const server = this.#servers.get(key);
    if (server !== undefined && !needsRestart(server, files, hosts)) {
      for (const { ip, mac } of hosts) server.given.set(ip, mac);
      if (isDeepEqual(server.files, files)) return;
      await writeFiles(dir, files);
      server.files = files;
      return server.program.reload();
    }
    await server?.program.stop();
    await mkdir(dir, { recursive: true, mode: 0o755 });
    await writeFiles(dir, files);
    const program = this.#createProcess(key, what);
    this.#servers.set(key, { program, files, given: new Map(hosts.map(({ ip, mac }) => [ip, mac])) });
    await program.start();
  }

  async #stop(key: string): Promise<void> {
    await this.#servers.get(key)?.program.stop();
    this.#servers.delete(key);
    // Left by a previous agent.
    await killStaleProcess(pidFilePath(join(this.#dir, key)));
    await removeTree(join(this.#dir, key));
  }

  #createProcess(key: string, what: string): Dnsmasq {
    const dir = join(this.#dir, key);
    // A reload must not kill it while its jail is being set up. It reads its files only after it has installed its own handler.
    const enter = ["env", "--ignore-signal=HUP", ...this.#effects.enter];
    const confinement = { privileges: PRIVILEGES.dhcpServer, enter, files: { trustedReadOnly: [dir] } };
    const args = ["--keep-in-foreground", `--conf-file=${dir}/options`, `--resolv-file=${dir}/upstream`];
    return new SupervisedProcess({ ...confinement, what, program: "dnsmasq", args, pidPath: pidFilePath(dir) }, this.#effects);
  }

  /** The keys of all servers, including those left by a previous agent. */
  async #listKeys(): Promise<string[]> {
    return [...new Set([...this.#servers.keys(), ...(await readdir(this.#dir).catch(ignore("ENOENT", [])))])];
  }
}

function getServerKey(network: LocalNetwork, resolver?: { vdc: string }): string {
  return interfaceNames(network).bridge + (resolver === undefined ? "" : `-${resolver.vdc}`);
}

/** dnsmasq reads its options only at startup. It also remembers leases, and would not reassign an address to another MAC address. */
function needsRestart({ files, given }: Server, { options }: ServerFiles, hosts: WantedServer["hosts"]): boolean {
  return files.options !== options || hosts.some(({ ip, mac }) => (given.get(ip) ?? mac) !== mac);
}

async function writeFiles(dir: string, files: Files): Promise<void> {
  for (const [name, text] of Object.entries(files)) await writeFile(join(dir, name), text as string);
}

function pidFilePath(dir: string): string {
  return join(dir, "pid");
}
