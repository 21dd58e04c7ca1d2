/** Reads the secrets of a state beside a stopped agent: with the node's own key, or with the recovery key. */
import { readFile } from "node:fs/promises";
import { asRoostError, invalid, precondition, type RoostError } from "../base/errors.ts";
import { newKeyPair } from "../base/crypto/hpke.ts";
import { loadNodeKey, loadOrCreateNodeKey } from "../cluster/secrets/node-key.ts";
import { openRecovery } from "../cluster/secrets/recovery-key.ts";
import { wrapClusterKey, Vault } from "../cluster/secrets/vault.ts";
import type { State } from "../state/state.ts";

/**
 * The vault of the node that goes on with this state. With a recovery key the node gets a copy of the key in the state, which must then be stored.
 * @param recoveryKeyFile null: only the node's own key is tried, and the vault may not be able to read
 * @param keep false: the node gets no key that it has not, because nothing is going to be changed
 */
export async function unlockVault(state: State, nodeId: string, recoveryKeyFile: string | null, keep: boolean): Promise<Vault> {
  const own = keep ? await loadOrCreateNodeKey(nodeId, process.env) : ((await loadNodeKey(nodeId, process.env)) ?? newKeyPair());
  const vault = new Vault(nodeId, own);
  const { cluster } = state;
  if (cluster?.keyring === undefined || recoveryKeyFile === null) return vault;
  const key = openRecovery(cluster, await readKeyFile(recoveryKeyFile));
  const copies = { ...cluster.keyring.copies, [nodeId]: wrapClusterKey(own.publicKey, key, cluster.id) };
  state.write({ table: "cluster", key: "self", row: { ...cluster, keyring: { ...cluster.keyring, copies } } });
  return vault;
}

async function readKeyFile(path: string): Promise<string> {
  try {
    return await readFile(path === "-" ? "/dev/stdin" : path, "utf8");
  } catch (thrown) {
    throw invalid("--recovery-key-file", `cannot read ${path}: ${asRoostError(thrown).message}`);
  }
}

export function recoveryKeyRequiredError(what: string): RoostError {
  return precondition(
    `the secrets of ${what} are encrypted, and this host has no key for them`,
    "pass the cluster's recovery key with `--recovery-key-file FILE` (- reads standard input)",
  );
}
