/** Protects the node key at rest on this node's disk. */
import { asRoostError } from "../../base/errors.ts";
import { isRecoveryKeyConfirmed } from "../../model/cluster/cluster.ts";
import { loadOrCreateNodeKey, rotateNodeKey, sealNodeKey } from "../../cluster/secrets/node-key.ts";
import { detectTpm, type Tpm } from "../../cluster/secrets/tpm.ts";
import { Vault } from "../../cluster/secrets/vault.ts";
import type { Store } from "../../cluster/store.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { View } from "../../model/view.ts";
import type { PartContext } from "./context.ts";

export async function openVault(nodeId: string): Promise<Vault> {
  return new Vault(nodeId, await loadOrCreateNodeKey(nodeId, process.env));
}

interface KeyContext extends Pick<PartContext, "vault" | "log"> {
  identity: { nodeId: string };
}

/** Only voters can read secrets. A voter seals its key in the TPM, if any; on demotion it gets a new key, which `report` publishes. */
export function createNodeKeyController(
  { identity, vault, log }: KeyContext,
  store: Pick<Store, "view">,
  report: () => void,
  tpm: Tpm | null = detectTpm(),
): Controller {
  const { nodeId } = identity;
  const hasCopy = ({ cluster }: View): boolean => cluster?.keyring?.copies[nodeId] !== undefined;
  const votes = ({ nodes }: View): boolean => nodes.get(nodeId)?.role === "voter";
  const seal = async (by: Tpm): Promise<void> => {
    try {
      if (await sealNodeKey(nodeId, process.env, by)) log.info("sealed the node key with the host's TPM");
    } catch (thrown) {
      const { message: reason, hint } = asRoostError(thrown);
      log.warn("failed to seal the node key with the host's TPM; it remains unencrypted on disk", { reason, hint });
    }
  };
  // A TPM can fail or be cleared. Unless someone has the recovery key, this file may be the only way to decrypt the secrets, so it stays unsealed.
  const isToSeal = ({ cluster }: View): boolean =>
    cluster !== null && isRecoveryKeyConfirmed(cluster) && cluster.keyring?.copies[nodeId]?.publicKey === vault.own.publicKey;
  /** The public key of the last pair that this node tried to seal. */
  let tried = "";
  // The node may have been demoted while its agent was stopped, and its old key may still decrypt secrets on this disk.
  let mayHaveKey = true;
  return {
    name: "node-key-protector",
    duringReview: "runs",
    watches({ view, tables }) {
      // It may also be demoted again during a slow run.
      mayHaveKey ||= hasCopy(view) || votes(view);
      return tables.has("cluster") || tables.has("nodes");
    },
    async reconcile() {
      const view = store.view();
      if (tpm !== null && tried !== vault.own.publicKey && isToSeal(view)) {
        tried = vault.own.publicKey;
        await seal(tpm);
      }
      if (!mayHaveKey || hasCopy(view) || votes(view) || !view.nodes.has(nodeId)) return;
      vault.own = await rotateNodeKey(nodeId, process.env);
      mayHaveKey = false;
      report();
    },
  };
}
