/** Keeps the leases and the edge of a resource in step with its spec. */
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { Edge, EdgeKind, EdgeRequest } from "../../model/edge/edge.ts";
import { ipToMac, type Lease } from "../../model/network/network.ts";
import { getResourceVdc, resourceKey, type ResourceKind, type ResourceRow } from "../../model/resource.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { Transaction } from "../transaction.ts";
import { leaseAddresses } from "../network/leases.ts";

/** @throws RoostError if an address is taken, or a network has none left */
export function syncEdge(tx: Transaction, kind: ResourceKind, row: ResourceRow, isDeleted: boolean): void {
  if (kind.addresses === undefined) return;
  const id = resourceKey(kind, row);
  const vdc = getResourceVdc(kind, row) ?? DEFAULT_VDC;
  const leases = leaseAddresses(tx, { kind: kind.name, id, name: row.name, vdc }, isDeleted ? [] : kind.addresses(row, tx.state));
  const request = isDeleted ? null : (kind.edge?.(row, tx.state) ?? null);
  putEdge(tx, { id, kind: kind.name as EdgeKind, name: row.name, vdc }, leases, request);
}

/** Creates or updates an edge with a port for each lease. Without a request, it deletes the edge as soon as its claim has ended. */
export function putEdge(
  tx: Transaction,
  identity: Pick<Edge, "id" | "kind" | "name" | "vdc">,
  leases: readonly Lease[],
  request: EdgeRequest | null,
): void {
  const { id } = identity;
  const before = tx.get("edges", id);
  if (request === null) {
    if (before !== undefined)
      tx.put("edges", id, before.nodeId === null ? null : { ...before, ending: msg("edge-not-needed"), isDeleted: true });
    return;
  }
  const { followsVmId: _vm, isDeleted: _deleted, failures: _failures, ...claim }: Partial<Edge> = before ?? {};
  const hostPorts = request.hostIp === undefined ? [] : [{ networkId: "", ip: request.hostIp, mac: ipToMac(request.hostIp) }];
  const edge: Edge = {
    nodeId: null,
    generation: 0,
    ...claim,
    ...identity,
    ports: [...leases, ...hostPorts].map(({ networkId, ip, mac }) => ({ networkId, ip, mac, sources: request.sources?.[networkId] ?? [] })),
    ...(request.followsVmId !== undefined && { followsVmId: request.followsVmId }),
  };
  if (before !== undefined && before.nodeId !== null && !isDeepEqual(listAddresses(edge), listAddresses(before)))
    edge.ending = msg("edge-addresses-changed");
  if (!isDeepEqual(edge, before)) tx.put("edges", id, edge);
}

function listAddresses({ ports }: Edge): object[] {
  return ports.map(({ networkId, ip, mac }) => ({ networkId, ip, mac }));
}
