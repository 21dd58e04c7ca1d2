/**
 * Who can read the secrets of the replicated state (docs/design/020-secrets.md). Whoever writes a secret there seals it to the cluster's public key
 * (src/base/crypto/hpke.ts). Only voters have the private key.
 */
import { objectSchema, optional, record, text, wholeNumber } from "../../base/schema.ts";
import type { Provider } from "../access/identity-provider.ts";
import type { User } from "../access/user.ts";
import type { Cluster } from "./cluster.ts";
import type { Fencing } from "../ha/fencing.ts";

export interface Keyring {
  /** What secrets are sealed to. */
  publicKey: string;
  /** The private key, sealed to each voter's own public key; by node id. */
  copies: Record<string, KeyCopy>;
  /** The private key, sealed to the recovery key, which lies with the operator; absent: there is none. */
  recovery?: KeyCopy;
  /** Raft index up to which logs may have secrets in clear text, because an older program wrote them; absent: none ever had. */
  clearUpTo?: number;
}

export interface KeyCopy {
  /** The key that this copy is sealed to. */
  publicKey: string;
  sealed: string;
}

export const keyCopySchema = objectSchema<KeyCopy>({ publicKey: text, sealed: text });
export const keyringSchema = objectSchema<Keyring>({
  publicKey: text,
  copies: record(keyCopySchema),
  recovery: optional(keyCopySchema),
  clearUpTo: optional(wholeNumber),
});

/** A secret of the state. `place` is its own, so that no sealed text can be taken for that of another place. */
export interface Secret {
  place: string;
  text: string;
}

/** How a sealed secret looks: `sealed:` + the beginning of the public key + `:` + what was sealed. */
const SEALED_PATTERN = /^sealed:([\w-]{8}):([\w-]+)$/;

export function formatSealed(publicKey: string, sealed: string): string {
  return `sealed:${publicKey.slice(0, 8)}:${sealed}`;
}

/** What was sealed; null for clear text, as programs of before level 4 wrote it. */
export function parseSealed(secret: string): string | null {
  return SEALED_PATTERN.exec(secret)?.[2] ?? null;
}

export function isSealedTo(publicKey: string, secret: string): boolean {
  return SEALED_PATTERN.exec(secret)?.[1] === publicKey.slice(0, 8);
}

export const CA_KEY = "ca-key";
export const NEXT_CA_KEY = "next-ca-key";

export function fencingSecretPath(nodeId: string, device: string, option: string): string {
  return `fencing/${nodeId}/${device}/${option}`;
}

/** The cluster's row with each secret in it replaced. Every secret of that table is here, and nowhere else. */
export function mapClusterSecrets(cluster: Cluster, replace: (secret: Secret) => string): Cluster {
  const { caKey, nextCa } = cluster;
  const next = nextCa === undefined ? {} : { nextCa: { ...nextCa, key: replace({ place: NEXT_CA_KEY, text: nextCa.key }) } };
  return { ...cluster, caKey: replace({ place: CA_KEY, text: caKey }), ...next };
}

export const PROVIDER_SECRET = "provider/secret";

export function passwordSecretPath(userId: string): string {
  return `user/${userId}/password`;
}

export function totpSecretPath(userId: string): string {
  return `user/${userId}/totp`;
}

export function mapProviderSecrets<P extends Provider>(provider: P, replace: (secret: Secret) => string): P {
  const { secret } = provider;
  return secret === undefined ? provider : { ...provider, secret: replace({ place: PROVIDER_SECRET, text: secret }) };
}

export function mapUserSecrets(user: User, replace: (secret: Secret) => string): User {
  const { id, passwordHash, totp } = user;
  return {
    ...user,
    ...(passwordHash === undefined ? {} : { passwordHash: replace({ place: passwordSecretPath(id), text: passwordHash }) }),
    ...(totp === undefined ? {} : { totp: { ...totp, secret: replace({ place: totpSecretPath(id), text: totp.secret }) } }),
  };
}

export function receiverSecretPath(name: string): string {
  return `receiver/${name}`;
}

/** A node's power devices with each secret in them replaced. */
export function mapFencingSecrets(fencing: Fencing, replace: (secret: Secret) => string): Fencing {
  const devices = fencing.devices.map((device) => {
    const secrets = Object.entries(device.secrets).map(([option, text]) => {
      return [option, replace({ place: fencingSecretPath(fencing.nodeId, device.name, option), text })] as const;
    });
    return { ...device, secrets: Object.fromEntries(secrets) };
  });
  return { ...fencing, devices };
}
