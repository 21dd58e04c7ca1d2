/** The leases table, with indexes for finding a free address without a full scan. */
import { UsageByVdc } from "../../model/access/vdc.ts";
import { formatIp, parseIp } from "../../model/network/ipv4.ts";
import { type Lease, leaseRange, type Network } from "../../model/network/network.ts";
import { Table } from "../table.ts";

export class LeaseRows extends Table<Lease> {
  /** Addresses by `NETWORK-ID/MAC`. */
  readonly #ipByMac = new Map<string, string>();
  /** By the network's id: no address below this one is free. */
  readonly #lowest = new Map<string, number>();

  /** Usage by vdc, without the leases of VMs, which count with their VM. */
  readonly used = new UsageByVdc();

  override write(key: string, row: Lease | null): void {
    const before = this.get(key);
    this.used.replaceLease(before ?? null, row);
    if (before !== undefined) {
      this.#ipByMac.delete(`${before.networkId}/${before.mac}`);
      const ip = parseIp(before.ip) ?? 0;
      if (ip < (this.#lowest.get(before.networkId) ?? 0)) this.#lowest.set(before.networkId, ip);
    }
    if (row !== null) this.#ipByMac.set(`${row.networkId}/${row.mac}`, row.ip);
    super.write(key, row);
  }

  /** The lease of that MAC address in the network. */
  findByMac(networkId: string, mac: string): Lease | undefined {
    return this.get(this.#ipByMac.get(`${networkId}/${mac}`) ?? "");
  }

  /** An address of the network's range below which none is free. */
  lowestFree(network: Network): number {
    const { first, last } = leaseRange(network);
    let ip = Math.max(first, this.#lowest.get(network.id) ?? first);
    while (ip <= last && this.has(formatIp(ip))) ip++;
    this.#lowest.set(network.id, ip);
    return ip;
  }
}
