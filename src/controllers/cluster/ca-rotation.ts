/** Rotates the cluster's CA in phases, and reports which nodes are lagging (docs/design/access.md). */
import { listExcludedNodes, type Node } from "../../model/node/node.ts";
import { listNodes } from "../../model/node/choose.ts";
import { CA_KEY, NEXT_CA_KEY } from "../../model/cluster/keyring.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";
import { fingerprint } from "../../cluster/certificates/ca.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { sealSecret, type Vault } from "../../cluster/secrets/vault.ts";

/** `trust`: nodes learn to trust the new CA. `issue`: they get certificates from it, while the previous CA is still trusted. */
export interface CaRotation {
  phase: "trust" | "issue";
  /** Nodes that have not completed the current phase, sorted by peer ID. */
  missing: Node[];
}

/** Null if no rotation is in progress. */
export function getCaRotation(view: Pick<View, "cluster" | "nodes">): CaRotation | null {
  const { cluster, nodes } = view;
  if (cluster === null || (cluster.nextCa === undefined && cluster.formerCa === undefined)) return null;
  const leftOut = new Set(listExcludedNodes(view));
  const all = listNodes(nodes.values(), { state: "member", where: (node) => node.lapsed === undefined && !leftOut.has(node) });
  const missing = (hasIt: (node: Node) => boolean): Node[] => all.filter((node) => !hasIt(node));
  if (cluster.nextCa !== undefined) {
    const next = fingerprint(cluster.nextCa.certificate);
    return { phase: "trust", missing: missing(({ info }) => info?.cas?.trusted.includes(next) === true) };
  }
  const present = fingerprint(cluster.caCertificate);
  return { phase: "issue", missing: missing(({ info }) => info?.cas?.own === present) };
}

/** The command by which the next CA begins to sign. @throws RoostError if this node cannot read its key */
export function buildCaIssueCommand(view: View, vault: Vault): Command<"ca.issue"> | null {
  const { cluster } = view;
  if (cluster?.nextCa === undefined) return null;
  const { certificate, key } = cluster.nextCa;
  const text = vault.open(view, { place: NEXT_CA_KEY, text: key });
  return { type: "ca.issue", certificate, key: sealSecret(cluster, { place: CA_KEY, text }) };
}

/** The leader advances once all nodes trust the new CA. An operator finishes the rotation, because users need new certificates first. */
export function createCaRotationController(store: Store, vault: Vault): Controller {
  return {
    name: "ca-rotator",
    duringReview: "runs",
    leaderOnly: true,
    resyncMs: 1_000,
    async reconcile({ term }) {
      const view = store.view();
      const change = getCaRotation(view);
      if (change?.phase !== "trust" || change.missing.length > 0 || !vault.canRead(view)) return;
      const command = buildCaIssueCommand(view, vault);
      if (command !== null) await store.propose(command, { actor: "leader", term });
    },
  };
}
