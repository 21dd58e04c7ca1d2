/** `roost up` and `roost join`: from flags to a daemon that serves, in the foreground or detached. */
import { existsSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { sleep } from "../../base/async/timeout.ts";
import { runsOnHost, checkHypervisor } from "../../hypervisor/drivers.ts";
import { KeeperClient } from "../../agent/keeper/client.ts";
import { systemClock } from "../../base/clock.ts";
import { startIdleGc, tuneV8ForDaemon } from "../../base/process/gc.ts";
import {
  type ConfigKey,
  configPaths,
  fileKey,
  flagName,
  LOG_KEYS,
  type SavedOptions,
  type NodeConfig,
  resolveConfig,
  socketPath,
} from "../../model/node/config.ts";
import { asRoostError, precondition, RoostError, throwIfInvalid } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { createProcessLogger, exitNow, setProcessName } from "../../base/process/self.ts";
import type { Logger, LogLevel } from "../../base/log.ts";
import { lowerHelperPriority, setOomScore } from "../../base/process/priority.ts";
import { createClient } from "../../base/rpc/client.ts";
import { readConfigFile } from "../../base/text/yaml.ts";
import { type ConfirmAbandon, otherClusterError, stopIfEmpty, unmarkDefaultPool } from "./abandon.ts";
import { type Daemon, startDaemon } from "../daemon.ts";
import { logLocation, isServing, startAgent, waitForNodeReady } from "./detached.ts";
import { type HostFinding, hostFindings, inspectHostFirewalls, inspectHost } from "../host/preflight.ts";
import { markHost, requireDataDirPresent, requireDataDirTrusted, requireNoForeignFiles } from "../host/data-directory.ts";
import { listIgnoredFlags, listRestartFlags, loadSavedOptions, saveOptions } from "./options.ts";
import { expiresAtMs } from "../../cluster/certificates/ca.ts";
import { requireNotCloned } from "../../cluster/joining/clone-detection.ts";
import { bootstrapCluster, joinByToken, requirePortsFree } from "../../cluster/joining/bootstrap.ts";
import { loadOrCreateNodeKey } from "../../cluster/secrets/node-key.ts";
import { newRecoveryKey } from "../../cluster/secrets/recovery-key.ts";
import {
  deleteJoinFiles,
  type Identity,
  loadIdentity,
  readIdentity,
  saveIdentity,
  updateIdentity,
} from "../../cluster/joining/identity.ts";
import { isJoinToken, parseToken, type JoinTokenPayload } from "../../cluster/joining/tokens.ts";
import { requestNewCertificate, hasDifferentCa, readmit, parseReadmitToken } from "./readmit.ts";
import { nodeRemovedError } from "../../model/node/node.ts";
import { type RunningAgent, findRunningAgent, requireNoOtherAgent } from "./pid-file.ts";
import { PROGRAM_LEVEL } from "../../state/feature-levels.ts";
import { resumeInterruptedUpgrade } from "../upgrade/resume.ts";
import { hasPreviousLevel, restorePreviousLevel } from "../upgrade/switch/data.ts";
import { chooseOrder, planUnorderedStart } from "../upgrade/switch/launcher.ts";
import { isService, lacksService } from "../systemd/systemd.ts";
import { installNpmService } from "./npm-package.ts";
import { resolveLinks } from "../../base/files/no-follow.ts";
import { confirmJoin } from "../../cluster/joining/join.ts";
import { formatBaselineHint } from "../../model/vm/cpu-model.ts";
import { readUserText } from "../../base/files/user-files.ts";

export interface StartOptions {
  flags: Partial<Record<ConfigKey, string>>;
  configFile: string | null;
  foreground: boolean;
}

const SETTLE_TIMEOUT_MS = 15_000;
const SETTLE_POLL_MS = 100;
const RESTART_DELAY_MS = 2_000;
/** How long to watch a starting node for a report that it was removed. */
const REMOVAL_CHECK_MS = 1_500;
/** Each file operation on a hung mount occupies a libuv thread, and LevelDB needs threads too. */
const FILE_THREADS = "16";
/** How long the daemon may take to exit once it is stopping. */
const STOP_TIMEOUT_MS = 15_000;

const CERT_EXPIRED_MESSAGE =
  "this node's certificate has expired. If the node was offline at the time, run `roost join` here with a token from `roost token create`. Otherwise, the certificate will be renewed automatically";

export async function up(options: StartOptions & { clusterName: string | null }): Promise<number> {
  const { values: config, kept } = await prepareStart(options);
  const found = await readIdentity(config.data);
  const known = found?.identity ?? null;
  if (known?.removed === true) throw nodeRemovedError(known.name, "as reported by other nodes");
  // Shown only on the terminal. An agent in the foreground writes to a log, where the token must not appear.
  const recovery = known === null && !options.foreground ? newRecoveryKey() : null;
  if (known === null) {
    const keys = {
      keyOf: (nodeId: string) => loadOrCreateNodeKey(nodeId, process.env),
      ...(recovery === null ? {} : { recovery: recovery.publicKey }),
    };
    requireNoLeftovers(config.data);
    await requireNoForeignFiles(config.data);
    await requireDataDirPresent(config.data, process.env, { anew: false });
    await requirePortsFree(config);
    await saveIdentity(config.data, await bootstrapCluster(config, options.clusterName, Date.now(), keys));
    // Before anything can fail or be interrupted: an agent that is only slow, or the next `roost up`, creates the cluster with this key.
    if (recovery !== null) print(formatRecoveryKey(recovery.text));
  } else if (await isAlreadyRunning(config, known, options)) return 0;
  // Before a log or an option is written.
  if (found !== null && found.format !== PROGRAM_LEVEL && !options.foreground) await planUnorderedStart(config.data, found);
  if (known !== null) await requireNotCloned(known, config.data);
  if (known?.witness !== true) await warnIfNoHypervisor(config);
  await warnAboutFirewalls(config);
  if (options.foreground) return await runForeground(config, kept, known === null ? "founded" : "started");
  await startAgent(config, kept, options.configFile);
  await (known === null ? waitForBootstrap(config) : requireNotRemoved(config));
  if (known?.witness !== true) await warnAboutHost(config);
  if (known !== null && expiresAtMs(known.tls.cert) < Date.now()) process.stderr.write(`warning: ${CERT_EXPIRED_MESSAGE}\n`);
  print(known === null ? joinHint(config) : `Node ${known.name} is up. Run \`roost status\` to see the cluster.\n`);
  return 0;
}

/** The operator's next command needs the node's pool. A node that is late is only a warning. */
async function waitForBootstrap(config: NodeConfig): Promise<void> {
  const founder = await loadIdentity(config.data);
  if (founder === null) return;
  const notReady = await waitForNodeReady(config, founder.nodeId).catch(ignore("timeout", "not ready yet"));
  // A missing hypervisor was already reported.
  if (notReady !== null && (await checkHypervisor(config)) === null)
    process.stderr.write(`warning: the node is ${notReady}\n  see the log: ${logLocation(config)}\n`);
}

/**
 * Returns true if there is nothing to start.
 * @throws RoostError `invalid` for flags that would have no effect; `precondition` if the running agent is unresponsive, or if a second one
 * is requested in the foreground
 */
async function isAlreadyRunning(config: NodeConfig, known: Identity, { flags, foreground }: StartOptions): Promise<boolean> {
  const { running, answers } = await waitForStableAgent(config);
  const runs = running !== null || answers;
  const violations = listIgnoredFlags(known, flags, runs);
  if (foreground && !runs) {
    // A service manager runs this at boot. An option that used to be valid must not prevent the start.
    for (const { field, message } of violations) process.stderr.write(`warning: ignoring ${field}: it ${message}\n`);
    return false;
  }
  if (runs) violations.push(...listRestartFlags(running?.options ?? null, flags));
  throwIfInvalid(violations, "nothing was started or changed");
  if (!runs) return false;
  const who = `the agent on node ${known.name}${running === null ? "" : ` (process ${running.pid})`}`;
  if (!answers) {
    const reason = `${who} is already running but is not responding`;
    throw precondition("agent-unresponsive", reason, `see the log: ${logLocation(config)}`);
  }
  if (foreground) throw precondition("agent-running", `${who} is already running`, "stop it with `roost down`");
  print(`Nothing to do: ${who} is already running.\n`);
  return true;
}

/** Waits for an agent that is starting or stopping, because `roost down && roost up` is the way to restart. */
async function waitForStableAgent(config: NodeConfig): Promise<{ running: RunningAgent | null; answers: boolean }> {
  for (const endMs = Date.now() + SETTLE_TIMEOUT_MS; ;) {
    const running = await findRunningAgent(config.data);
    const answers = await isServing(config);
    if (running === null || (answers && running.phase === "running") || Date.now() > endMs) return { running, answers };
    await sleep(SETTLE_POLL_MS);
  }
}

export async function joinWithToken(
  token: string,
  options: StartOptions & { witness?: boolean; abandon?: ConfirmAbandon | false },
): Promise<number> {
  const { values: config, kept } = await prepareStart(options);
  const known = await loadIdentity(config.data);
  const isNode = known !== null && known.removed !== true;
  if (isNode) {
    const { clusterId } = isJoinToken(token) ? parseToken(token) : known;
    if (clusterId === known.clusterId) return await readmitNode(config, kept, options, known, token);
    if (options.abandon === undefined || options.abandon === false) throw otherClusterError(known);
    // Only the agent knows what its cluster has.
    if (!(await waitForStableAgent(config)).answers) await startAgent(config, kept, options.configFile);
    await stopIfEmpty(config, known, options.abandon);
    await waitForStableAgent(config);
  }
  if (known === null) {
    requireNoLeftovers(config.data);
    await requireNoForeignFiles(config.data);
    await requireDataDirPresent(config.data, process.env, { anew: true });
  }
  await requirePortsFree(config);
  await warnAboutFirewalls(config);
  const identity = await joinByToken(config, token, options.witness);
  // Not earlier: until the cluster has accepted the host again, the old node's data may still be needed.
  if (isNode) await unmarkDefaultPool(config);
  if (known !== null) await deleteJoinFiles(config.data);
  await saveIdentity(config.data, identity);
  if (identity.witness !== true) await warnIfNoHypervisor(config);
  if (options.foreground) return await runForeground(config, kept, "joined");
  await startAgent(config, kept, options.configFile);
  const notReady = await waitForNodeReady(config, identity.nodeId).catch((thrown: unknown) => {
    const { fault, hint } = asRoostError(thrown);
    const reach = `check that no firewall blocks the other nodes from reaching ${identity.apiAddress} and ${identity.peerAddress}`;
    throw new RoostError(fault, `${reach}; the agent keeps retrying; ${hint}`);
  });
  if (identity.witness !== true) await warnAboutHost(config);
  await warnAboutBaseline(config, identity);
  print(`Node ${identity.name} has joined and is ${notReady ?? "ready"}. Run \`roost status\` to see the cluster.\n`);
  return 0;
}

/** The daemon may already be running. A lapsed node keeps running its VMs, but gets no new ones until it presents the token. */
async function readmitNode(config: NodeConfig, kept: SavedOptions, options: StartOptions, known: Identity, text: string): Promise<number> {
  const token = parseReadmitToken(config, known, text, Date.now());
  if (hasDifferentCa(known.tls, token)) return await readmitWithNewCa(config, kept, options, known, token);
  const back = async (): Promise<void> => {
    await readmit(config, token);
    print(`Node ${known.name} has rejoined the cluster.\n`);
  };
  const runs = await isServing(config);
  if (options.foreground && !runs) {
    back().catch((thrown: unknown) => process.stderr.write(`the token was rejected: ${asRoostError(thrown).message}\n`));
    return await runForeground(config, kept, "started");
  }
  if (!runs) {
    await startAgent(config, kept, options.configFile);
  }
  await back();
  return 0;
}

/** The cluster rotated its CA while this node was offline, so neither side trusts the other. */
async function readmitWithNewCa(
  config: NodeConfig,
  kept: SavedOptions,
  options: StartOptions,
  known: Identity,
  token: JoinTokenPayload,
): Promise<number> {
  if ((await waitForStableAgent(config)).answers) {
    throw precondition(
      "certificate-lapsed",
      `the agent on node ${known.name} is running with a certificate that the cluster no longer accepts`,
      "stop it with `roost down --no-park` (its VMs keep running), then repeat this command",
    );
  }
  await updateIdentity(config.data, { tls: await requestNewCertificate(known, token), formerTls: null });
  if (options.foreground) return await runForeground(config, kept, "started");
  await startAgent(config, kept, options.configFile);
  print(`Node ${known.name} has rejoined the cluster.\n`);
  return 0;
}

/** Runs the daemon on a data directory that has its identity. */
export async function daemon(options: StartOptions): Promise<number> {
  const { values } = await loadConfig(options);
  try {
    return await runForeground(values, null, "started");
  } catch (thrown) {
    // systemd restarts a crashed agent immediately, so one that can never start would spin and use a whole CPU.
    if (isService(values)) await sleep(RESTART_DELAY_MS);
    throw thrown;
  }
}

/** @param kept options to save once the node is running with them; null if the caller saves them */
async function runForeground(config: NodeConfig, kept: SavedOptions | null, how: "founded" | "joined" | "started"): Promise<number> {
  setProcessName("roost");
  const log = createProcessLogger(config.logLevel as LogLevel);
  await requireNoOtherAgent(config.data);
  if ((await readIdentity(config.data))?.identity.switching === "back") await restorePreviousLevel(config.data);
  const found = await readIdentity(config.data);
  if (found === null)
    throw precondition(
      "no-node-data",
      `no node is set up in ${config.data}`,
      "create a cluster with `roost up`, or join one with `roost join`",
    );
  const { format, identity } = found;
  if (identity.removed === true) throw nodeRemovedError(identity.name, "as reported by other nodes");
  const entry = format === PROGRAM_LEVEL ? null : { format, order: await chooseOrder(config.data, found) };
  await resumeInterruptedUpgrade(config.data);
  // Delete only what this start created. The cluster may have accepted the node, and may rely on its log.
  const isBegun = existsSync(join(config.data, "raft"));
  const effects = { log, fatal: (error: unknown) => fatal(log, error), onStopping: () => scheduleForcedExit(log) };
  let running: Daemon;
  try {
    running = await startDaemon(config, identity, effects, entry);
  } catch (thrown) {
    // Until a new level is in use, the keeper belongs to the previous one.
    if (entry === null && identity.switching === undefined && !hasPreviousLevel(config.data)) await stopKeeper(config.data);
    if (isUnconfirmed(identity) && !isBegun) await deleteJoinFiles(config.data);
    throw thrown;
  }
  let isEnding = false;
  const end = (signal: NodeJS.Signals): void => {
    log.info("signal", { signal });
    // No guarantee depends on a clean exit.
    if (isEnding) exitNow(0);
    isEnding = true;
    running.stopOnSignal().catch((thrown: unknown) => fatal(log, thrown));
  };
  process.on("SIGTERM", end).on("SIGINT", end);
  if (identity.joining !== null) {
    try {
      await confirmJoinWithRetry(identity, identity.joining.endpoints, log);
    } catch (thrown) {
      await running.stop();
      if (isUnconfirmed(identity)) await deleteJoinFiles(config.data);
      throw thrown;
    }
    await updateIdentity(config.data, { joining: null });
  }
  if (kept !== null) await saveOptions(config.data, kept);
  await markHost(config.data, identity, process.env, log);
  tuneV8ForDaemon();
  lowerHelperPriority();
  // If the agent were killed, the node's claims could expire, which would stop all of its HA-protected VMs instead of one.
  setOomScore(-900);
  const stopCollecting = startIdleGc(systemClock, () => running.collectGarbage());
  log.info("serving", { node: identity.name, api: identity.apiAddress, data: config.data, how });
  if (how === "founded") print(joinHint(config));
  await running.stopped;
  stopCollecting();
  return 0;
}

/** A failed start may have started the keeper already. The keeper stays only as long as HA VMs run here. */
async function stopKeeper(data: string): Promise<void> {
  const keeper = new KeeperClient({ dataDir: data });
  await keeper.shutdown().catch(ignore("RoostError")); // absent or hung: the next start deals with it
  keeper.close();
}

/** A join that fails leaves nothing behind. A node that existed before keeps its data. */
function isUnconfirmed(identity: Identity): boolean {
  return identity.joining !== null && identity.joining.again !== true;
}

/** Exits after a timeout even if something hangs, such as a call on a dead mount or an open connection. */
function scheduleForcedExit(log: Logger): void {
  const timer = setTimeout(() => {
    log.warn("shutdown timed out; exiting anyway", { afterMs: STOP_TIMEOUT_MS });
    exitNow(0);
  }, STOP_TIMEOUT_MS);
  timer.unref();
}

/** Nothing needs to be written or sent: the log is durable, VMs belong to the hypervisor, and the keeper guards the deadlines. */
function fatal(log: Logger, thrown: unknown): void {
  const error = asRoostError(thrown);
  log.error("fatal", { error: error.message, hint: error.hint, stack: error.stack });
  exitNow(70);
}

/** The first steps of `roost up` and `roost join`. */
async function prepareStart(options: StartOptions): ReturnType<typeof loadConfig> {
  const loaded = await loadConfig(options);
  if (!options.foreground) for (const message of await installNpmService(loaded.values)) print(`${message}\n`);
  rejectNonServiceFlags(loaded.values, options);
  return loaded;
}

async function loadConfig(options: StartOptions): Promise<{ values: NodeConfig; kept: SavedOptions }> {
  // The first file operation starts the threads, and their number cannot be changed later.
  process.env["UV_THREADPOOL_SIZE"] ??= FILE_THREADS;
  // Temporary files are copied into pools, and those copies follow no links.
  process.env["TMPDIR"] = await resolveLinks(tmpdir());
  const { data } = resolveConfig({ env: process.env, flags: options.flags }).values;
  await requireDataDirTrusted(data);
  const path = options.configFile ?? configPaths(data).find((one) => existsSync(one));
  const file = path === undefined ? {} : readConfigFile(path, await readUserText(path));
  const { values, kept } = resolveConfig({ kept: await loadSavedOptions(data), file, env: process.env, flags: options.flags });
  // The config file may name another one.
  if (values.data !== data) await requireDataDirTrusted(values.data);
  process.env["ROOST_DATA"] = values.data;
  // Read by each part of the program that writes a log of its own: self.ts.
  process.env["ROOST_LOG_FORMAT"] = values.logFormat;
  return { values, kept };
}

/** @throws RoostError `invalid` for options that the host's service takes only from its config file */
function rejectNonServiceFlags(config: NodeConfig, { flags, configFile, foreground }: StartOptions): void {
  if (foreground || !isService(config)) return;
  const path = configPaths(config.data).at(-1) ?? "";
  const violations = [
    ...LOG_KEYS.flatMap((key) =>
      flags[key] === undefined
        ? []
        : [{ field: flagName(key), message: `cannot be passed to the system service; add \`${fileKey(key)}: ${flags[key]}\` to ${path}` }],
    ),
    ...(configFile === null || configFile === path
      ? []
      : [{ field: "--config", message: `the system service only reads ${path}; copy your file to that path` }]),
  ];
  throwIfInvalid(violations, "or run the agent in this shell with `--foreground`");
}

/** A state without an identity means that part of a node is missing. Do not create a new cluster on top of it. */
function requireNoLeftovers(dataDir: string): void {
  for (const name of ["state", "raft"]) {
    if (existsSync(join(dataDir, name))) {
      throw precondition(
        "no-identity",
        `${join(dataDir, name)} exists, but identity.json is missing`,
        "restore identity.json, or use an empty `--data` directory",
      );
    }
  }
}

/** @throws RoostError `precondition` if the node knows that it was removed. A node that is still asking the others counts as up. */
async function requireNotRemoved(config: NodeConfig): Promise<void> {
  const client = createClient({ endpoints: [socketPath(config.data)] });
  const query = client.call("ClusterService", "GetCluster", { consistency: "CONSISTENCY_LINEARIZABLE" }, { timeoutMs: REMOVAL_CHECK_MS });
  const thrown = await query.then(
    () => null,
    (error: unknown) => asRoostError(error),
  );
  client.close();
  if (thrown?.fault.kind === "precondition") throw thrown;
}

function joinHint(config: NodeConfig): string {
  const socket = config.data === "/var/lib/roost" ? "" : `ROOST_SOCKET=${socketPath(config.data)} `;
  return [
    "Your single-node cluster is up. To run a VM:",
    "  roost image import debian-13 --wait",
    "  roost vm create web1 --image debian-13 --ssh-key ~/.ssh/id_ed25519.pub --wait",
    "To add nodes:",
    `  here:           ${socket}roost token create`,
    "  on each host:   roost join   (prompts for the token)",
    "",
  ].join("\n");
}

function formatRecoveryKey(key: string): string {
  return [
    "Cluster recovery key (shown only once). Store it on paper or in a password manager, not on these hosts:",
    `  ${key}`,
    "If all voters are lost, you need this key to restore the cluster from its backups.",
    "Once you have saved it, run `roost cluster recovery-key confirm`. To replace it, run `roost cluster recovery-key create`.",
    "\n",
  ].join("\n");
}

async function warnIfNoHypervisor(config: NodeConfig): Promise<void> {
  const reason = await checkHypervisor(config);
  if (reason !== null) process.stderr.write(`warning: ${reason}\n`);
  if (lacksService(config))
    process.stderr.write("warning: this node will not start automatically at boot\n  run `roost install` to set up the service\n");
}

/** Runs before the agent starts, because a node behind a firewall never becomes ready. */
async function warnAboutFirewalls(config: NodeConfig): Promise<void> {
  for (const closed of await inspectHostFirewalls(config)) process.stderr.write(`warning: ${closed.what}\n  ${closed.do}\n`);
}

/** Warns about things that an operator would otherwise notice only when it is too late. */
async function warnAboutHost(config: NodeConfig): Promise<void> {
  if (!runsOnHost(config.driver)) return;
  const urgent = hostFindings(await inspectHost(config)).filter(
    ({ code }) => code === "kvm" || code === "guardian" || code === "address" || code === "network",
  );
  for (const finding of urgent) process.stderr.write(`warning: ${finding.what}\n  ${finding.do}\n`);
}

async function warnAboutBaseline(config: NodeConfig, { nodeId, name }: Identity): Promise<void> {
  using client = createClient({ endpoints: [socketPath(config.data)] });
  const request = { node: nodeId, consistency: "CONSISTENCY_STALE" } as const;
  // If this fails, `roost doctor` still reports it.
  const answer = await client.call("NodeService", "GetNode", request, { timeoutMs: SETTLE_TIMEOUT_MS }).catch(ignore("RoostError"));
  const cost = answer?.node?.cpuBaselineCost;
  if (cost) process.stderr.write(`warning: node ${name}: ${cost}\n  ${formatBaselineHint(name)}\n`);
}

/** `roost doctor` on a host whose agent is not running. */
export async function checkHost(flags: StartOptions["flags"]): Promise<HostFinding[]> {
  const { values } = await loadConfig({ flags, configFile: null, foreground: false });
  return hostFindings(await inspectHost(values));
}

function print(text: string): void {
  process.stdout.write(text);
}

const CALL_TIMEOUT_MS = 10_000;
const RETRY_MS = 500;

/**
 * The last step of a join: the node confirms that it is serving. The daemon does this itself, so that it also happens after a crash.
 * Retries until the join is confirmed. Throws `precondition` if the cluster rolled it back, so this node was never a member.
 */
export async function confirmJoinWithRetry(identity: Identity, endpoints: string[], log: Logger): Promise<void> {
  for (;;) {
    try {
      await confirmJoin({ ...identity, generation: identity.generation ?? 1, endpoints, peers: [] }, { timeoutMs: CALL_TIMEOUT_MS });
      return;
    } catch (thrown) {
      const error = asRoostError(thrown);
      if (error.fault.kind === "not-found") {
        throw precondition(
          "join-rolled-back",
          "the cluster rolled back this node's join because its token was revoked, or it was not confirmed within five minutes",
          "join again with a new token from `roost token create`",
        );
      }
      log.warn("join not confirmed yet; retrying", { reason: error.message });
      await sleep(RETRY_MS);
    }
  }
}
