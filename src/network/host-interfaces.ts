/** The host's own addresses. */
import { type NetworkInterfaceInfo, networkInterfaces } from "node:os";
import { isManagedInterface } from "./interface-names.ts";

export type HostAddress = NetworkInterfaceInfo & { interface: string };

/** Leaves out the addresses that roost has added: those in virtual networks, and the cluster address, whose port is named like a guest's. */
export function listHostAddresses(): HostAddress[] {
  return Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) =>
    isManagedInterface(name) || /^rg[0-9a-f]{8}$/.test(name) ? [] : addresses.map((address) => ({ ...address, interface: name })),
  );
}
