/**
 * The recovery key decrypts a backup's secrets when all voters are lost. Only its public half is in the state. It is shown once, to be written
 * down, as 64 hexadecimal digits in groups, because those are hard to confuse.
 */
import { invalid, precondition } from "../../base/errors.ts";
import { type KeyPair, deriveKeyPair, newKeyPair } from "../../base/crypto/sealed-box.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import { unwrapClusterKey } from "./vault.ts";

const DIGITS = 64;
const GROUP = 8;

export function newRecoveryKey(): { publicKey: string; text: string } {
  const { publicKey, privateKey } = newKeyPair();
  const digits = Buffer.from(privateKey, "base64url").toString("hex");
  return { publicKey, text: (digits.match(new RegExp(`.{${GROUP}}`, "g")) ?? []).join("-") };
}

/**
 * Returns the cluster's secrets key.
 * @param text the recovery key as it was shown; spaces and dashes are ignored
 * @throws RoostError `invalid` if it is malformed, or does not match this state
 */
export function openRecovery(cluster: Cluster, text: string): KeyPair {
  const copy = cluster.keyring?.recovery;
  if (copy === undefined) throw precondition("no-recovery-key", `cluster ${cluster.name} has no recovery key`);
  const holder = parseRecoveryKey(text);
  if (holder.publicKey !== copy.publicKey)
    throw invalid(
      "recovery_key",
      "does not match: it is mistyped, belongs to another cluster, or was not the current key when this state was saved",
    );
  return unwrapClusterKey(holder, copy, cluster.id);
}

/** @throws RoostError `invalid` if it is malformed */
export function parseRecoveryKey(text: string): KeyPair {
  const digits = text.replaceAll(/[\s-]/g, "").toLowerCase();
  if (!/^[0-9a-f]+$/.test(digits) || digits.length !== DIGITS)
    throw invalid("recovery_key", `expected ${DIGITS} hexadecimal digits, in groups of ${GROUP}`);
  return deriveKeyPair(Buffer.from(digits, "hex").toString("base64url"));
}
