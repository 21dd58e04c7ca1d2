/**
 * An edge is a network service whose addresses exactly one node holds at a time: a load balancer, a NAT gateway, a floating IP, a VPN endpoint
 * or the cluster's own address. Like a VM, it has a claim with a generation, and the keeper withdraws it at the deadline
 * (docs/design/045-edges.md). Pure.
 */

/** The resource kinds that run as edges. */
export const EDGE_KINDS = ["load-balancer", "nat-gateway", "floating-ip", "vpn", "cluster-address"] as const;

export type EdgeKind = (typeof EDGE_KINDS)[number];

/** An address that a resource leases from a network's range. */
export interface AddressRequest {
  networkId: string;
  /** Absent: the address that the resource already has in this network, or else any free one. */
  ip?: string;
  /** The field to name in an error. */
  field: string;
}

/** What a resource needs in order to run as an edge. It gets one port for each of its addresses. */
export interface EdgeRequest {
  /** By network id: further source addresses that the port may send from, as CIDR blocks. An edge that forwards packets needs them. */
  sources?: Record<string, string[]>;
  /** Run on this VM's node whenever possible. */
  followsVmId?: string;
}

export interface EdgePort {
  networkId: string;
  ip: string;
  mac: string;
  sources: string[];
}

export interface Edge {
  /** The id of the resource that it implements. Also the row's key. */
  id: string;
  kind: EdgeKind;
  name: string;
  vdc: string;
  /** In the order of the resource's address requests. */
  ports: EdgePort[];
  followsVmId?: string;
  /** The node that holds the claim, or null while the edge is pending. */
  nodeId: string | null;
  /** Increases with each placement. */
  generation: number;
  /** The holder's last report for this generation. */
  status?: EdgeStatus;
}

export interface EdgeStatus {
  /** Why the service is not working as configured, or empty. */
  problem: string;
  /** The health of a load balancer's members or a VPN's peers, by name. It is replicated, so it must not contain counters or times. */
  members: Record<string, string>;
}
