/**
 * `roost state restore`: creates a one-node cluster from a backup, with the same cluster id and a new generation. No VM starts until every node in
 * the backup is accounted for, because the backup does not know what they are running now.
 */
import { existsSync } from "node:fs";
import { chmod, mkdir } from "node:fs/promises";
import { join } from "node:path";
import type { NodeConfig } from "../model/node/config.ts";
import { asRoostError, damaged, notFound, precondition, RoostError } from "../base/errors.ts";
import { newId, newSecret } from "../base/ids.ts";
import { formatList } from "../base/text/words.ts";
import type { RestoreReport, RestoreSource } from "../model/cluster/offline-reports.ts";
import { buildChain, createKeyAndRequest, issueCertificate, NODE_TTL_MS } from "../cluster/certificates/ca.ts";
import { resolveNodeAttributes } from "../cluster/joining/bootstrap.ts";
import { readIdentity, saveIdentity } from "../cluster/joining/identity.ts";
import { rebuild } from "../cluster/persistence/rebuild.ts";
import { PROGRAM_LEVEL } from "../state/feature-levels.ts";
import { sliceRows } from "../cluster/persistence/state-rows.ts";
import { readRecoveryKey, recoveryKeyRequiredError, unlockVault } from "./unlock-secrets.ts";
import { StateDb } from "../cluster/persistence/state-db.ts";
import { nextGeneration } from "../model/cluster/cluster.ts";
import { splitListen } from "../base/host-port.ts";
import { VOTER_NAME } from "../base/rpc/rpc.ts";
import { identifyNode } from "../base/rpc/server-certificates.ts";
import { forEachConcurrently } from "../base/async/concurrency.ts";
import { removeTree } from "../base/files/runtime-dirs.ts";
import { readBackup } from "./restore-source.ts";

const PROBE_TIMEOUT_MS = 3_000;

interface RestoreOptions {
  source: RestoreSource;
  config: NodeConfig;
  /** Continues as this node of the backup, on its own host; null: as a new node. */
  as: string | null;
  off: readonly string[];
  /** Decrypts the backup's secrets. Null if this host still has the key of the node that it continues as. */
  recoveryKeyFile: string | null;
  /** Null: a higher one than that of the backup. */
  generation: number | null;
  yes: boolean;
}

export async function restore(options: RestoreOptions): Promise<RestoreReport> {
  const { config, source, off, yes } = options;
  const file = source.location;
  const recoveryKey = await readRecoveryKey(options.recoveryKeyFile);
  const { head, state, lastGeneration, warnings } = await readBackup(source, options.as, recoveryKey);
  const { cluster } = state;
  if (cluster === null) throw damaged(`backup ${file} (it contains no cluster)`);
  const named = (name: string): string => {
    const id = state.nodeIdByName.get(name) ?? (state.nodes.has(name) ? name : undefined);
    if (id === undefined)
      throw notFound("node", name, `choose from the nodes in the backup: ${formatList([...state.nodeIdByName.keys()], 20)}`);
    return id;
  };
  const offIds = off.map(named);
  const asId = options.as === null ? null : named(options.as);
  const old = asId === null ? undefined : state.nodes.get(asId);
  const place = resolveNodeAttributes(old === undefined ? config : { ...config, name: old.name });
  // Different each time, because nodes from an earlier restore on this host may still exist with another history.
  const generation = options.generation ?? nextGeneration(Math.max(lastGeneration, cluster.passedGeneration ?? 0), newId());
  const nodeId = asId ?? newId();
  const report: RestoreReport = {
    done: yes,
    warnings,
    node: place.name,
    clusterId: cluster.id,
    clusterName: cluster.name,
    generation: yes || options.generation !== null ? generation : null,
    revision: head.index,
    createdAtMs: head.createdAtMs,
    vms: [...state.vms.values()].filter((vm) => vm.state !== "deleted").length,
    hasSecrets: true,
    hasClusterStorage: state.ceph.size > 0,
    nodes: [...state.nodes.values()]
      .filter((node) => node.id !== nodeId && node.state !== "removed")
      .toSorted((a, b) => (a.name < b.name ? -1 : 1))
      .map((node) => ({ name: node.name, off: offIds.includes(node.id), vms: state.claimsByNode.get(node.id)?.size ?? 0 })),
  };
  await requireEmptyDataDir(config.data);
  const confirmedOff = [...offIds, asId ?? ""].flatMap((id) => state.nodes.get(id) ?? []);
  await forEachConcurrently(confirmedOff, confirmedOff.length, async ({ id, name, apiAddress }) => {
    if ((await identifyNode(apiAddress, cluster.caCertificate, PROBE_TIMEOUT_MS)) === id)
      throw precondition(
        "node-responding",
        `${name} is responding, so it is not powered off`,
        "power it off, or leave it out of `--off` and `--node`",
      );
  });
  const nowMs = Date.now();
  const vault = await unlockVault(state, nodeId, recoveryKey, yes);
  const { name, zone, labels, apiAddress, peerAddress } = place;
  const node = { id: nodeId, name, zone, labels, apiAddress, peerAddress, level: PROGRAM_LEVEL };
  const rebuilt = rebuild(
    state,
    { generation, keepNodeId: nodeId, node, off: offIds, why: `restore of a backup from revision ${head.index}` },
    { lastTerm: head.term, nowMs, actor: "user:root" },
  );
  if (!yes) return { ...report, hasSecrets: vault.canRead(state) };
  if (!vault.canRead(state)) throw recoveryKeyRequiredError(`backup ${file}`);
  const { keyPem, requestPem } = await createKeyAndRequest();
  const leaf = await issueCertificate(vault.ca(state, cluster), requestPem, {
    subject: { kind: "node", nodeId },
    names: [VOTER_NAME, splitListen(place.apiAddress).host],
    nowMs,
    ttlMs: NODE_TTL_MS,
    serial: newSecret(16),
  });
  await mkdir(config.data, { recursive: true });
  // The identity file may have the key of the cluster's CA. From now on only the state has it.
  await chmod(config.data, 0o700);
  const statePath = join(config.data, "state");
  try {
    await using db = await StateDb.open(statePath);
    await db.replace(rebuilt.position, sliceRows(state), () => {});
  } catch (thrown) {
    // Another process is initializing the same directory, so do not delete it.
    if (asRoostError(thrown).fault.kind === "precondition") throw thrown;
    await removeTree(statePath);
    throw new RoostError(asRoostError(thrown).fault, "nothing was restored; free up disk space and try again", { cause: thrown });
  }
  // Written last, because it marks the directory as belonging to a node.
  await saveIdentity(config.data, {
    ...place,
    ...(old?.witness === true && { witness: true }),
    clusterId: cluster.id,
    clusterName: cluster.name,
    nodeId,
    peerId: rebuilt.peerId,
    generation,
    tls: { ca: cluster.caCertificate, cert: buildChain(leaf, cluster.caCertificate), key: keyPem },
    peers: [{ peerId: rebuilt.peerId, nodeId, address: peerAddress }],
    founding: null,
    joining: null,
  });
  return report;
}

async function requireEmptyDataDir(dataDir: string): Promise<void> {
  const used = (await readIdentity(dataDir)) !== null || existsSync(join(dataDir, "state")) || existsSync(join(dataDir, "raft"));
  if (used) {
    // The directory may also hold VM disks, and a monitor or disks of the cluster storage.
    const hint = "move only identity.json, state and raft* out of it, because the rest may hold disks; or choose another with `--data`";
    throw precondition("node-exists", `${dataDir} already contains a node`, hint);
  }
}
