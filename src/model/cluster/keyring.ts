/**
 * Encryption of secrets in the replicated state (docs/design/access.md). Any node can seal a secret to the cluster's public key
 * (src/base/crypto/sealed-box.ts), but only voters have the private key.
 */
import { type Infer, object, optional, record, text } from "../../base/schema.ts";

export type KeyCopy = Infer<typeof keyCopySchema>;
export const keyCopySchema = object({
  /** The key that this copy is sealed to. */
  publicKey: text,
  sealed: text,
});

export type Keyring = Infer<typeof keyringSchema>;
export const keyringSchema = object({
  /** What secrets are sealed to. */
  publicKey: text,
  /** The private key, sealed to each voter's own public key; by node id. */
  copies: record(keyCopySchema),
  /** The private key, sealed to the operator's recovery key, if there is one. */
  recovery: optional(keyCopySchema),
});

/** A secret in the state. `place` is unique to it, so that a ciphertext cannot be reused in another field. */
export interface Secret {
  place: string;
  text: string;
}

/** The format of a sealed secret: `sealed:<public key prefix>:<ciphertext>`. */
const SEALED_PATTERN = /^sealed:([\w-]{8}):([\w-]+)$/;

export function formatSealed(publicKey: string, sealed: string): string {
  return `sealed:${publicKey.slice(0, 8)}:${sealed}`;
}

/** The ciphertext, or null if the text is not sealed. */
export function parseSealed(secret: string): string | null {
  return SEALED_PATTERN.exec(secret)?.[2] ?? null;
}

export function isSealedTo(publicKey: string, secret: string): boolean {
  return SEALED_PATTERN.exec(secret)?.[1] === publicKey.slice(0, 8);
}

export const CA_KEY = "ca-key";
export const NEXT_CA_KEY = "next-ca-key";
export const TUNNEL_SEED = "tunnel-seed";

export function fencingSecretPath(nodeId: string, device: string, option: string): string {
  return `fencing/${nodeId}/${device}/${option}`;
}

export const PROVIDER_SECRET = "provider/secret";

export function passwordSecretPath(userId: string): string {
  return `user/${userId}/password`;
}

export function totpSecretPath(userId: string): string {
  return `user/${userId}/totp`;
}

export function receiverSecretPath(name: string): string {
  return `receiver/${name}`;
}
