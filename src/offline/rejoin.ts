/**
 * `roost cluster rejoin`: a node that a recovery left out starts over with the same identity. Its log and state belong to an old generation, and
 * are moved aside. It then joins like any other node, with the claims that the recovered state gives it.
 */
import { existsSync } from "node:fs";
import { rename } from "node:fs/promises";
import { join } from "node:path";
import { precondition } from "../base/errors.ts";
import { ignore } from "../base/failures.ts";
import { syncPath } from "../base/files/atomic-write.ts";
import { newSecret } from "../base/ids.ts";
import { fetchAllPages } from "../base/pagination.ts";
import { formatList } from "../base/text/words.ts";
import type { TlsIdentity } from "../base/rpc/rpc.ts";
import { createClient, type RpcClient } from "../base/rpc/client.ts";
import type { RejoinReport } from "../model/cluster/offline-reports.ts";
import { type Identity, readIdentity, saveIdentity } from "../cluster/joining/identity.ts";
import { newIdentity } from "../cluster/certificates/signing.ts";
import { StateDb } from "../cluster/persistence/state-db.ts";
import { requireCurrentFormat } from "../state/migrations/migrations.ts";
import { PROGRAM_LEVEL } from "../state/feature-levels.ts";
import { unlockVault } from "./unlock-secrets.ts";
import { issuerFingerprint, fingerprints } from "../cluster/certificates/ca.ts";
import type { Node__Output } from "../gen/roost/v1/node.ts";

const CALL_TIMEOUT_MS = 10_000;
/** The files that belong to a generation. The state is moved last, so that a repeated run can tell that the work is unfinished. */
const GENERATION_FILES = ["raft", "raft.acked", "state"];

export async function rejoin(options: { dataDir: string; address: string; yes: boolean; acceptLoss: boolean }): Promise<RejoinReport> {
  const { dataDir, address, yes, acceptLoss } = options;
  // The recovered cluster may have switched to a new level since. The old state is only moved aside, so any format will do.
  const found = await readIdentity(dataDir);
  if (found === null)
    throw precondition("no-node-data", `no node data found in ${dataDir}`, "specify the node's data directory with `--data`");
  const { identity, format } = found;
  const { from, tls, vms } = await loadLocalState(identity, format, dataDir);
  using client = createClient({ endpoints: [address], tls });
  const there = await client.call("ClusterService", "InspectRaftLog", {}, { timeoutMs: CALL_TIMEOUT_MS });
  if (there.clusterId !== identity.clusterId)
    throw precondition("wrong-cluster", `${address} belongs to cluster ${there.clusterId}, but this node belongs to ${identity.clusterId}`);
  // The node was wrongly told that it was left out, as a leader in its own generation shows. It keeps its log, because it may still be a voter.
  if (identity.leftOut !== undefined && there.generation === from && there.hasQuorum) {
    requireCurrentFormat(format, `the data directory ${dataDir}`);
    const { leftOut: _, ...own } = identity;
    if (yes) await saveIdentity(dataDir, own);
    return { done: yes, node: identity.name, from, generation: from, aside: "", unknown: [] };
  }
  if (there.generation <= from) {
    throw precondition(
      "not-excluded",
      `this node was not excluded from a recovery (it is at generation ${from}, and ${address} is at ${there.generation})`,
      identity.leftOut === undefined
        ? "start it with `roost up`"
        : "specify a node that has a leader; if none has one, run `roost cluster recover` on one of them",
    );
  }
  const nodes = await fetchAllPages(
    (pageToken) => client.call("NodeService", "ListNodes", { pageToken }, { timeoutMs: CALL_TIMEOUT_MS }),
    (answer) => answer.nodes,
  );
  const me = nodes.find((node) => node.id === identity.nodeId);
  if (me === undefined || me.state === "removed") {
    const hint =
      "move only identity.json, state and raft* out of the data directory, because the rest may hold disks; then run `roost join` with a new token";
    throw precondition("node-removed", `node ${identity.name} was removed`, hint);
  }
  const unknown = await listUnknownVms(client, me, vms);
  if (yes && unknown.length > 0 && !acceptLoss) {
    throw precondition(
      "unknown-vms",
      `rejoining would kill VMs on ${identity.name} that the cluster does not know to be running there: ${formatList(unknown)}`,
      `to recreate them later, start this node once more and save the output of \`roost --stale vm show ${unknown[0]} -o yaml\`, then rejoin with \`--accept-loss\``,
    );
  }
  const report = {
    done: yes,
    node: identity.name,
    from,
    generation: there.generation,
    aside: `.generation-${from}-${Date.now()}`,
    unknown,
  };
  if (!yes) return report;
  // Write the identity first. The node will not start with it until the old state, which is moved last, is gone.
  const { leftOut: _, ...own } = identity;
  await saveIdentity(dataDir, {
    ...own,
    tls,
    generation: there.generation,
    founding: null,
    joining: { endpoints: [address], again: true },
    peers: nodes
      .filter((node) => (node.role === "voter" || node.role === "witness") && node.id !== identity.nodeId)
      .map((node) => ({ peerId: node.peerId, nodeId: node.id, address: node.peerAddress })),
  });
  for (const part of GENERATION_FILES) {
    const path = join(dataDir, part);
    if (existsSync(path)) await rename(path, `${path}${report.aside}`);
    // The order must also hold after a power cut, because a log without its votes must not be used with the old state.
    await syncPath(dataDir);
  }
  return report;
}

