/** An address of a network that a VM has, from its creation until it is deleted (NET-2). */
import type { ForwardedPort } from "./forward.ts";

export interface Lease {
  /** Also the row's key, since no two networks overlap. */
  ip: string;
  mac: string;
  networkId: string;
  vmId: string;
  /** Level 4 only. Later levels store port forwards in their own table. */
  forwards?: ForwardedPort[];
}
