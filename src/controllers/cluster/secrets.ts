/** Gives the cluster's secrets key to voters only, and rotates it when a node stops voting. */
import type { Logger } from "../../base/log.ts";
import { formatList } from "../../base/text/words.ts";
import type { Finding } from "../../model/health/finding.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { RaftStore } from "../../cluster/raft-store.ts";
import { wrapClusterKey, buildResealCommand, type Vault } from "../../cluster/secrets/vault.ts";

/** Reachable voters that can read the cluster's secrets. */
export function listKeyHolders({ cluster, nodes }: Pick<View, "cluster" | "nodes">): Node[] {
  const copies = cluster?.keyring?.copies ?? {};
  return [...nodes.values()].filter(
    (node) =>
      node.role === "voter" && isResponsive(node) && copies[node.id] !== undefined && copies[node.id]?.publicKey === node.info?.publicKey,
  );
}

export function secretsFindings(view: View): Finding[] {
  const isOneThere = [...view.nodes.values()].some((node) => node.role === "voter" && isResponsive(node) && node.info !== null);
  if (view.cluster?.keyring === undefined || !isOneThere || listKeyHolders(view).length > 0) return [];
  return [
    {
      code: "secrets",
      severity: "error",
      where: "cluster",
      subject: "secrets",
      what: "no reachable voter has the decryption key, so nodes cannot join, and fence devices that need a password do not work",
      do: "start a voter that still has its key in /etc/roost/keys, or run `roost cluster recovery-key use`",
    },
  ];
}

export function createSecretsController(
  store: Pick<RaftStore, "view" | "propose" | "transferLeadership">,
  vault: Vault,
  log: Logger,
): Controller {
  return {
    name: "secrets-manager",
    duringReview: "runs",
    leaderOnly: true,
    resyncMs: 1_000,
    async reconcile({ term }) {
      const view = store.view();
      const { cluster } = view;
      if (cluster?.keyring === undefined) return;
      const by = { actor: "leader", term };
      const voters = [...view.nodes.values()].filter(({ role }) => role === "voter");
      const holders = new Map(voters.flatMap(({ id, info }) => (info?.publicKey === undefined ? [] : [[id, info.publicKey] as const])));
      // After a restore on a reinstalled host, the row still has the old key. A copy for that would lock the only voter out.
      if (holders.has(vault.nodeId)) holders.set(vault.nodeId, vault.own.publicKey);
      // Do not rotate while a voter has not published its node key yet, as after a restore. It may be the only voter, and would get no copy.
      const isWhole = holders.size === voters.length;
      const { keyring } = cluster;
      const key = vault.key(view);
      if (key === null) {
        const able = listKeyHolders(view);
        if (able.length === 0) return;
        log.info("transferring leadership to a voter that can decrypt the cluster's secrets", {
          among: formatList(able.map(({ name }) => name)),
        });
        store.transferLeadership(able.map(({ peerId }) => peerId));
        return;
      }
      const gone = Object.keys(keyring.copies).filter((id) => view.nodes.get(id)?.role !== "voter");
      if (gone.length > 0 && isWhole) {
        const nameOf = (id: string): string => (view.nodes.get(id) as Node | undefined)?.name ?? id;
        const why = `${formatList(gone.map(nameOf))} ${gone.length === 1 ? "is no longer a voter" : "are no longer voters"}`;
        await store.propose(
          buildResealCommand(view, (secret) => vault.open(view, secret), holders, why),
          by,
        );
        return;
      }
      const without = [...holders].filter(([id, publicKey]) => keyring.copies[id]?.publicKey !== publicKey);
      if (without.length === 0) return;
      const copies = Object.fromEntries(without.map(([id, publicKey]) => [id, wrapClusterKey(publicKey, key, cluster.id)]));
      await store.propose({ type: "secrets.share", publicKey: keyring.publicKey, copies }, by);
    },
  };
}
