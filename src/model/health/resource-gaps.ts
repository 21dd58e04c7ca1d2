/** The checks of resources read what nodes and clouds have reported, so finding nothing means nothing until there is a current report. Pure. */
import { hasSeenStore } from "../backup/store.ts";
import { describeEdge } from "../edge/info.ts";
import { judgePortForward } from "../network/forward-status.ts";
import { isResponsive, type Node } from "../node/node.ts";
import type { ObjectRef } from "../object-ref.ts";
import { listResources, type ResourceRow } from "../resource.ts";
import { findKind } from "../resources.ts";
import { describeDeviceGroups } from "../resources/host-device.ts";
import type { PortForward } from "../resources/port-forward.ts";
import type { View } from "../view.ts";

/** By kind. */
const IS_REPORTED: Record<string, (node: Node, row: ResourceRow, view: View) => boolean | undefined> = {
  pool: ({ info }, { id }) => info?.pools.some(({ poolId, available }) => poolId === id && available),
  network: ({ info }, { id }) => info?.networks?.some(({ networkId, problem }) => networkId === id && problem === ""),
  "backup-store"(node, { id = "" }, view) {
    const store = view.backupStores.get(id);
    return store?.scannedAtMs !== undefined && hasSeenStore(store, node);
  },
  "host-device": (node, { name }, view) => describeDeviceGroups(view, node).some(({ hostDevice }) => hostDevice === name),
};

/** Why the state of a resource is unknown. Null if it is known, or if there is no such resource. */
export function findResourceGap(view: View, { kind, name }: ObjectRef): string | null {
  const vm = kind === "vm" ? view.vms.get(view.vmIdByName.get(name) ?? "") : undefined;
  if (vm !== undefined) return findCloudGap(view, vm.instance?.cloudId);
  const found = findKind(kind);
  const rows = found === undefined ? [] : listResources(found, view).filter((row) => row.name === name);
  return rows.map((row) => findRowGap(view, kind, row) ?? findSilentComplaint(view, kind, row)).find((gap) => gap !== null) ?? null;
}

export function findRowGap(view: View, kind: string, row: ResourceRow & { vpnId?: string }): string | null {
  // A VPN's peers are only as well known as the VPN.
  const edge = describeEdge(view, row.vpnId ?? row.id ?? "");
  if (edge !== undefined && edge.state !== "active") return `it is ${edge.state}`;
  const forward = kind === "port-forward" ? judgePortForward(view, row as PortForward) : undefined;
  if (forward?.state === "unknown") return forward.reason;
  const isReported = IS_REPORTED[kind];
  if (isReported === undefined) return findCloudGap(view, row.id);
  return view.nodes.values().some((node) => isResponsive(node) && isReported(node, row, view)) ? null : "no node has reported on it";
}

/** What a node has reported as wrong is not put right by that node's failure. */
function findSilentComplaint(view: View, kind: string, { id, name }: ResourceRow): string | null {
  const hadProblem = (node: Node): boolean | undefined =>
    kind === "host-device"
      ? node.info?.deviceGroups?.some(({ problem }) => problem !== "") &&
        describeDeviceGroups(view, node).some(({ hostDevice }) => hostDevice === name)
      : node.info?.backupStores?.some(({ storeId, problem }) => storeId === id && problem !== "");
  const silent = view.nodes.values().find((node) => node.state !== "removed" && !isResponsive(node) && hadProblem(node));
  return silent === undefined ? null : `${silent.name} is not responding`;
}

function findCloudGap({ clouds }: View, id = ""): string | null {
  const cloud = clouds.get(id);
  return cloud?.problem === undefined ? null : `cloud ${cloud.name} is not responding`;
}
