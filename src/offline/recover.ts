/**
 * `roost cluster recover`: after a permanent loss of quorum, one node continues alone in a new cluster generation. It runs while the agent is
 * stopped. The result is computed in memory and stored with one synced write, so after a crash the node is either unchanged or recovered, and the
 * command can be repeated.
 */
import { join } from "node:path";
import { deferAsync } from "../base/defer.ts";
import { asRoostError, damaged, notFound, precondition, type RoostError } from "../base/errors.ts";
import { newSecret } from "../base/ids.ts";
import { createLogger } from "../base/log.ts";
import type { TlsIdentity } from "../base/rpc/rpc.ts";
import { createClient } from "../base/rpc/client.ts";
import { applyBatch } from "../cluster/apply-batch.ts";
import { loadIdentity, saveIdentity } from "../cluster/joining/identity.ts";
import { rebuild } from "../cluster/persistence/rebuild.ts";
import { newIdentity } from "../cluster/certificates/signing.ts";
import { identifyNode } from "../base/rpc/server-certificates.ts";
import { toCommittedEntries } from "../cluster/consensus/log/applier.ts";
import type { RecoverNode, RecoverOptions, RecoverReport } from "../model/cluster/offline-reports.ts";
import { StateDb } from "../cluster/persistence/state-db.ts";
import { nextGeneration } from "../model/cluster/cluster.ts";
import type { Node } from "../model/node/node.ts";
import { LevelLog } from "../raft/storage/leveldb.ts";
import type { Position, RowChange, State } from "../state/state.ts";
import { type PeerReport, requireRecoverable } from "./recover-preconditions.ts";
import { readRecoveryKey, unlockVault } from "./unlock-secrets.ts";

/** How long to wait for other nodes. A slow one may have newer data than this node. */
const INSPECT_TIMEOUT_MS = 10_000;
const SHOW_TIMEOUT_MS = 3_000;

export async function recover(options: RecoverOptions): Promise<RecoverReport> {
  const { dataDir, acceptLoss, off, yes } = options;
  const identity = await loadIdentity(dataDir);
  if (identity === null)
    throw precondition("no-node-data", `no node data found in ${dataDir}`, "specify the node's data directory with `--data`");
  await using db = await StateDb.open(join(dataDir, "state"));
  const { state, position } = await db.load();
  const log = await replayLog(dataDir, state, position);
  const { cluster } = state;
  const me = state.nodes.get(identity.nodeId);
  if (cluster === null || me === undefined)
    throw precondition("no-state", `node ${identity.name} has no cluster state`, "run the recovery on another node");
  const offIds = off.map((name) => requireNode(state, name).id);
  if (offIds.includes(me.id)) throw precondition("own-node", `${me.name} is the node being recovered, so it cannot be listed in \`--off\``);
  const others = [...state.nodes.values()]
    .filter((node) => node.id !== me.id && node.state !== "removed")
    .toSorted((a, b) => (a.name < b.name ? -1 : 1));
  const vault = await unlockVault(state, me.id, await readRecoveryKey(options.recoveryKeyFile), yes);
  const hasSecrets = vault.canRead(state);
  // Its certificate may have expired while it was down.
  const tls = hasSecrets
    ? await newIdentity({ view: state, cluster, vault, own: identity.tls }, me, { nowMs: Date.now(), serial: newSecret(16) })
    : identity.tls;
  const seen = new Map(await Promise.all(others.map(async (node) => [node.id, await inspect(tls, cluster.id, node)] as const)));
  requireRecoverable(state, identity.name, log, seen, { acceptLoss });
  const known = [cluster.generation, cluster.passedGeneration, identity.leftOut, identity.generation];
  const generation = nextGeneration(Math.max(...known.map((one) => one ?? 0)), me.id);
  const row = (node: Node): RecoverNode => ({
    name: node.name,
    fate: node.id === me.id ? "goes on" : seen.get(node.id) !== null ? "survives" : offIds.includes(node.id) ? "off" : "unknown",
    lastTerm: node.id === me.id ? log.lastTerm : (seen.get(node.id)?.lastTerm ?? null),
    lastIndex: node.id === me.id ? log.lastIndex : (seen.get(node.id)?.lastIndex ?? null),
    vms: state.claimsByNode.get(node.id)?.size ?? 0,
  });
  for (const node of others) {
    if (offIds.includes(node.id) && seen.get(node.id) !== null)
      throw precondition("node-responding", `${node.name} is responding, so it is not powered off`, "remove it from `--off`");
  }
  const report: RecoverReport = {
    done: yes,
    node: me.name,
    clusterId: cluster.id,
    generation,
    lastTerm: log.lastTerm,
    lastIndex: log.lastIndex,
    uncertain: log.uncertain,
    hasSecrets,
    hasClusterStorage: state.ceph.size > 0,
    nodes: [me, ...others].map(row),
  };
  if (!yes) return report;
  if (!hasSecrets && !acceptLoss) throw missingCaKeyError(me.name);
  const command = { generation, keepNodeId: me.id, node: null, off: offIds, why: `recovery on ${me.name}` };
  const rebuilt = rebuild(state, command, { lastTerm: log.hardTerm, nowMs: Date.now(), actor: "user:root" });
  db.write([...log.changes, ...rebuilt.changes], rebuilt.position);
  await db.sync(rebuilt.position);
  const { leftOut: _, ...own } = identity;
  await saveIdentity(dataDir, { ...own, tls, generation });
  return report;
}

