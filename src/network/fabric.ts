/**
 * The contract of what makes virtual networks on a node. It is told everything that shall be there, compares that with what is there, and
 * changes the difference. So a call may be repeated at any time, and one without networks leaves nothing behind.
 */
import type { ComponentHealth } from "../model/health/component.ts";
import type { ForwardedPort } from "../model/network/port-forward.ts";
import type { InfrastructureGroup } from "../model/network/infrastructure.ts";
import type { Lan } from "../model/network/network.ts";

/** One network as this node shall have it. Addresses are IPv4 texts. */
export interface LocalNetwork {
  id: string;
  name: string;
  /** Names of its interfaces, and its VXLAN id, follow from it. */
  number: number;
  /** `10.200.0.0/16`, and its 16. */
  subnet: string;
  prefix: number;
  mtu: number;
  /** The same on every node. On a LAN: its router; null: it has none. */
  gateway: string | null;
  /** Absent: the nodes are connected by VXLAN, and route for the VMs. */
  lan?: Lan;
  /** On a LAN: the DNS servers of the VMs. Elsewhere: those that the node asks for them; absent: the host's. */
  dns?: readonly string[];
  /** Absent: none. */
  forwards?: readonly LocalForward[];
  /** This node's own address, by which it reaches VMs on other nodes; null: none was left, or it is a LAN. */
  own: string | null;
  /** All VMs of the network, wherever they run: what DHCP and DNS answer. Sorted by address. */
  hosts: readonly LocalHost[];
}

interface LocalHost {
  name: string;
  ip: string;
  mac: string;
  /** Another NIC of the VM has the default route, so DHCP offers no gateway on this one. */
  isSecondary?: true;
}

/** Machines that guests may ping but not connect to. */
export interface RestrictedHosts {
  group: InfrastructureGroup;
  /** IPv4 addresses. Host names are resolved before a fabric gets them. */
  addresses: readonly string[];
  /** The operator's exceptions. */
  allow: readonly IngressRule[];
}

export interface LocalForward extends ForwardedPort {
  /** Of the VM, wherever it runs. */
  ip: string;
  /** Whom the VM's firewalls let in at that port. The VM's own node cannot judge this, because it sees the forwarding node as the sender. */
  from: IngressRule["from"];
}

/** A NIC of a VM that this node runs or receives. */
export interface GuestNic {
  /** The interface on the node that the hypervisor makes for it. */
  port: string;
  /** Of the network. */
  number: number;
  mac: string;
  ip: string;
  /** What may begin to come in; null: everything. */
  allow: readonly IngressRule[] | null;
}

/** Packets that may come to a VM. */
export interface IngressRule {
  protocol: "tcp" | "udp" | "icmp" | "any";
  /** First and last port; null: all. */
  ports: readonly [first: number, last: number] | null;
  /** Addresses, and blocks of them as `10.0.0.0/8`; null: from everybody. */
  from: readonly string[] | null;
}

export interface NodeNetworks {
  networks: readonly LocalNetwork[];
  nics: readonly GuestNic[];
  /** By which the nodes reach each other: this node's address, and those of the others. */
  underlay: { own: string; others: readonly string[] };
  /** An address in several groups counts as a node first, then as a pool server. This node's own addresses are restricted even if this is absent. */
  restricted?: readonly RestrictedHosts[];
  /** Absent: VXLAN goes between the nodes as it is. */
  tunnel?: Tunnel;
}

/** WireGuard between the nodes. A node's address in the tunnel follows from its peer id. */
export interface Tunnel {
  peerId: number;
  /** The other nodes that have told their public keys. */
  peers: readonly { peerId: number; host: string; key: string }[];
}

export interface Fabric {
  readonly mode: "bridged" | "outgoing";
  /**
   * Makes the node's networks as they shall be. A NIC that could not be given its rules stays closed.
   * @param looksAnew the host is compared, too: others may have changed it. Else only what is wanted now and was not before is done.
   * @returns by the network's id what is wrong with it, for people; networks that are as they shall be are not in it. Never throws.
   */
  apply(wanted: NodeNetworks, looksAnew: boolean): Promise<ReadonlyMap<string, string>>;
  /** Calls back when another program may have changed what `apply` has made. Ends at the signal, or when it cannot watch. Never throws. */
  watch?(changed: () => void, signal: AbortSignal): Promise<void>;
  /** By the network's id: what the last `apply` had to leave out, although VMs can use the network. */
  readonly warnings?: ReadonlyMap<string, string>;
  /** The node's public key, as of the last `apply`; undefined: it has no WireGuard. */
  readonly wireguardKey?: string | undefined;
  /** The health of the DHCP and DNS servers; null if the node runs none. */
  checkDhcp?(): ComponentHealth | null;
}

/**
 * For nodes that may make no bridges, or share their host's network with other nodes: the hypervisor gives each VM a way out, and nothing more.
 * Also for simulated VMs, which need nothing.
 */
export const outboundOnlyFabric: Fabric = {
  mode: "outgoing",
  apply: ({ networks }) =>
    Promise.resolve(
      new Map(
        networks.flatMap(({ id, lan }) =>
          lan === undefined
            ? []
            : [
                [
                  id,
                  `this node cannot create bridges, so it cannot attach VMs to ${lan.bridge}; run it as root, as the only node on its host, and on a non-loopback address`,
                ],
              ],
        ),
      ),
    ),
};
