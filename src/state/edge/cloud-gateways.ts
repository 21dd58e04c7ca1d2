/** Keeps a cloud gateway in each virtual network for as long as it has cloud VMs. */
import { findTunnelNic, toGatewayId } from "../../model/edge/cloud-gateway.ts";
import type { Network } from "../../model/network/network.ts";
import { getNetworkVdc } from "../../model/network/tenancy.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { putEdge } from "./edges.ts";
import { leaseAddresses } from "../network/leases.ts";

/** A VM is placed in a cloud only if its network has an address for the gateway (`checkTunnel`). */
export function updateCloudGateways(tx: Transaction, { before, after }: Change<Vm>): void {
  const findNetwork = (vm: Vm | undefined): Network | undefined =>
    vm?.instance === undefined ? undefined : findTunnelNic(tx.state, vm.definition)?.network;
  const left = findNetwork(before);
  const joined = findNetwork(after);
  if (left === joined) return;
  for (const network of [left, joined].filter((one) => one !== undefined)) {
    const isNeeded = network === joined || tx.rows("vms", (vm) => findNetwork(vm) === network).length > 0;
    const id = toGatewayId(network.id);
    const kind = "cloud-gateway";
    const vdc = getNetworkVdc(network);
    // The lease's name is its name in DNS.
    const leases = leaseAddresses(tx, { kind, id, name: kind, vdc }, isNeeded ? [{ networkId: network.id, field: "clouds" }] : []);
    putEdge(tx, { id, kind, name: network.name, vdc }, leases, isNeeded ? {} : null);
  }
}
