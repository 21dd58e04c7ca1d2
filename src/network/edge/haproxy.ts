/**
 * Runs HAProxy in an edge's namespace. It is a daemon, so it keeps serving while the agent restarts. Members change through its admin socket,
 * which leaves all other connections and the health checks' results alone. Only a change of the settings starts a new process.
 */
import { mkdir, readdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { nullIfGone, nullIfMissing, unavailable } from "../../base/errors.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { killProcessGroup, ProgramError } from "../../base/process/run.ts";
import { type Certificate, CHALLENGE_PATH, CHALLENGE_PORT, findChallenged, listChallengeDomains } from "../../model/edge/certificate.ts";
import { HTTPS_PORT, type Listener, listListeners, type LoadBalancer, type MemberHealth } from "../../model/edge/load-balancer.ts";
import type { EdgeNamespace } from "./namespace.ts";
import { connectSocket } from "../../base/files/runtime-dirs.ts";

export interface Server {
  backend: string;
  /** Its IP address, which is also its name in HAProxy. */
  address: string;
  /** `draining`: it is no longer a member. */
  health: MemberHealth;
  /** It gets new connections. In a new process, that is so even before its first check. */
  isUp: boolean;
  connections: number;
  /** How long it has been in this state, in whole seconds. */
  ageMs: number;
}

export interface Sessions {
  /** Includes those that are waiting for a member. */
  open: number;
  /** Since the process started. */
  total: number;
  /** New ones in the last second. */
  perSecond: number;
}

const STATS_TYPES = { backend: 2, servers: 4 };
const BALANCE = { "round-robin": "roundrobin", "least-connections": "leastconn", "source-hash": "source" } as const;
const CHECK = "check inter 2s fastinter 500ms downinter 1s rise 2 fall 3";
/** Stands for the servers of a backend in the settings, and gives their port and options. */
const MEMBERS_LINE = /^ {2}# Members of (\S+) at (.*)\n/gm;
/** Without idle-close-on-response, a reload closes idle connections just as their clients may be sending the next request. */
const HTTP_OPTIONS = ["mode http", "option idle-close-on-response", "timeout http-request 30s", "timeout client 5m"];
const NOBODY = 65_534;
const MAX_THREADS = 4;
const TIMEOUT_MS = 5_000;
/** A line must fit into HAProxy's buffer of 16 KiB. */
const COMMANDS_PER_LINE = 60;

/** Returns the configuration without the servers. Paths are relative, because the path of a socket is limited to about 100 bytes. */
export function formatSettings(balancer: LoadBalancer, certificates: readonly Certificate[], hasIpv6: boolean): string {
  const { protocol, algorithm, checkPath, drainTimeoutMs, extraPorts = [], proxyProtocol } = balancer;
  // A member that expects the header would fail every check without it.
  const proxy = proxyProtocol === undefined ? "" : ` send-proxy${proxyProtocol === "v2" ? "-v2" : ""} check-send-proxy`;
  const formatBackend = (name: string, port: number, lines: string[]): string =>
    formatSection(`backend ${name}`, [...lines, `# Members of ${name} at ${port} ${CHECK}${proxy}`]);
  // Many servers refuse HTTP/1.0, and a request without a host.
  const host = certificates[0]?.acme?.domains.find((domain) => !domain.startsWith("*")) ?? "localhost";
  const defaults = [
    `balance ${BALANCE[algorithm]}`,
    "hash-type consistent",
    "retries 3",
    "option redispatch 1",
    "timeout connect 2s",
    "timeout check 5s",
    ...["client", "server", "tunnel"].map((side) => `timeout ${side} 1h`),
  ];
  const sections = [
    formatSection("defaults", defaults),
    ...formatFrontends(balancer, certificates, hasIpv6),
    formatBackend("main", balancer.memberPort, [
      ...(protocol === "http" ? ["mode http", "timeout server 5m"] : []),
      ...(checkPath === "" ? [] : ["option httpchk", `http-check send meth GET uri ${checkPath} ver HTTP/1.1 hdr Host ${host}`]),
    ]),
    ...extraPorts.map(({ port, memberPort }) => formatBackend(`extra-${port}`, memberPort, [])),
  ];
  return `global
  uid ${NOBODY}
  gid ${NOBODY}
  chroot empty
  nbthread ${Math.min(MAX_THREADS, availableParallelism())}
  maxconn 10000
  no strict-limits
  hard-stop-after ${drainTimeoutMs}ms
  stats socket unix@admin.sock mode 600 level admin expose-fd listeners
${sections.join("")}`;
}

function formatFrontends(balancer: LoadBalancer, certificates: readonly Certificate[], hasIpv6: boolean): string[] {
  const { protocol, redirectHttp, tlsPort = HTTPS_PORT, allowedSources = [] } = balancer;
  const files = certificates.flatMap((one) => toFileName(one) ?? []);
  const tls = ` ssl ssl-min-ver TLSv1.2 crt ${files.join(" crt ")}${protocol === "http" ? " alpn h2,http/1.1" : ""}`;
  const challenges = certificates.flatMap((one) => formatChallengeRule(one, certificates));
  const location = `https://%[req.hdr(host),field(1,:)]${tlsPort === HTTPS_PORT ? "" : `:${tlsPort}`}%[pathq]`;
  const formatFrontend = (port: number, options: string, lines: string[]): string =>
    formatSection(`frontend port-${port}`, [
      `bind 0.0.0.0:${port}${options}`,
      ...(hasIpv6 ? [`bind :::${port} v6only${options}`] : []),
      ...lines,
    ]);
  const listRules = ({ role, port }: Listener): string[] => {
    const isHttp = protocol === "http" && role !== "extra";
    // The CA is none of the allowed sources, so where it connects, they are checked only after the challenges.
    const isChallenged = isHttp && port === CHALLENGE_PORT && challenges.length > 0;
    return [
      ...(isHttp ? HTTP_OPTIONS : []),
      ...(isChallenged ? challenges : []),
      ...allowedSources.map((source) => `acl allowed src ${source}`),
      allowedSources.length > 0 && `${isChallenged ? "http-request" : "tcp-request connection"} reject unless allowed`,
      // Members trust these headers, so a client must not supply them.
      isHttp && "http-request set-header X-Forwarded-For %[src]",
      isHttp && `http-request set-header X-Forwarded-Proto ${role === "tls" ? "https" : "http"}`,
      role === "plain" && redirectHttp === true && `http-request redirect location ${location} code 308`,
      `default_backend ${role === "extra" ? `extra-${port}` : "main"}`,
    ].filter((line) => line !== false);
  };
  const listeners = listListeners(balancer).filter(({ role }) => role !== "tls" || files.length > 0);
  const frontends = listeners.map((one) => formatFrontend(one.port, one.role === "tls" ? tls : "", listRules(one)));
  if (challenges.length === 0 || listeners.some(({ port }) => port === CHALLENGE_PORT)) return frontends;
  return [...frontends, formatFrontend(CHALLENGE_PORT, "", [...HTTP_OPTIONS, ...challenges, "http-request reject"])];
}

function formatChallengeRule(certificate: Certificate, all: readonly Certificate[]): string[] {
  const { account } = certificate;
  const domains = listChallengeDomains(certificate).filter((domain) => findChallenged(all, domain) === certificate);
  if (domains.length === 0 || account === undefined) return [];
  const condition = `{ path_reg '${CHALLENGE_PATH}' } { req.hdr(host),field(1,:) -i ${domains.join(" ")} }`;
  return [`http-request return content-type text/plain lf-string %[path,field(4,/)].${account.thumbprint} if ${condition}`];
}

function formatSection(heading: string, lines: readonly string[]): string {
  return `${[heading, ...lines].join("\n  ")}\n`;
}

/** A renewal changes the name, and with it the settings. Undefined until it is issued. */
export function toFileName({ issued }: Certificate): string | undefined {
  return issued && `${issued.chainHash}.pem`;
}

export class Haproxy {
  readonly #namespace: EdgeNamespace;
  readonly #configPath: string;

  constructor(namespace: EdgeNamespace) {
    this.#namespace = namespace;
    this.#configPath = join(namespace.dir, "haproxy.cfg");
  }

  /** The settings that were last loaded successfully, also by an earlier agent. */
  async readSettings(): Promise<string | undefined> {
    return (await nullIfMissing(readFile(this.#configPath, "utf8")))?.replaceAll(/^ {2}server .*\n/gm, "");
  }

  /** The next `load` deletes it unless its settings name it. */
  async writeCertificate(file: string, pem: string): Promise<void> {
    await writeFile(join(this.#namespace.dir, file), pem, { mode: 0o600 });
  }

  /**
   * Starts a process, which takes over the listening sockets of a running one. That one exits when its connections have ended.
   * HAProxy takes every server to be up at first, so those that are down start disabled, until `setMembers` adds them like new members.
   * @throws RoostError with the running process still serving
   */
  async load(settings: string, addresses: readonly string[]): Promise<void> {
    const { dir } = this.#namespace;
    const path = `${this.#configPath}.new`;
    await mkdir(join(dir, "empty"), { recursive: true, mode: 0o555 });
    const servers = await this.listServers();
    const addServers = (line: string, backend: string, target: string): string => {
      const down = new Set(servers?.filter((server) => server.backend === backend && !server.isUp).map(({ address }) => address));
      return (
        line + addresses.map((address) => `  server ${address} ${address}:${target}${down.has(address) ? " disabled" : ""}\n`).join("")
      );
    };
    await writeFile(path, settings.replaceAll(MEMBERS_LINE, addServers));
    const pids = await this.#listProcesses();
    const takeOver = servers === null ? [] : ["-x", "admin.sock"];
    const confinement = { privileges: PRIVILEGES.loadBalancer, files: { trusted: [dir] } };
    try {
      await this.#namespace.runWith(confinement, ["haproxy", "-D", "-C", dir, "-f", path, ...takeOver, "-sf", ...pids.map(String)]);
    } catch (thrown) {
      // The first alert names the cause; the last line only says that there was one.
      const alert = thrown instanceof ProgramError ? /^\[ALERT\][^:]*: (.{1,300})/m.exec(thrown.stderr)?.[1] : undefined;
      if (alert === undefined) throw thrown;
      throw unavailable("haproxy-failed", `HAProxy rejected the configuration: ${alert.replaceAll(`${dir}/`, "")}`);
    }
    await rename(path, this.#configPath);
    for (const file of await readdir(dir)) if (file.endsWith(".pem") && !settings.includes(file)) await rm(join(dir, file));
  }

  /** Returns null if HAProxy is not running. */
  async listServers(): Promise<Server[] | null> {
    const servers = (await this.#readStats(STATS_TYPES.servers))?.map((get) => {
      const health = toHealth(get("status"), get("check_status"));
      const backend = get("# pxname");
      const address = get("svname");
      const isUp = get("status").startsWith("UP");
      return { backend, address, health, isUp, connections: Number(get("scur")), ageMs: Number(get("lastchg")) * 1_000 };
    });
    return servers ?? null;
  }

  /** In HTTP mode, each request is a session. Returns null if HAProxy is not running. */
  async readSessions(): Promise<Sessions | null> {
    const backends = await this.#readStats(STATS_TYPES.backend);
    const sum = (column: string): number => backends!.reduce((total, get) => total + Number(get(column)), 0);
    return backends && { open: sum("scur"), total: sum("stot"), perSecond: sum("rate") };
  }

  /** Returns a function for each row that reads a column by its name. */
  async #readStats(type: number): Promise<((column: string) => string)[] | null> {
    const answer = await this.#send(`show stat -1 ${type} -1`).catch(async (error: NodeJS.ErrnoException) => {
      // Nothing is listening. After a timeout or any other error, HAProxy may well be serving.
      if (error.code === "ENOENT" || error.code === "ECONNREFUSED" || (await this.#listProcesses()).length === 0) return null;
      throw unavailable("haproxy-failed", `HAProxy is not responding: ${error.message}`);
    });
    if (answer === null) return null;
    const [header = "", ...rows] = answer.trim().split("\n");
    if (!header.startsWith("# ")) throw unavailable("haproxy-failed", `HAProxy sent no statistics: ${header.slice(0, 200)}`);
    const columns = header.split(",");
    return rows.map((row) => row.split(",")).map((cells) => (column) => cells[columns.indexOf(column)] ?? "");
  }

  /**
   * Makes these addresses the members. A former member stays in maintenance mode until the next `load`, because HAProxy cannot delete a
   * server that has connections, and some versions crash if it has idle ones.
   */
  async setMembers(addresses: readonly string[], servers: readonly Server[], drainTimeoutMs: number): Promise<void> {
    const backends = [...((await this.readSettings()) ?? "").matchAll(MEMBERS_LINE)];
    const commands = backends.flatMap(([, backend = "", target = ""]) => {
      const own = servers.filter((server) => server.backend === backend);
      return planMembers({ backend, target, drainTimeoutMs }, addresses, own);
    });
    while (commands.length > 0) {
      const reply = await this.#send(commands.splice(0, COMMANDS_PER_LINE).join(";"));
      const error = reply.replaceAll("New server registered.", "").trim();
      if (error !== "") throw unavailable("haproxy-failed", `HAProxy rejected a member: ${error.slice(0, 200)}`);
    }
  }

  async stop(): Promise<void> {
    for (const pid of await this.#listProcesses()) killProcessGroup(pid, "SIGKILL");
  }

  /** Finds them by their arguments, because a PID file would miss those that are still finishing their connections. */
  async #listProcesses(): Promise<number[]> {
    const pids: number[] = [];
    for (const pid of (await readdir("/proc")).filter((name) => /^\d+$/.test(name))) {
      const command = (await nullIfGone(readFile(`/proc/${pid}/cmdline`, "utf8"))) ?? "";
      if (command.startsWith(`haproxy\0-D\0-C\0${this.#namespace.dir}\0`)) pids.push(Number(pid));
    }
    return pids;
  }

  async #send(line: string): Promise<string> {
    const socket = connectSocket(join(this.#namespace.dir, "admin.sock"), { signal: AbortSignal.timeout(TIMEOUT_MS) });
    socket.write(`${line}\n`);
    return await text(socket);
  }
}

function planMembers(
  { backend, target, drainTimeoutMs }: { backend: string; target: string; drainTimeoutMs: number },
  addresses: readonly string[],
  servers: readonly Server[],
): string[] {
  const wanted = new Set(addresses);
  const current = new Map(servers.map(({ address, health }) => [address, health]));
  // A new member waits for its health check, unless it replaces all the members that are taking requests.
  const serving = servers.filter(({ isUp }) => isUp);
  const health = serving.length > 0 && serving.every(({ address }) => !wanted.has(address)) ? "up" : "down";
  const added = addresses.flatMap((address) => {
    if ((current.get(address) ?? "draining") !== "draining") return [];
    const create = current.has(address) ? [] : [`add server ${backend}/${address} ${address}:${target}`];
    const steps = ["state drain", `health ${health}`, "state ready"].map((step) => `set server ${backend}/${address} ${step}`);
    return [...create, `enable health ${backend}/${address}`, ...steps];
  });
  const removed = servers.flatMap(({ address, connections, ageMs }) => {
    if (wanted.has(address)) return [];
    if (current.get(address) !== "draining") return `set server ${backend}/${address} state maint`;
    return connections > 0 && ageMs > drainTimeoutMs ? `shutdown sessions server ${backend}/${address}` : [];
  });
  return [...added, ...removed];
}

/** @param status such as `UP`, `DOWN 1/2` or `MAINT` @param check the last result, such as `L4OK`; `INI` before the first */
function toHealth(status: string, check: string): MemberHealth {
  if (/^(MAINT|DRAIN)/.test(status)) return "draining";
  if (/^(\* )?(INI)?$/.test(check)) return "checking";
  if (status.startsWith("UP")) return "healthy";
  return check.includes("OK") ? "checking" : "unhealthy";
}