/** Returning nodes only trust a proof signed by the CA's key (docs/design/state.md). */
function missingCaKeyError(name: string): RoostError {
  const reason = `${name} cannot decrypt the cluster's secrets, so it cannot prove to the old voters that the cluster was recovered; if they regain quorum, they could start VMs that are already running here`;
  const hint =
    "pass the cluster's recovery key with `--recovery-key-file FILE`; if the key is lost, make sure that no old voter can restart with its existing data directory, then pass `--accept-loss` to continue without the secrets";
  return precondition("secrets-locked", reason, hint);
}

interface LogReplay {
  lastIndex: number;
  lastTerm: number;
  hardTerm: number;
  uncertain: number;
  changes: RowChange[];
}

/** Applies the whole log in memory, including possibly uncommitted entries: without peers, any of them may have been committed. */
async function replayLog(dataDir: string, state: State, position: Position): Promise<LogReplay> {
  const log = await LevelLog.open(join(dataDir, "raft"));
  await using _ = deferAsync(() => log.close());
  const { hardState } = log.initialState();
  // A non-voter may have a log from an earlier time as a peer. Entries that do not belong to the state's history were never committed.
  const isOurs = log.term(state.index) === state.term;
  const isLonger = log.lastIndex() > state.index && (isOurs || log.firstIndex() > state.index + 1);
  const lastIndex = isLonger ? log.lastIndex() : state.index;
  const found = isLonger ? log.entries(state.index + 1, log.lastIndex() + 1, Infinity) : [];
  if (!Array.isArray(found)) throw damaged(`the log in ${dataDir} (entries after ${state.index} are missing)`);
  const uncertain = Math.max(0, lastIndex - Math.max(hardState.commit, state.index));
  // The old membership ends with the recovery, but commands in the log depend on it, such as the one that gives a new voter the secrets.
  const committed = [...toCommittedEntries(found, position.membership)];
  const errors = createLogger({ level: "error", write: (line) => console.error(line), nowMs: Date.now });
  const { changes } = applyBatch(state, position, committed, { onDigestRequest: () => {}, log: errors });
  return { lastIndex, lastTerm: state.term, hardTerm: hardState.term, uncertain, changes };
}

/** What the agent of another node reports about itself, asked with this node's certificate; null without an answer. */
async function inspect(tls: TlsIdentity, clusterId: string, node: Node): Promise<PeerReport | null> {
  using client = createClient({ endpoints: [node.apiAddress], tls });
  try {
    const answer = await client.call("ClusterService", "InspectRaftLog", {}, { timeoutMs: INSPECT_TIMEOUT_MS });
    // Another machine may have its address now.
    return answer.nodeId === node.id && answer.clusterId === clusterId ? { name: node.name, ...answer } : null;
  } catch (thrown) {
    const { kind } = asRoostError(thrown).fault;
    if (kind !== "unavailable" && kind !== "timeout" && kind !== "internal") throw thrown;
    // A node that is up but cannot be queried may have newer data, or a leader.
    if ((await identifyNode(node.apiAddress, tls.ca, SHOW_TIMEOUT_MS)) !== node.id) return null;
    throw precondition(
      "log-unknown",
      `${node.name} is reachable but did not report the state of its log: ${asRoostError(thrown).message}`,
      "check its agent's log (its certificate may have expired), or stop its agent and run `roost cluster recover` there to see how recent its Raft log is",
    );
  }
}

function requireNode(state: State, name: string): Node {
  const node = state.nodes.get(state.nodeIdByName.get(name) ?? name);
  if (node === undefined) throw notFound("node", name, `choose from ${[...state.nodeIdByName.keys()].join(", ")}`);
  return node;
}
