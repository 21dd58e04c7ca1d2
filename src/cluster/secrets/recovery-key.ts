/**
 * The recovery key: opens the secrets of a backup when all voters are lost. Only its public half is in the state. The text is shown once, to
 * be written down: 64 hexadecimal digits in groups, because nobody takes one of these for another.
 */
import { invalid, RoostError } from "../../base/errors.ts";
import { type KeyPair, deriveKeyPair, newKeyPair } from "../../base/crypto/hpke.ts";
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
 * The key of the cluster's secrets.
 * @param text the recovery key as it was shown; spaces and dashes do not matter
 * @throws RoostError `invalid` if it is no such key, or not the one of this state
 */
export function openRecovery(cluster: Cluster, text: string): KeyPair {
  const copy = cluster.keyring?.recovery;
  if (copy === undefined) throw new RoostError({ kind: "precondition", reason: `cluster ${cluster.name} has no recovery key` });
  const digits = text.replaceAll(/[\s-]/g, "").toLowerCase();
  if (!/^[0-9a-f]+$/.test(digits) || digits.length !== DIGITS)
    throw invalid("recovery_key", `expected ${DIGITS} hexadecimal digits, in groups of ${GROUP}`);
  const holder = deriveKeyPair(Buffer.from(digits, "hex").toString("base64url"));
  if (holder.publicKey !== copy.publicKey)
    throw invalid(
      "recovery_key",
      "does not match: it is mistyped, belongs to another cluster, or was not the current key when this state was saved",
    );
  return unwrapClusterKey(holder, copy, cluster.id);
}
