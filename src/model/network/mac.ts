/** Finds duplicate MAC addresses. On the same segment, switches and DHCP servers would confuse the two VMs. */
import type { VmDefinition } from "../vm/vm.ts";

export interface NicRef {
  vm: string;
  /** Position of the NIC in the VM's `nics`. */
  index: number;
  bridge: string;
}

/** Address → the NICs that have it, in the order of the definitions. */
export function groupNicsByMac(definitions: Iterable<VmDefinition>): Map<string, NicRef[]> {
  const nicsByMac = new Map<string, NicRef[]>();
  for (const { name, nics } of definitions) {
    nics.forEach(({ mac, bridge }, index) => {
      // It is chosen when the VM is created.
      if (mac === "") return;
      const same = nicsByMac.get(mac);
      const ref = { vm: name, index, bridge };
      if (same === undefined) nicsByMac.set(mac, [ref]);
      else same.push(ref);
    });
  }
  return nicsByMac;
}

export function isUnicastMac(mac: string): boolean {
  if (!/^(?:[0-9a-f]{2}:){5}[0-9a-f]{2}$/.test(mac)) return false;
  // The lowest bit of the first byte marks group addresses (IEEE 802).
  return (Number.parseInt(mac.slice(0, 2), 16) & 1) === 0 && mac !== "00:00:00:00:00:00";
}
