/** What an operator must do about the key of the cluster's secrets. */
import type { Finding } from "../../model/doctor.ts";
import { isResponsive, type Node } from "../../model/node.ts";
import type { View } from "../../model/view.ts";

/** Voters that answer and can read the cluster's secrets. */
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
      subject: "its secrets",
      what: "cannot be read by any voter that answers: no node can join, and no power device with a password works",
      do: "start a voter that still has its key (/etc/roost/keys), or type `roost cluster recovery-key use`",
    },
  ];
}
