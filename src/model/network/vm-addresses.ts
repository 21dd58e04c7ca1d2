/** The addresses of a VM that the cluster vouches for. What a guest agent reports is not among them. Pure. */
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { findHeldAddress, mayUseFloatingIp } from "./nat.ts";
import { findNetworkByName, hasExternalDhcp, type Lease, type Network } from "./network.ts";

/** The floating IPs in this virtual network that the VM may configure on its NIC. */
export function listSharedAddresses(view: View, { definition }: Vm, networkId: string): string[] {
  const rows = [...view.floatingIps.values()].filter((row) => row.networkId === networkId && mayUseFloatingIp(row, definition));
  return rows.map(({ id, ip }) => ip ?? findHeldAddress(view, id, networkId)).toSorted();
}

/** Its leases, the leases that it got from a LAN's DHCP server, and its floating IPs in virtual networks. */
export function listVmAddresses(view: View, vm: Vm): string[] {
  return vm.definition.nics.flatMap(({ network = "", ip, mac }) => {
    const own = ip ?? findObservedAddress(vm, mac);
    return own === undefined ? [] : [own, ...listSharedAddresses(view, vm, findNetworkByName(view, network)?.id ?? "")];
  });
}

/** The leases that running VMs got from the DHCP server of this LAN. */
export function listObservedLeases(view: View, network: Network): Lease[] {
  if (!hasExternalDhcp(network)) return [];
  return [...view.vms.values()].flatMap(({ id, definition, guest }) =>
    (guest?.leases ?? [])
      .filter(({ mac }) => definition.nics.some((nic) => nic.mac === mac && nic.network === network.name))
      .map((lease) => ({ ...lease, networkId: network.id, vmId: id })),
  );
}

export function findObservedAddress({ guest }: Vm, mac: string): string | undefined {
  return guest?.leases?.find((lease) => lease.mac === mac)?.ip;
}
