/** Encrypts and decrypts the secrets in the replicated state. Any node can encrypt; only voters can decrypt (docs/design/access.md). */
import { precondition, type RoostError, wrongNode } from "../../base/errors.ts";
import { openAnyCipher } from "../../base/crypto/hpke.ts";
import { type KeyPair, deriveKeyPair, newKeyPair, sealTo } from "../../base/crypto/sealed-box.ts";
import { formatList } from "../../base/text/words.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import type { FenceDevice } from "../../model/ha/fencing.ts";
import {
  CA_KEY,
  fencingSecretPath,
  type KeyCopy,
  type Keyring,
  type Secret,
  parseSealed,
  formatSealed,
} from "../../model/cluster/keyring.ts";
import { mapClusterSecrets, mapFencingSecrets, mapProviderSecrets, mapUserSecrets } from "../../model/cluster/secrets.ts";
import { listResourcesWithSecrets } from "../../model/resources.ts";
import { mapCephSecrets } from "../../model/ceph/ceph.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";
import type { Ca } from "../certificates/ca.ts";

/** The parts of the state that hold secrets and their keys. */
type VaultView = Pick<View, "cluster" | "nodes" | "fencing" | "users" | "provider" | "index">;

export class Vault {
  readonly nodeId: string;
  /** The node's own key. */
  own: KeyPair;
  #opened: { copy: KeyCopy; pair: KeyPair } | null = null;

  constructor(nodeId: string, own: KeyPair) {
    this.nodeId = nodeId;
    this.own = own;
  }

  /** The key of the cluster's secrets; null if this node does not have it. */
  key({ cluster }: VaultView): KeyPair | null {
    const copy = cluster?.keyring?.copies[this.nodeId];
    if (cluster === null || copy === undefined || copy.publicKey !== this.own.publicKey) return null;
    if (this.#opened?.copy.sealed !== copy.sealed) this.#opened = { copy, pair: unwrapClusterKey(this.own, copy, cluster.id) };
    return this.#opened.pair;
  }

  /** @throws RoostError `precondition` if this node does not have it: another one may */
  requireKey(view: VaultView): KeyPair {
    const key = this.key(view);
    if (key === null) throw this.#noKeyError(view);
    return key;
  }

  /** True if this node can read the secrets of the state. */
  canRead(view: VaultView): boolean {
    return view.cluster?.keyring === undefined || this.key(view) !== null;
  }

  /** @throws RoostError `precondition` if this node cannot read it: another one may. */
  open(view: VaultView, { place, text }: Secret): string {
    const sealed = parseSealed(text);
    if (sealed === null) return text;
    return openAnyCipher(this.requireKey(view), sealed, { use: SECRET_LABEL, place });
  }

  /** The CA with its key, to sign with. */
  ca(view: VaultView, cluster: Cluster): Ca {
    return { certificatePem: cluster.caCertificate, keyPem: this.open(view, { place: CA_KEY, text: cluster.caKey }) };
  }

  /** Returns a fence device with its secrets decrypted. */
  openDevice(view: VaultView, nodeId: string, device: FenceDevice): FenceDevice {
    return mapDeviceSecrets(device, (option, text) => this.open(view, { place: fencingSecretPath(nodeId, device.name, option), text }));
  }

  #noKeyError({ nodes }: VaultView): RoostError {
    const own = nodes.get(this.nodeId);
    const voters = [...nodes.values()]
      .filter(({ id, role }) => role === "voter" && id !== this.nodeId)
      .toSorted((a, b) => a.peerId - b.peerId);
    const why =
      own?.role === "voter"
        ? "does not have the decryption key for the cluster's secrets"
        : "is not a voter, and only voters can read the cluster's secrets";
    const hint =
      voters.length > 0
        ? `use a voter: ${formatList(voters.map(({ name, apiAddress }) => `${name} (${apiAddress})`))}`
        : "restore the decryption key with `roost cluster recovery-key use`";
    return wrongNode("secrets-locked", `node ${own?.name ?? this.nodeId} ${why}`, hint);
  }
}

/** Encryption context labels: for a secret under the cluster key, and for that key under a node key or the recovery key. */
const SECRET_LABEL = "roost secret";
const CLUSTER_KEY_LABEL = "roost cluster key";

