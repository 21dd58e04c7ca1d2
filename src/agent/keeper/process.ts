/** Manages the keeper process: its files, finding and starting it, killing a hung one, and starting its successor. */
import { once } from "node:events";
import { chmodSync, mkdirSync, readFileSync, rmSync } from "node:fs";
import { createConnection, createServer, type Socket } from "node:net";
import { join } from "node:path";
import { sleep, withTimeout } from "../../base/async/timeout.ts";
import { type DetachedProcess, startDetached } from "../../base/process/detached.ts";
import { NO_EXTRA_CAS } from "../../base/process/environment.ts";
import { withHighPriority } from "../../base/process/priority.ts";
import { identifyProcess, isAlive, type ProcessId, readPidFile, sendSignal, writePidFile } from "../../base/process/pid.ts";
import { RoostError, unavailable } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { COMMIT, VERSION } from "../../base/version.ts";
import { type Handover, LineReader } from "./protocol.ts";

export interface KeeperPaths {
  runDir: string;
  socket: string;
  /** The PID file of the keeper that owns the socket. */
  pid: string;
  /** Where the agent waits for a successor, and that one's PID file. */
  successorSocket: string;
  successorPid: string;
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
    successorSocket: join(runDir, "next.sock"),
    successorPid: join(runDir, "keeper-next.pid"),
    feed: join(runDir, "guardian"),
    log: join(runDir, "keeper.log"),
    runs: join(dataDir, "runs", "keeper.log"),
  };
}

/** Identifies the binary of this process. An agent replaces a keeper of any other build. */
export function getBuild(): string {
  return `${VERSION} (commit ${COMMIT})`;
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
  const paths = keeperPaths(dataDir);
  // A stalled successor would take over later, with registrations that are outdated by then.
  const stale = [await readPidFile(paths.pid), await readPidFile(paths.successorPid)];
  for (const pid of new Set(stale.flatMap((keeper) => keeper?.pid ?? []))) {
    if (pid === process.pid) continue;
    log.warn("killing unresponsive keeper", { pid });
    sendSignal(pid, "SIGKILL");
  }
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
  /** See `getKeeperLimits`. */
  requestMs?: number;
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
  const keeper = await spawnKeeper(options);
  const endMs = performance.now() + options.timeoutMs;
  while (performance.now() < endMs && keeper.exitReason() === null) {
    if (await pingKeeper(dataDir, patienceMs)) return "started";
    await sleep(20);
  }
  const ended = keeper.exitReason();
  if (ended !== null) throw unavailable("keeper-unreachable", `the keeper ${ended}`, `see the log: ${paths.log}`);
  throw new RoostError({ kind: "timeout", what: "starting the keeper", afterMs: options.timeoutMs });
}

async function spawnKeeper({ dataDir, asService, command }: SpawnOptions): Promise<DetachedProcess> {
  const logPath = keeperPaths(dataDir).log;
  return await (asService?.(withHighPriority(command), LOW_MEMORY_ENV) ??
    startDetached(withHighPriority(command), { privileges: PRIVILEGES.keeper, logPath, env: LOW_MEMORY_ENV }));
}

/** A successor's first message. The agent talks only to one of its own build, so the rest of this exchange may change in any release. */
export interface SuccessorGreeting {
  pid: number;
  build: string;
  /** The timeout of the watchdog that it would use, or 0. */
  watchdogMs: number;
}

export interface TakeOverMessage {
  /** It has been sent SIGKILL. */
  predecessor: ProcessId;
  handover: Handover;
}

/** A new keeper that has started, and has touched neither the guardian nor the socket. It exits if the agent does. */
export interface Successor extends Omit<SuccessorGreeting, "pid"> {
  /** Kills the old keeper before it returns. Resolves when the successor is responding, or has exited. */
  takeOver(handover: Handover): Promise<void>;
  /** Makes it exit, unless it has taken over. */
  close(): void;
}

/** Nothing depends on a successor while it starts, so even a very busy host gets enough time. */
const SUCCESSOR_TIMEOUT_MS = 60_000;

/** @throws `timeout` if the successor is not ready in time, `unavailable` if it cannot be started */
export async function startSuccessor(options: SpawnOptions, predecessorPid: number, signal: AbortSignal): Promise<Successor> {
  const paths = keeperPaths(options.dataDir);
  const predecessor = identifyProcess(predecessorPid);
  const command = withGuardianOf(predecessorPid, options.command);
  const { socket, greeting } = await acceptSuccessor({ ...options, command: [...command, "--successor"] }, signal);
  const closed = new Promise<void>((resolve) => socket.once("close", () => resolve()));
  const successor = identifyProcess(greeting.pid);
  await writePidFile(paths.successorPid, greeting.pid).catch((error: unknown) => {
    socket.destroy();
    throw error;
  });
  const { requestMs, patienceMs } = { ...getKeeperLimits(0), ...options };
  return {
    ...greeting,
    async takeOver(handover) {
      if (socket.destroyed || !isAlive(successor)) throw unavailable("keeper-unreachable", "the new keeper has exited");
      if (isAlive(predecessor)) sendSignal(predecessor.pid, "SIGKILL");
      socket.write(`${JSON.stringify({ predecessor, handover } satisfies TakeOverMessage)}\n`);
      await withTimeout(closed, requestMs + patienceMs, "handing over to the new keeper");
    },
    close: () => socket.destroy(),
  };
}

/** A successor must feed the same devices, even if the agent's configuration has changed since the old keeper started. */
function withGuardianOf(pid: number, [program, ...words]: SpawnOptions["command"]): SpawnOptions["command"] {
  const old = readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0");
  const guardian = old.find((_, i) => old[i - 1] === "--guardian");
  return [program, ...words.map((word, i) => (words[i - 1] === "--guardian" ? (guardian ?? word) : word))];
}

async function acceptSuccessor(options: SpawnOptions, signal: AbortSignal): Promise<{ socket: Socket; greeting: SuccessorGreeting }> {
  const paths = keeperPaths(options.dataDir);
  const sockets: Socket[] = [];
  const greeted: { socket: Socket; greeting: SuccessorGreeting }[] = [];
  const server = createServer((socket) => {
    sockets.push(socket);
    const reader = new LineReader((value) => greeted.push({ socket, greeting: value as SuccessorGreeting }));
    socket.on("data", (chunk: Buffer) => reader.push(chunk)).on("error", () => socket.destroy());
  });
  try {
    rmSync(paths.successorSocket, { force: true });
    await once(server.listen(paths.successorSocket), "listening");
    chmodSync(paths.successorSocket, 0o600);
    const keeper = await spawnKeeper(options);
    for (const endMs = performance.now() + SUCCESSOR_TIMEOUT_MS; greeted[0] === undefined; await sleep(20)) {
      signal.throwIfAborted();
      const ended = keeper.exitReason();
      if (ended !== null) throw unavailable("keeper-unreachable", `the new keeper ${ended}`, `see the log: ${paths.log}`);
      if (performance.now() >= endMs)
        throw new RoostError({ kind: "timeout", what: "starting the new keeper", afterMs: SUCCESSOR_TIMEOUT_MS });
    }
    return greeted[0];
  } finally {
    server.close();
    // An earlier attempt may have started one too.
    for (const socket of sockets) if (socket !== greeted[0]?.socket) socket.destroy();
  }
}
