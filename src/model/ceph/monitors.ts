/**
 * What is known about the monitors while the coordinator gets no answer from Ceph. That silence proves nothing: its client, its clock or the
 * network may be at fault. So this goes by what each node says about its own monitor. Pure.
 */
import { precondition } from "../../base/errors.ts";
import { formatCount, formatList } from "../../base/text/words.ts";
import { listNodes } from "../node/choose.ts";
import { formatNodeState, isResponsive, type Node } from "../node/node.ts";
import type { View } from "../view.ts";
import { findCeph, findCoordinator, requireCeph } from "./ceph.ts";

type MonitorView = Pick<View, "nodes" | "ceph">;

/** True if no coordinator gets an answer from Ceph. Ceph may still be working. */
export function isStorageSilent(view: MonitorView): boolean {
  const ceph = findCeph(view);
  return ceph?.status?.problem !== undefined || ceph?.rebuild !== undefined || findCoordinator(view, null) === null;
}

/**
 * The nodes whose monitors say that they are in quorum. After a restore, the state may not list all of these monitors, so any voter counts. Other
 * nodes are not trusted with this.
 */
export function listQuorumNodes(view: MonitorView): Node[] {
  const { monitors } = requireCeph(view);
  const mayHaveMonitor = ({ id, role }: Node): boolean => role === "voter" || monitors.some(({ nodeId }) => nodeId === id);
  return listNodes(view.nodes.values(), {
    state: "responsive",
    where: (node) => mayHaveMonitor(node) && node.info?.ceph?.monitor === "in-quorum",
  });
}

/** The coordinator connects only to the monitors that the state lists. Without any of them, it never finds a quorum of others. */
export function areAllMonitorsLost(view: MonitorView): boolean {
  return requireCeph(view).monitors.every(({ nodeId }) => describeLoss(view.nodes.get(nodeId)) !== null);
}

/** Why the node's monitor cannot return by itself, or null if it may be healthy. */
function describeLoss(node: Node | undefined): string | null {
  if (node === undefined) return "a monitor's node has been removed";
  const { name, state, info } = node;
  if (state === "fenced" || state === "removed") return `${name} is ${formatNodeState(state)}`;
  if (!isResponsive(node)) return null;
  switch (info?.ceph?.monitor) {
    case "no-store":
      return `the monitor on ${name} has lost its data`;
    case "no-address":
      return `${name} no longer has its monitor's address`;
    case "stopped":
      return info.ceph.problems.some(({ daemon }) => daemon === "mon") ? `the monitor on ${name} fails to start` : null;
    case "in-quorum":
    case "running":
    case undefined:
      return null;
  }
}

/**
 * A rebuild stops all of Ceph, so it needs evidence that too few monitors are left for a quorum.
 * @returns that evidence, such as `n2 is fenced and n3 is fenced`
 * @throws RoostError `precondition` without it
 */
export function requireMonitorsLost(view: MonitorView): string {
  const { monitors, rebuild } = requireCeph(view);
  // The old monitors have been stopped for good, and the new one serves no disk yet.
  if (rebuild !== undefined) return "the last rebuild has not finished";
  if (!isStorageSilent(view))
    throw precondition("monitors-may-be-healthy", "the monitors need no rebuild, because they are responding", "see `roost storage show`");
  const nodes = monitors.map(({ nodeId }) => view.nodes.get(nodeId));
  const others = nodes.flatMap((node) => (node !== undefined && describeLoss(node) === null ? node : []));
  const unreachable = others.find((node) => !isResponsive(node));
  const fenceHint =
    unreachable && `bring ${unreachable.name} back, or power it off and run \`roost node fence ${unreachable.name} --confirmed\``;
  const inQuorum = listQuorumNodes(view);
  if (inQuorum.length > 0 && !areAllMonitorsLost(view))
    throw precondition(
      "monitors-may-be-healthy",
      `the monitors need no rebuild, because Ceph has quorum according to ${formatNames(inQuorum)}`,
      fenceHint !== undefined && !others.some(isResponsive) ? fenceHint : "`roost storage show` says why roost cannot query them",
    );
  const losses = nodes.flatMap((node) => describeLoss(node) ?? []);
  if (2 * losses.length >= monitors.length) return losses.join(" and ");
  throw precondition(
    "monitors-may-be-healthy",
    `the monitors on ${formatNames(others)} may be healthy, and ${formatCount(others.length, "monitor")} can form a quorum`,
    fenceHint ??
      "check the storage network and the clocks; if a running monitor is damaged, set it aside as in `roost docs storage-recovery`",
  );
}

function formatNames(nodes: readonly Node[]): string {
  return formatList(nodes.map(({ name }) => name));
}
