/** Signs that the cluster was recovered or restored, for nodes that come back from before (docs/design/022-proof-of-a-recover.md). */
import type { View } from "../../model/view.ts";
import { proveGeneration } from "../../raft/transport/generation.ts";
import type { Store } from "../store.ts";
import type { Vault } from "./vault.ts";

/** Undefined if this node cannot read the CA's key, or if there is nothing to prove because no generation was before this one. */
export function signGeneration(view: View, vault: Vault): string | undefined {
  const { cluster } = view;
  if (cluster === null || cluster.generation === 1 || !vault.canRead(view)) return undefined;
  return proveGeneration(cluster.generation, vault.ca(view, cluster).keyPem);
}

/**
 * Waits until this node can read the CA's key: it may begin to vote, or an operator may use the recovery key. Returns a function that ends the waiting.
 * @param tell called once at most
 */
export function whenProofAvailable(store: Pick<Store, "subscribe">, vault: Vault, tell: (proof: string) => void): () => void {
  const stop = store.subscribe(({ view }) => {
    const proof = signGeneration(view, vault);
    if (proof === undefined) return;
    stop();
    tell(proof);
  });
  return stop;
}
