/** Manages the keeper process: its files, finding and starting it, and killing a hung one. */
import { mkdirSync } from "node:fs";
import { createConnection } from "node:net";
import { join } from "node:path";
import { sleep } from "../../base/async/timeout.ts";
import { type DetachedProcess, startDetached } from "../../base/process/detached.ts";
import { NO_EXTRA_CAS } from "../../base/process/environment.ts";
import { withHighPriority } from "../../base/process/priority.ts";
import { readPidFile, sendSignal } from "../../base/process/pid.ts";
import { RoostError, unavailable } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";

export interface KeeperPaths {
  runDir: string;
  socket: string;
  /** The PID file of the keeper that owns the socket. */
  pid: string;
  /** The file that the guardian reads (guardian.ts). */
  feed: string;
  log: string;
  /** The keeper's records of stopped VMs (agent/runs/records.ts). */
  runs: string;
}

export function keeperPaths(dataDir: string): KeeperPaths {
  const runDir = join(dataDir, "run");
  return {
    runDir,
    socket: join(runDir, "keeper.sock"),
    pid: join(runDir, "keeper.pid"),
    feed: join(runDir, "guardian"),
    log: join(runDir, "keeper.log"),
    runs: join(dataDir, "runs", "keeper.log"),
  };
}

const TICK_MS = 100;

/**
 * True if a keeper answers on the directory's socket within the limit. The limit is counted in ticks of this thread, so that a starved agent
 * does not blame its own delay on a healthy keeper, and kill it.
 */
export async function pingKeeper(dataDir: string, limitMs: number): Promise<boolean> {
  return await new Promise((resolve) => {
    const socket = createConnection(keeperPaths(dataDir).socket);
    const finish = (answers: boolean): void => {
      clearInterval(timer);
      socket.destroy();
      resolve(answers);
    };
    let leftMs = limitMs;
    const timer = setInterval(() => {
      leftMs -= TICK_MS;
      if (leftMs <= 0) finish(false);
    }, TICK_MS);
    socket.on("connect", () => socket.write(`${JSON.stringify({ id: 1, request: { op: "list" } })}\n`));
    socket.on("data", () => finish(true));
    socket.on("error", () => finish(false));
    socket.on("close", () => finish(false));
  });
}

/** Kills an unresponsive keeper, because two would write the same feed. The guardian still enforces the deadline of its domains. */
export async function killStaleKeeper(dataDir: string, log: Logger): Promise<void> {
  const stale = await readPidFile(keeperPaths(dataDir).pid);
  if (stale === null || stale.pid === process.pid) return;
  log.warn("killing unresponsive keeper", { pid: stale.pid });
  sendSignal(stale.pid, "SIGKILL");
}

/**
 * How long to wait for a request, then for a ping before the keeper is replaced, and then for the new one. On a busy host, a slow keeper
 * recovers sooner than a new one starts, and a new one cannot extend the deadline until the agent has registered every VM again. So the limits
 * grow with the time that there is. The shortest ones cover a stall of 2 s, and replace a hung keeper before the default deadline.
 */
export function getKeeperLimits(stallLimitMs: number): { requestMs: number; patienceMs: number; timeoutMs: number } {
  const scale = Math.min(Math.max(stallLimitMs / 4_000, 1), 15);
  return { requestMs: 1_000 * scale, patienceMs: 1_500 * scale, timeoutMs: Math.max(10_000, 2_000 * scale) };
}

/** One malloc arena and a small thread pool save megabytes. Four threads suffice even if two hang. */
const LOW_MEMORY_ENV = { MALLOC_ARENA_MAX: "1", UV_THREADPOOL_SIZE: "4", ...NO_EXTRA_CAS };

/** Runs a command under the host's service manager, with extra environment variables. Resolves once it has started. */
export type ServiceRunner = (command: readonly string[], env: Readonly<Record<string, string>>) => Promise<DetachedProcess>;

export interface SpawnOptions {
  dataDir: string;
  /** Program and arguments of `roost keeper …`. */
  command: readonly [string, ...string[]];
  /** If absent, the keeper runs as a detached process. */
  asService?: ServiceRunner;
  /** How long a keeper may take to answer, and a new one to start. */
  patienceMs?: number;
  timeoutMs: number;
  log: Logger;
}

/**
 * Makes sure that a keeper serves the data directory. A keeper that answers is kept; one that hangs
 * is killed. A new one is started detached, so that it survives its parent.
 * @throws `timeout` if the new keeper does not answer in time, `unavailable` if it cannot be started
 */
export async function ensureKeeper(options: SpawnOptions): Promise<"kept" | "started"> {
  const { dataDir, patienceMs = getKeeperLimits(0).patienceMs, log } = options;
  if (await pingKeeper(dataDir, patienceMs)) return "kept";
  await killStaleKeeper(dataDir, log);
  const paths = keeperPaths(dataDir);
  mkdirSync(paths.runDir, { recursive: true, mode: 0o700 });
  const { asService, command } = options;
  const keeper = await (asService?.(withHighPriority(command), LOW_MEMORY_ENV) ??
    startDetached(withHighPriority(command), { privileges: PRIVILEGES.keeper, logPath: paths.log, env: LOW_MEMORY_ENV }));
  const endMs = performance.now() + options.timeoutMs;
  while (performance.now() < endMs && keeper.exitReason() === null) {
    if (await pingKeeper(dataDir, patienceMs)) return "started";
    await sleep(20);
  }
  const ended = keeper.exitReason();
  if (ended !== null) throw unavailable("keeper-unreachable", `the keeper ${ended}`, `see the log: ${paths.log}`);
  throw new RoostError({ kind: "timeout", what: "starting the keeper", afterMs: options.timeoutMs });
}
