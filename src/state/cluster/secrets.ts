/** Appliers for the secrets' key. A voter does the sealing; the applier only checks that no secret is missing. */
import { conflict, type RoostError } from "../../base/errors.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import type { FenceDevice } from "../../model/ha/fencing.ts";
import { isSealedTo, type Keyring, NEXT_CA_KEY, type Secret } from "../../model/cluster/keyring.ts";
import { mapClusterSecrets, mapFencingSecrets, mapProviderSecrets, mapUserSecrets } from "../../model/cluster/secrets.ts";
import { apiNames, resourceKey } from "../../model/resource.ts";
import { listResourcesWithSecrets, type ResourceTable } from "../../model/resources.ts";
import { mapCephSecrets } from "../../model/ceph/ceph.ts";
import { msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

export function seal(tx: Transaction, command: Command<"secrets.seal">): CommandResult {
  const cluster = tx.requireCluster();
  replaceKeyring(tx, cluster, command);
  tx.emit("cluster.secrets", cluster.id, cluster.name, msg("secrets-reencrypted", { why: command.why }));
  return { ids: [cluster.id] };
}

function replaceKeyring(tx: Transaction, cluster: Cluster, command: Command<"secrets.seal"> | Command<"secrets.recovery">): void {
  if ((cluster.keyring?.publicKey ?? null) !== command.before) throw keyChangedError();
  // The sealing node must keep a copy of the key, or the secrets might become unreadable.
  if (command.keyring.copies[tx.envelope.origin] === undefined) throw keyChangedError();
  const { publicKey } = command.keyring;
  const sealed = ({ place }: Secret): string => {
    const found = Object.hasOwn(command.secrets, place) ? (command.secrets[place] ?? "") : "";
    if (!isSealedTo(publicKey, found)) throw keyChangedError();
    return found;
  };
  for (const fencing of tx.rows("fencing", ({ devices }) => devices.some(({ secrets }) => Object.keys(secrets).length > 0))) {
    // A password that was set since then would be lost.
    if (fencing.revision > command.revision) throw keyChangedError();
    tx.put("fencing", fencing.nodeId, { ...mapFencingSecrets(fencing, sealed), revision: tx.index });
  }
  for (const user of tx.rows("users", ({ passwordHash, totp }) => passwordHash !== undefined || totp !== undefined)) {
    if (user.revision > command.revision) throw keyChangedError();
    tx.put("users", user.id, { ...mapUserSecrets(user, sealed), revision: tx.index });
  }
  for (const provider of tx.rows("provider", ({ secret }) => secret !== undefined)) {
    if (provider.revision > command.revision) throw keyChangedError();
    tx.put("provider", "self", { ...mapProviderSecrets(provider, sealed), revision: tx.index });
  }
  // A Ceph key that was replaced since then has another place, so the row's revision does not matter.
  const exposed = Object.keys(cluster.keyring?.copies ?? {}).some((id) => !(id in command.keyring.copies)) && { areKeysExposed: true };
  for (const ceph of tx.rows("ceph")) tx.put("ceph", "self", { ...mapCephSecrets(ceph, sealed), ...exposed });
  for (const { kind, row, mapSecrets } of listResourcesWithSecrets(tx.state)) {
    if ((row.revision ?? 0) > command.revision) throw keyChangedError();
    tx.put(apiNames(kind).table as ResourceTable, resourceKey(kind, row), { ...mapSecrets(sealed), revision: tx.index } as never);
  }
  // The next CA has taken over since then, and would get the key of the previous one.
  if (Object.hasOwn(command.secrets, NEXT_CA_KEY) && cluster.nextCa === undefined) throw keyChangedError();
  const row = mapClusterSecrets(cluster, sealed);
  tx.put("cluster", "self", { ...row, keyring: command.keyring });
}

export function share(tx: Transaction, command: Command<"secrets.share">): CommandResult {
  const { cluster, keyring } = requireKeyring(tx, command.publicKey);
  // A node that has stopped voting meanwhile must not get the key.
  const copies = Object.entries(command.copies).filter(([nodeId]) => tx.get("nodes", nodeId)?.role === "voter");
  tx.put("cluster", "self", { ...cluster, keyring: { ...keyring, copies: { ...keyring.copies, ...Object.fromEntries(copies) } } });
  return { ids: copies.map(([nodeId]) => nodeId) };
}

export function setRecovery(tx: Transaction, command: Command<"secrets.recovery">): CommandResult {
  const cluster = tx.requireCluster();
  replaceKeyring(tx, { ...cluster, recoveryKeyRevision: tx.index }, command);
  tx.emit(
    "cluster.secrets",
    cluster.id,
    cluster.name,
    cluster.keyring?.recovery === undefined ? msg("recovery-key-created") : msg("recovery-key-replaced"),
  );
  return { ids: [cluster.id] };
}

export function confirmRecovery(tx: Transaction, { recoveryKey }: Command<"secrets.confirm-recovery">): CommandResult {
  const cluster = tx.requireCluster();
  if (cluster.keyring?.recovery?.publicKey !== recoveryKey) throw keyChangedError();
  tx.put("cluster", "self", { ...cluster, confirmedRecoveryKey: recoveryKey });
  tx.emit("cluster.secrets", cluster.id, cluster.name, msg("recovery-key-confirmed"));
  return { ids: [cluster.id] };
}

export function setTunnelSeed(tx: Transaction, { seed }: Command<"secrets.tunnel-seed">): CommandResult {
  const cluster = tx.requireCluster();
  requireSealedText(tx, seed);
  tx.put("cluster", "self", { tunnelSeed: seed, ...cluster });
  return { ids: [cluster.id] };
}

/** Rejects a device whose secrets are in plain text or sealed to the wrong key. */
export function requireSealed(tx: Transaction, { secrets }: FenceDevice): void {
  for (const secret of Object.values(secrets)) requireSealedText(tx, secret);
}

export function requireSealedText(tx: Transaction, secret: string): void {
  const publicKey = tx.cluster()?.keyring?.publicKey;
  if (publicKey !== undefined && !isSealedTo(publicKey, secret)) throw keyChangedError();
}

function requireKeyring(tx: Transaction, publicKey: string): { cluster: Cluster; keyring: Keyring } {
  const cluster = tx.requireCluster();
  if (cluster.keyring?.publicKey !== publicKey) throw keyChangedError();
  return { cluster, keyring: cluster.keyring };
}

function keyChangedError(): RoostError {
  return conflict("secrets-changed", "a secret or the cluster's encryption key changed while this request was in progress", "try again");
}
