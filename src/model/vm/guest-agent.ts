/** What the cluster knows of a running guest through its guest agent. Pure. */
import { parseIp } from "../network/ipv4.ts";

export interface GuestAddress {
  mac: string;
  ip: string;
}

/** Somebody has asked that the guest's file systems stand still. It is written before the guest is told, and removed after they go on. */
export interface QuiesceRequest {
  /** The actor. Nobody else ends it before its time. */
  owner: string;
  /** Wall clock. */
  sinceMs: number;
  forMs: number;
  /** Of the command that asked for it. */
  index: number;
}

export interface Guest {
  /** What the guest has said last. It may lie. Absent: its agent has never answered. */
  addresses?: GuestAddress[];
  quiesced?: QuiesceRequest;
}

export const QUIESCE_MS = { least: 1_000, usual: 30_000, most: 600_000 } as const;
const MAX_ADDRESSES_PER_NIC = 4;

/** A few IPv4 addresses for each of the VM's own NICs, in the order of the NICs. All else that the guest says is dropped. */
export function filterGuestAddresses(nics: readonly { mac: string }[], reported: readonly GuestAddress[]): GuestAddress[] {
  return nics.flatMap(({ mac }) => {
    const ips = new Set(reported.filter((one) => one.mac.toLowerCase() === mac && isHostAddress(one.ip)).map(({ ip }) => ip));
    return [...ips].slice(0, MAX_ADDRESSES_PER_NIC).map((ip) => ({ mac, ip }));
  });
}

/** Not loopback, link-local or multicast. */
function isHostAddress(ip: string): boolean {
  return parseIp(ip) !== null && !/^(0|127|169\.254)\./.test(ip) && Number.parseInt(ip) < 224;
}

export interface DisplayAddress extends GuestAddress {
  /** `lease`: roost has given it. `confirmed`: and the guest says that it has it. `guest`: only the guest says so. */
  source: "lease" | "confirmed" | "guest";
}

/** For a NIC with a lease only the lease counts, because the network lets no other address out. */
export function listDisplayAddresses(nics: readonly { mac: string; ip?: string }[], { addresses = [] }: Guest = {}): DisplayAddress[] {
  return nics.flatMap(({ mac, ip }): DisplayAddress[] => {
    const reported = addresses.filter((one) => one.mac === mac);
    if (ip === undefined) return reported.map((one) => ({ ...one, source: "guest" }));
    return [{ mac, ip, source: reported.some((one) => one.ip === ip) ? "confirmed" : "lease" }];
  });
}

/** Wall clock; 0: it is not quiesced. */
export function quiescedUntilMs({ quiesced }: Guest = {}): number {
  return quiesced === undefined ? 0 : quiesced.sinceMs + quiesced.forMs;
}