/** Names of those VMs that the client's cluster does not have, or for which it does not have this node's claim. The agent would destroy them. */
async function listUnknownVms(client: RpcClient, me: Node__Output, vms: LocalNodeState["vms"]): Promise<string[]> {
  const all = await fetchAllPages(
    (pageToken) => client.call("VmService", "ListVms", { pageToken }, { timeoutMs: CALL_TIMEOUT_MS }),
    (answer) => answer.vms,
  );
  const known = new Map(all.map((vm) => [vm.id, vm]));
  const isUnknown = ({ id, generation }: (typeof vms)[number]): boolean => {
    const there = known.get(id);
    // A node that was confirmed off runs nothing.
    return there === undefined || (me.state !== "fenced" && (there.nodeId !== me.id || there.generation !== generation));
  };
  return vms.filter(isUnknown).map(({ name }) => name);
}

interface LocalNodeState {
  from: number;
  tls: TlsIdentity;
  /** The VMs that it is running. */
  vms: { id: string; name: string; generation: number }[];
}

/**
 * Returns the node's generation and a currently valid certificate. Its own may have expired, because a left-out node does not renew it. Opening
 * the database also proves that no agent is using the directory.
 */
async function loadLocalState({ nodeId, generation = 1, tls }: Identity, format: number, dataDir: string): Promise<LocalNodeState> {
  const path = join(dataDir, "state");
  if (!existsSync(path)) return { from: generation, tls, vms: [] };
  await using db = await StateDb.open(path);
  const loaded = await (format === PROGRAM_LEVEL ? db.load() : db.loadMigrated(format, nodeId)).catch(ignore("upgrade-required"));
  // An interrupted run has written the identity in this format, after all checks.
  if (loaded === undefined) return { from: generation - 1, tls, vms: [] };
  const { state } = loaded;
  const { claimsByNode, cluster, nodes, vms: rows } = state;
  const me = nodes.get(nodeId);
  if (cluster === null || me === undefined) return { from: cluster?.generation ?? generation, tls, vms: [] };
  const claimed = [...(claimsByNode.get(nodeId) ?? [])].flatMap((id) => rows.get(id) ?? []);
  const vms = claimed.map((vm) => ({ id: vm.id, name: vm.definition.name, generation: vm.generation }));
  const vault = await unlockVault(state, nodeId, null, false);
  // `roost join` may have got it a certificate from a newer CA than its state knows.
  const isNewer = !fingerprints(cluster.caCertificate + (cluster.formerCa ?? "")).includes(issuerFingerprint(tls));
  if (!vault.canRead(state) || isNewer) return { from: cluster.generation, tls, vms };
  const stamp = { nowMs: Date.now(), serial: newSecret(16) };
  return { from: cluster.generation, tls: await newIdentity({ view: state, cluster, vault, own: tls }, me, stamp), vms };
}
