/** The addresses of a VM that the cluster vouches for. What a guest agent reports is not among them. Pure. */
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { findHeldAddress, type FloatingIp } from "../edge/nat.ts";
import { hasExternalDhcp, type Lease, type Network } from "./network.ts";
import { matchesSelector } from "../vm/selector.ts";

/** The floating IPs in this virtual network that the VM may configure on its NIC. */
function listSharedIps(view: View, { definition }: Vm, networkId: string): FloatingIp[] {
  return [...view.floatingIps.values()].filter((row) => row.networkId === networkId && matchesSelector(row, definition));
}

export function listSharedAddresses(view: View, vm: Vm, networkId: string): string[] {
  return listSharedIps(view, vm, networkId)
    .map(({ id, ip }) => ip ?? findHeldAddress(view, id, networkId))
    .toSorted();
}

/** Its leases, and those that it got from a LAN's DHCP server. */
export function listVmAddresses(vm: Vm): string[] {
  return vm.definition.nics.flatMap(({ ip, mac }) => ip ?? findObservedAddress(vm, mac) ?? []);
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
