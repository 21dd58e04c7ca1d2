/** The addresses of a VM that the cluster vouches for. What a guest agent reports is not among them. Pure. */
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { hasExternalDhcp, type Lease, type Network } from "./network.ts";
import { getGuest } from "../vm/guest.ts";

/** Its leases, and those that it got from a LAN's DHCP server. */
export function listVmAddresses(vm: Vm): string[] {
  return vm.definition.nics.flatMap(({ ip, mac }) => ip ?? findObservedAddress(vm, mac) ?? []);
}

/** The leases that running VMs got from the DHCP server of this LAN. */
export function listObservedLeases(view: View, network: Network): Lease[] {
  if (!hasExternalDhcp(network)) return [];
  return [...view.vms.values()].flatMap((vm) =>
    (getGuest(vm).leases ?? [])
      .filter(({ mac }) => vm.definition.nics.some((nic) => nic.mac === mac && nic.network === network.name))
      .map((lease) => ({ ...lease, networkId: network.id, vmId: vm.id })),
  );
}

export function findObservedAddress(vm: Vm, mac: string): string | undefined {
  return getGuest(vm).leases?.find((lease) => lease.mac === mac)?.ip;
}
