/** Signs the list of voters, for nodes that were away while the voters changed (docs/design/023-voter-trust.md). */
import type { View } from "../../model/view.ts";
import { signWithCa } from "../../raft/transport/generation.ts";
import type { VoterProof } from "../consensus/follow-frames.ts";
import { voterStatement } from "../consensus/voter-trust.ts";
import type { Store } from "../store.ts";
import type { Vault } from "./vault.ts";

/** Returns undefined if this node cannot read the CA's key. */
type Signer = (view: View, text: string) => string | undefined;

export function caSigner(vault: Vault): Signer {
  return (view, text) => (view.cluster !== null && vault.canRead(view) ? signWithCa(text, vault.ca(view, view.cluster).keyPem) : undefined);
}

/** Publishes a proof now, and again whenever the voters, their addresses or the CA change. Returns a function that stops it. */
export function publishVoterProofs(
  store: Pick<Store, "view" | "subscribe">,
  sign: Signer,
  publish: (proof: VoterProof) => void,
): () => void {
  let signed = "";
  const update = (view: View): void => {
    const { cluster, index, nodes } = view;
    if (cluster === null) return;
    const voters = [...nodes.values()]
      .filter(({ role }) => role === "voter")
      .map(({ peerId, id, peerAddress }) => ({ peerId, nodeId: id, address: peerAddress }));
    const content = JSON.stringify([voters, cluster.caCertificate]);
    if (content === signed) return;
    const signature = sign(view, voterStatement(cluster.generation, { index, voters }));
    if (signature === undefined) return;
    signed = content;
    publish({ index, voters, signature });
  };
  update(store.view());
  return store.subscribe(({ view }) => update(view));
}
