/** Builds the command lines that start and query the agent on a lab node. */
import { dirname, join } from "node:path";
import { daemonEnvironment } from "../../src/base/process/environment.ts";
import { BINARY, binaryStatus } from "./binary.ts";
import { CHECKOUT, NODE } from "./paths.ts";

/** The node properties that a command line depends on. */
export interface NodeLocation {
  name: string;
  /** Address that the agent listens on. */
  ip: string;
  /** Port for agents and API where nodes share one address; null for roost's own default. */
  port: number | null;
  dataDir: string;
}

export type AgentStart =
  /** Creates the cluster. */
  | { kind: "found" }
  | { kind: "join"; token: string; witness?: boolean }
  /** Restarts with the options stored in the data directory. */
  | { kind: "again" };

export interface AgentCommand {
  argv: string[];
  env: Record<string, string>;
}

let looked: string[] | null = null;

/** The node's directories. ROOST_ETC is inside the lab too, so that the host's record of the node and its key are deleted with it. */
export function nodeDirsEnv({ dataDir }: { dataDir: string }): { ROOST_DATA: string; ROOST_ETC: string } {
  return { ROOST_DATA: dataDir, ROOST_ETC: join(dirname(dataDir), "etc") };
}

/**
 * Uses `dist/roost` if it exists, or else the sources. ROOST_LAB_AGENT overrides this with `source`, `dist` or a path. The result is cached.
 * @throws Error if dist/roost is older than its sources, because testing it would be misleading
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
    throw new Error("dist/roost is older than its sources: `npm run build` rebuilds it, or set ROOST_LAB_AGENT=source to run from source");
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
      ...daemonEnvironment(),
      ...nodeDirsEnv(node),
      // The lab's shared directory, and the private directory of a namespaced node.
      ROOST_POOL_DIRS: `${dirname(dirname(node.dataDir))},/var/lib/libvirt`,
      ...(start.kind === "join" ? { ROOST_TOKEN: start.token } : {}),
      ...settings(node),
      ...extra.env,
    },
  };
}

/**
 * A namespaced node has a libvirtd and an init that acts as its guardian. libvirtd may start after the agent, so the driver is set
 * explicitly instead of detected. A loopback node has neither.
 * Guests are emulated unless the lab's `agentArgs` say otherwise, so that a test behaves alike whether or not the machine's KVM works.
 */
function settings(node: NodeLocation): Record<string, string> {
  return node.port === null
    ? { ROOST_DRIVER: "libvirt", ROOST_GUARDIAN: "file", ROOST_ACCELERATION: "emulation" }
    : { ROOST_DRIVER: "simulated", ROOST_GUARDIAN: "none" };
}

/** The Unix socket on which the agent serves the local CLI. */
export function agentSocket(node: NodeLocation): string {
  return join(node.dataDir, "roost.sock");
}