/** Encrypts a secret for use in a command. Without a keyring, it stays in plaintext. */
export function sealSecret(cluster: { keyring?: Keyring } | null, { place, text }: Secret): string {
  const publicKey = cluster?.keyring?.publicKey;
  return publicKey === undefined ? text : formatSealed(publicKey, sealTo(publicKey, text, { use: SECRET_LABEL, place }));
}

export function sealDevice(view: Pick<View, "cluster">, nodeId: string, device: FenceDevice): FenceDevice {
  return mapDeviceSecrets(device, (option, text) =>
    sealSecret(view.cluster, { place: fencingSecretPath(nodeId, device.name, option), text }),
  );
}

function mapDeviceSecrets(device: FenceDevice, replace: (option: string, text: string) => string): FenceDevice {
  return {
    ...device,
    secrets: Object.fromEntries(Object.entries(device.secrets).map(([option, text]) => [option, replace(option, text)])),
  };
}

/** Encrypts the cluster's private key to one holder. */
export function wrapClusterKey(publicKey: string, { privateKey }: KeyPair, clusterId: string): KeyCopy {
  return { publicKey, sealed: sealTo(publicKey, privateKey, { use: CLUSTER_KEY_LABEL, place: clusterId }) };
}

/** @throws Error if the copy is not for this key. */
export function unwrapClusterKey(holder: KeyPair, copy: KeyCopy, clusterId: string): KeyPair {
  return deriveKeyPair(openAnyCipher(holder, copy.sealed, { use: CLUSTER_KEY_LABEL, place: clusterId }));
}

/** Generates a cluster key, with a copy for each holder. @param holders public keys by node ID */
export function newKeyring(
  clusterId: string,
  holders: ReadonlyMap<string, string>,
  recovery: string | undefined,
): { pair: KeyPair; keyring: Keyring } {
  const pair = newKeyPair();
  const copies = Object.fromEntries([...holders].map(([nodeId, publicKey]) => [nodeId, wrapClusterKey(publicKey, pair, clusterId)]));
  const keyring = {
    publicKey: pair.publicKey,
    copies,
    ...(recovery === undefined ? {} : { recovery: wrapClusterKey(recovery, pair, clusterId) }),
  };
  return { pair, keyring };
}

/**
 * The command that seals all secrets to a new key.
 * @param open reads a secret as it is now
 * @throws RoostError if one cannot be read
 */
export function buildResealCommand(
  view: View,
  open: (secret: Secret) => string,
  holders: ReadonlyMap<string, string>,
  why: string,
): Command<"secrets.seal"> {
  return { type: "secrets.seal", ...resealSecrets(view, open, holders, view.cluster?.keyring?.recovery?.publicKey), why };
}

/** @param recovery the public half of the new recovery key */
export function buildRecoveryKeyCommand(view: View, vault: Vault, recovery: string): Command<"secrets.recovery"> {
  const copies = Object.entries(view.cluster?.keyring?.copies ?? {});
  const kept = copies.filter(([id]) => id === vault.nodeId || view.nodes.get(id)?.role === "voter");
  const holders = new Map(kept.map(([id, { publicKey }]) => [id, publicKey] as const));
  return { type: "secrets.recovery", ...resealSecrets(view, (secret) => vault.open(view, secret), holders, recovery) };
}

function resealSecrets(
  view: View,
  open: (secret: Secret) => string,
  holders: ReadonlyMap<string, string>,
  recovery: string | undefined,
): Omit<Command<"secrets.recovery">, "type"> {
  const { cluster } = view;
  if (cluster === null) throw precondition("state-not-loaded", "this node has not loaded the cluster state yet");
  const { keyring } = newKeyring(cluster.id, holders, recovery);
  const secrets: Record<string, string> = {};
  const seal = (secret: Secret): string => {
    const text = sealSecret({ keyring }, { place: secret.place, text: open(secret) });
    secrets[secret.place] = text;
    return text;
  };
  mapClusterSecrets(cluster, seal);
  for (const fencing of view.fencing.values()) mapFencingSecrets(fencing, seal);
  for (const user of view.users.values()) mapUserSecrets(user, seal);
  for (const provider of view.provider.values()) mapProviderSecrets(provider, seal);
  for (const ceph of view.ceph.values()) mapCephSecrets(ceph, seal);
  for (const { mapSecrets } of listResourcesWithSecrets(view)) mapSecrets(seal);
  return { before: cluster.keyring?.publicKey ?? null, keyring, secrets, revision: view.index };
}
