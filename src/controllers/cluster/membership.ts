/** Rolls back unconfirmed joins, completes removals, and reconciles Raft membership one step at a time. */
import type { Clock } from "../../base/clock.ts";
import { ignore } from "../../base/failures.ts";
import type { Controller } from "../../cluster/controller.ts";
import { isPeer } from "../../model/cluster/membership.ts";
import { listNodeEdges } from "../../model/edge/edge.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { nextMembershipStep } from "../../cluster/membership.ts";
import type { RaftStore } from "../../cluster/raft-store.ts";
import type { Vault } from "../../cluster/secrets/vault.ts";
import { listKeyHolders } from "./secrets.ts";

/** A node that got its certificate must confirm within this time, or its join is undone. Its agent has to start first, which is slow on a busy host. */
export const JOIN_CONFIRM_MS = 300_000;

export function createMembershipController(store: RaftStore, vault: Pick<Vault, "canRead">, clock: Clock): Controller {
  /** When this leader first saw a node wait for its confirmation, monotonic ms. */
  const waitingSince = new Map<string, number>();
  return {
    name: "membership",
    duringReview: "runs",
    leaderOnly: true,
    resyncMs: 200,
    async reconcile({ term }) {
      const view = store.view();
      const nowMs = clock.monotonicMs();
      for (const id of waitingSince.keys()) if (!view.nodes.has(id)) waitingSince.delete(id);
      for (const node of view.nodes.values()) {
        if (node.state !== "joining" || node.role !== "none") {
          waitingSince.delete(node.id);
          continue;
        }
        const since = waitingSince.get(node.id) ?? nowMs;
        waitingSince.set(node.id, since);
        if (nowMs - since > JOIN_CONFIRM_MS) await store.propose({ type: "node.join-abort", nodeId: node.id }, { actor: "leader", term });
      }
      const peers = store.membership();
      for (const node of view.nodes.values()) {
        // A node that was excluded from a recovery is not removed until an operator accounts for it. Other removals continue.
        if (node.removing === undefined || node.leftOut !== undefined || node.state === "removed" || isPeer(peers, node.peerId)) continue;
        // A node may never release its edges. That must hold up neither other removals nor the replacement of voters.
        if (listNodeEdges(view, node.id).length > 0) continue;
        await store.propose({ type: "node.removed", nodeId: node.id }, { actor: "leader", term }).catch(ignore("precondition"));
      }
      const heard = store.peerContact();
      const self = view.nodes.get(store.nodeId)?.peerId;
      if (heard === null || self === undefined) return;
      const settings = getSettings(view);
      const step = nextMembershipStep({
        nodes: [...view.nodes.values()],
        membership: store.membership(),
        self,
        caughtUp: heard.caughtUp,
        silentMs: new Map(heard.lastHeardMs.map(([peerId, atMs]) => [peerId, nowMs - atMs])),
        // This node may have a newer node key than it has reported.
        keyHolders: listKeyHolders(view).flatMap(({ peerId }) => (peerId !== self || vault.canRead(view) ? peerId : [])),
        votersMax: settings["raft.voters"],
        replaceAfterMs: settings["raft.replaceVoterMs"],
      });
      if (step.kind === "change") store.changeMembership(step.changes);
      if (step.kind === "hand-over") store.transferLeadership(step.to);
    },
  };
}
