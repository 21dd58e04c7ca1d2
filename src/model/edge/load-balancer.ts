/** Load balancers and their members (docs/design/networks.md). Pure. */
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import type { NameListStatus } from "../vm/name-lists.ts";
import { indexVms, listSelectedVms, matchesSelector } from "../vm/selector.ts";

export const ALGORITHMS = ["round-robin", "least-connections", "source-hash"] as const;

export interface LoadBalancer extends NameListStatus {
  id: string;
  name: string;
  vdc: string;
  protocol: "tcp" | "http";
  port: number;
  memberPort: number;
  /** Always TCP. */
  extraPorts?: PortMapping[];
  /** By name. With any, it terminates TLS on `tlsPort`. */
  certificates?: string[];
  tlsPort?: number;
  redirectHttp?: boolean;
  proxyProtocol?: string;
  /** The members are the vdc's VMs with these names, including future ones, and those that have all the labels. */
  vms: string[];
  labels: Record<string, string>;
  /** Empty: a health check only opens a TCP connection. */
  checkPath: string;
  /** CIDR blocks of either IP version. Absent: any client may connect. */
  allowedSources?: string[];
  algorithm: (typeof ALGORITHMS)[number];
  drainTimeoutMs: number;
  networkId: string;
  /** The requested address in that network. */
  ip?: string;
  memberNetworkId: string;
  revision?: number;
}

interface PortMapping {
  port: number;
  memberPort: number;
}

export interface Listener extends PortMapping {
  role: "plain" | "tls" | "extra";
}

export const HTTPS_PORT = 443;

export function listListeners({ port, memberPort, certificates, tlsPort = HTTPS_PORT, extraPorts = [] }: LoadBalancer): Listener[] {
  const tls: Listener[] = certificates === undefined ? [] : [{ role: "tls", port: tlsPort, memberPort }];
  const plain: Listener[] = tls[0]?.port === port ? [] : [{ role: "plain", port, memberPort }];
  return [...plain, ...tls, ...extraPorts.map((mapping): Listener => ({ role: "extra", ...mapping }))];
}

export interface Member {
  vmId: string;
  name: string;
  /** Null if the VM has no NIC in the member network. */
  ip: string | null;
  /** Whether it gets new connections, provided that it passes its health checks. */
  isActive: boolean;
}

export type MemberHealth = "healthy" | "unhealthy" | "checking" | "draining";

type Selector = Pick<LoadBalancer, "vdc" | "vms" | "labels">;

export function isSelected(selector: Selector, { state, definition }: Vm): boolean {
  return state !== "deleted" && matchesSelector(selector, definition);
}

/** Returns the VMs that a load balancer selects, sorted by name. */
export function selectVms(view: Pick<View, "vms">, selector: Selector): Vm[] {
  return listSelectedVms(view.vms, selector)
    .filter(({ state }) => state !== "deleted")
    .toSorted(compareNames);
}

/** `selectVms` for many load balancers. It sorts the VMs only once. */
export function createMemberSelector(view: Pick<View, "vms">): (selector: Selector) => Vm[] {
  let select: ((selector: Selector) => Vm[]) | undefined;
  const listVms = (): Vm[] => [...view.vms.values()].filter(({ state }) => state !== "deleted").toSorted(compareNames);
  return (selector) => (select ??= indexVms(listVms()))(selector);
}

function compareNames(a: Vm, b: Vm): number {
  return a.definition.name < b.definition.name ? -1 : 1;
}

/** With the value `none`, no load balancer sends the VM any traffic. */
export const EXCLUSION_LABEL = "load-balancer";

export function listBackends(view: Pick<View, "vms" | "networks">, balancer: LoadBalancer): Member[] {
  return selectVms(view, balancer).map((vm) => toMember(view, balancer, vm));
}

export function toMember(view: Pick<View, "networks">, balancer: LoadBalancer, vm: Vm): Member {
  const { id, definition } = vm;
  const network = view.networks.get(balancer.memberNetworkId);
  const ip = definition.nics.find((nic) => network !== undefined && nic.network === network.name)?.ip ?? null;
  return { vmId: id, name: definition.name, ip, isActive: ip !== null && takesTraffic(vm) };
}

/** A VM starts draining as soon as a stop is requested. While it boots, or its node is unreachable, the health check decides. */
export function takesTraffic({ state, claim, desired, definition, member }: Vm): boolean {
  const isServing = claim !== null && desired.power === "on" && state !== "paused" && member?.leaving === undefined;
  return isServing && definition.labels[EXCLUSION_LABEL] !== "none";
}
