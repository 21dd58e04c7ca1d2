/** How the agent of a lab's node is started and asked: the one place that knows roost's command lines. */
import { dirname, join } from "node:path";
import { daemonEnvironment } from "../../src/base/process/environment.ts";
import { BINARY, binaryStatus } from "./binary.ts";
import { CHECKOUT, NODE } from "./paths.ts";

/** What a command line needs to know of a node. */
export interface NodeLocation {
  name: string;
  /** Address that the agent listens on. */
  ip: string;
  /** Port for agents and API where nodes share one address; null for roost's own default. */
  port: number | null;
  dataDir: string;
}

export type AgentStart =
  /** Founds the cluster. */
  | { kind: "found" }
  | { kind: "join"; token: string; witness?: boolean }
  /** Anything later: the data folder knows the rest. */
  | { kind: "again" };

export interface AgentCommand {
  argv: string[];
  env: Record<string, string>;
}

let looked: string[] | null = null;

/** Where the agent and all commands on the node find what is the node's. What a host notes of its node goes with the lab, its key as well. */
export function nodeDirsEnv({ dataDir }: { dataDir: string }): { ROOST_DATA: string; ROOST_ETC: string } {
  return { ROOST_DATA: dataDir, ROOST_ETC: join(dirname(dataDir), "etc") };
}

/**
 * `dist/roost` if it is built; else the sources, run by Node. ROOST_LAB_AGENT=source|dist, or the path of a binary, decides it.
 * Looked for once. @throws Error if dist/roost is older than its sources: what it did would be taken for what they do.
 */
export function roostCommand(): string[] {
  looked ??= whichRoost(process.env["ROOST_LAB_AGENT"], binaryStatus);
  return looked;
}

export function whichRoost(wish: string | undefined, state: () => ReturnType<typeof binaryStatus>): string[] {
  // The binary's own options (pkg.config.json), and no warnings.
  const flags = ["--disable-warning=ExperimentalWarning", "--max-semi-space-size=8", "--no-parallel-scavenge"];
  const source = [NODE, ...flags, join(CHECKOUT, "src", "main.ts")];
  if (wish === "source") return source;
  if (wish === "dist") return [BINARY];
  if (wish?.startsWith("/") === true) return [wish];
  const found = state();
  if (found === "stale")
    throw new Error("dist/roost is older than its sources: `npm run build` makes it anew, ROOST_LAB_AGENT=source runs the sources");
  return found === "fresh" ? [BINARY] : source;
}

export function agentCommand(
  node: NodeLocation,
  start: AgentStart,
  extra: { args?: string[]; env?: Record<string, string> } = {},
): AgentCommand {
  const listen = node.port === null ? node.ip : `${node.ip}:${node.port}`;
  const introduced = ["--name", node.name, "--listen", listen];
  const words = {
    found: () => ["up", "--data", node.dataDir, ...introduced],
    join: () => {
      const isWitness = start.kind === "join" && start.witness === true;
      return ["join", "--data", node.dataDir, ...introduced, ...(isWitness ? ["--witness"] : [])];
    },
    again: () => ["up", "--data", node.dataDir],
  }[start.kind]();
  return {
    argv: [...roostCommand(), ...words, "--foreground", ...(extra.args ?? [])],
    env: {
      // The service's malloc settings, so that an agent in a lab uses as much memory as a real one.
      ...daemonEnvironment<string>({}),
      ...nodeDirsEnv(node),
      // The lab's shared folder, and what a node in namespaces has of its own.
      ROOST_POOL_FOLDERS: `${dirname(dirname(node.dataDir))},/var/lib/libvirt`,
      ...(start.kind === "join" ? { ROOST_TOKEN: start.token } : {}),
      ...settings(node),
      ...extra.env,
    },
  };
}

/**
 * A node in namespaces has a libvirtd, which may start a moment after the agent and so must not be looked for, and an init
 * that is its guardian. A node on loopback has neither.
 */
function settings(node: NodeLocation): Record<string, string> {
  return node.port === null ? { ROOST_DRIVER: "libvirt", ROOST_GUARDIAN: "file" } : { ROOST_DRIVER: "simulated", ROOST_GUARDIAN: "none" };
}

/** Unix socket on which the node's agent answers its own host's CLI. */
export function agentSocket(node: NodeLocation): string {
  return join(node.dataDir, "roost.sock");
}
