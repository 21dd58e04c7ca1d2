/** A machine in the cluster. */
import { flag, objectSchema, list, nullable, number, object, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import { RoostError } from "../../base/errors.ts";
import { formatList } from "../../base/text/format-list.ts";
import type { PoolMount } from "../storage/mount.ts";
import type { Firmware } from "../vm/vm.ts";

export type NodeState = "joining" | "ready" | "not-ready" | "disabled" | "draining" | "maintenance" | "unreachable" | "fenced" | "removed";

/** `learner`: becoming a Raft voter. `follower`: not a Raft peer; replicates from a voter. `none`: unconfirmed or removed. */
export type PeerRole = "voter" | "learner" | "follower" | "none";

/** Longest planned restart, ms. While a node is parked, its death frees no VM. */
export const MAX_PARK_MS = 3_600_000;

export interface Node {
  id: string;
  /** Raft peer id: a positive integer, given in order and never reused. */
  peerId: number;
  name: string;
  state: NodeState;
  stateSinceMs: number;
  /** Who changed the state, and why. */
  stateWhy: string;
  /** An operator disabled the node, so nothing new is placed here. This outlasts silence, expiry and restarts, until the node is enabled again. */
  disabled?: boolean;
  /** Set if the certificate expired while the node was away (wall clock ms). The node is disabled until it presents a join token. */
  lapsed?: number;
  /** The node's VMs are leaving, or have left; absent: no drain. */
  drain?: Drain;
  /** VMs that a drain shut down and that must still be started again; absent: none. */
  restarting?: string[];
  /** Set by an operator: until the hypervisor daemon responds, the node stops the VMs that can run elsewhere instead of waiting. */
  givesUp?: true;
  role: PeerRole;
  /** The node votes and runs no VMs, so it needs no hypervisor. */
  witness?: boolean;
  /** The node is never promoted to voter. Set by its join token or by an admin. */
  nonVoter?: true;
  /** An operator removes the node for good. First Raft removes it, then the row becomes `removed`. */
  removing?: { atMs: number; actor: string };
  /**
   * The cluster generation that left the node out. The node may run VMs that this state does not know of, and nodes that are gone may have
   * acknowledged it. Nothing is placed until its hello or a fence accounts for it, and time proves nothing about it.
   */
  leftOut?: number;
  /** While the node does not answer: what its leader said about that. A new leader says it again, because its wait begins anew. */
  silence?: Unreachability;
  zone: string;
  labels: Record<string, string>;
  /** VMs of one partition are never placed in another one. Absent: the partition without a name. */
  partition?: string;
  /** host:port of the public API, and of the peer port. */
  apiAddress: string;
  peerAddress: string;
  joinedAtMs: number;
  /** The join token with which the node came. If the join is not confirmed, the token gets this use back. Null for the first node. */
  tokenId: string | null;
  /** What the agent reported when it last became ready; null before that. */
  info: NodeInfo | null;
  /** `run`: the agent run that reported last, if any. `formerRuns`: the few before it, whose late reports are ignored. */
  run?: string;
  formerRuns?: string[];
  /** A planned restart is under way for so long, ms from its command, and expiry proofs wait for it. 0 if the node is not parked. */
  parkedMs: number;
  /** Wall clock time at which the last park ends, for people. */
  parkedUntilMs?: number;
  /** Raft index of the park. Only a hello that knows of the park ends it. 0 if the node was never parked. */
  parkRevision: number;
  /** Raft index of the last change of this node's claim set. */
  claimRevision: number;
  /** Raft index of the last change of this row. */
  revision: number;
}

/** What must still happen before a node is empty, and how. It is in the node's row, so that every leader goes on with it. */
export interface Drain {
  actor: string;
  /** Wall clock, ms. */
  beganMs: number;
  /** After this time the drain is given up and the node is as it was, ms; 0: never. */
  limitMs: number;
  /** A VM that cannot move while it runs is shut down and started elsewhere, if its disks are there. */
  allowRestart: boolean;
  /** How many VMs leave at the same time. */
  parallel: number;
  /** True: nothing runs on the node any more. */
  done: boolean;
  /** VMs that cannot leave now, and why, sorted by name. The leader tries again and again. */
  blocked: DrainBlock[];
  /** VMs that the drain has asked to shut down, to start them elsewhere. */
  restarting: string[];
}

export interface DrainBlock {
  vmId: string;
  name: string;
  reasons: string[];
}

/** The state as people read it: `not ready`. */
export function formatNodeState({ state }: Pick<Node, "state">): string {
  return state === "maintenance" ? "in maintenance" : state.replace("-", " ");
}
export const drainBlockSchema = objectSchema<DrainBlock>({ vmId: text, name: text, reasons: list(text) });

/** True if the node is heard of and may be asked. */
export function isResponsive(node: { readonly state: string }): boolean {
  return (
    node.state === "ready" ||
    node.state === "not-ready" ||
    node.state === "disabled" ||
    node.state === "draining" ||
    node.state === "maintenance"
  );
}

/**
 * Why a node's agent should not stop now, for people; null if it may. Without it no majority of the voters would be left, and then VMs under HA end
 * on all nodes. A single voter stops alone.
 */
export function checkSafeToStop(nodes: Iterable<{ id: string; name: string; state: string; role: string }>, nodeId: string): string | null {
  const voters = [...nodes].filter(({ role }) => role === "voter" || role === "witness");
  const own = voters.find(({ id }) => id === nodeId);
  if (own === undefined || voters.length === 1) return null;
  const away = voters.filter((node) => node !== own && !isResponsive(node)).map(({ name }) => name);
  if (voters.length - 1 - away.length > voters.length / 2) return null;
  return `${formatList(away)} of ${voters.length} voters ${away.length === 1 ? "is" : "are"} unreachable; stopping ${own.name} too would lose quorum and stop the HA-protected VMs on all nodes`;
}

/** Why no VM can be started on a node that answers. */
export interface NotReadyReason {
  /** In a few words, for people: `libvirtd does not answer`. */
  why: string;
  /** The hypervisor's daemon does not answer, so nobody can say what its VMs do. */
  blind: boolean;
  /** The host shuts down, and its VMs are to leave it while they run. Absent: no. */
  leaving?: true;
}

export interface Unreachability {
  term: number;
  /** When the node was last heard of. */
  sinceMs: number;
  /** When the claims of the node's VMs under HA are certainly over, unless the node is heard of again. Null if no time ends them. */
  claimsEndMs: number | null;
}

/** How long VMs under HA wait for their node's agent after it was stopped in good order, ms. */
export const PARK_MS = 10 * 60_000;

/** The answer to every request of a node that was removed for good. */
export function nodeRemovedError(name: string, why: string): RoostError {
  return new RoostError(
    { kind: "precondition", reason: `node ${name} was removed from the cluster (${why})`, elsewhere: true },
    "to add the host as a new node, run `roost token create` on another node, then `roost join` on this host",
  );
}

/** Nodes that may be running unknown VMs, which blocks all placement. The order is deterministic because errors list them. */
export function listExcludedNodes(view: { readonly nodes: ReadonlyMap<string, Node> }): Node[] {
  const nodes = [...view.nodes.values()].filter((node) => node.leftOut !== undefined && node.state !== "removed");
  return nodes.toSorted((a, b) => a.peerId - b.peerId);
}

/** How the problem text begins for a node that others can no longer find. The address follows. */
export const ADDRESS_LOST_PREFIX = "its host has lost the address";
/** How it begins for a node that browsers cannot reach. The reason follows, and after a semicolon what to do. */
export const WEB_DOWN_PREFIX = "it is not serving the web UI or the REST API";
/** What level-4 nodes report instead. */
const LEGACY_WEB_DOWN_PREFIX = "it serves neither the web page nor REST";

export function isWebDownProblem(problem: string): boolean {
  return problem.startsWith(WEB_DOWN_PREFIX) || problem.startsWith(LEGACY_WEB_DOWN_PREFIX);
}

/** What the agent found out about its node. Each report replaces all of it. */
export interface NodeInfo {
  bootId: string;
  /** The level that the node's program can apply; absent: 1. */
  level?: number;
  version: string;
  /** When the node's certificate ends, wall clock ms; absent: not reported. */
  certificateEndsMs?: number;
  /** The CAs that the node trusts, and the one that signed its certificate, by their fingerprints; absent: its program does not say. */
  cas?: { trusted: string[]; own: string };
  /** What the cluster seals its secrets' key to for this node, once it votes; absent: its program knows no such keys. */
  publicKey?: string;
  driver: string;
  hypervisor: string;
  /** Sessions that the driver allows at the same time; absent or null: as many as there are CPUs. */
  maxSessions?: number | null;
  /** `vdcs`: the driver knows vdcs. `devices`: it is a cloud's driver and handles network devices as well. Absent: no. */
  vdcs?: boolean;
  devices?: boolean;
  /** Network devices and backup managers that this node has drivers for. */
  connections?: NodeConnection[];
  arch: string;
  hardwareAccelerated: boolean;
  cpus: number;
  cpuModel: string;
  /** Which CPUs belong together; absent: not found out, so nothing can be pinned here. */
  cpuTopology?: CpuTopology;
  /** CPU models that a guest can have here, sorted; absent: not found out, so any model is accepted. */
  cpuModels?: string[];
  /** CPU features that a guest can have here, sorted, by libvirt's names; absent: not found out. */
  cpuFeatures?: string[];
  /** The versioned PC machine types of its QEMU, sorted. Absent: not known. */
  machineTypes?: string[];
  /** What VMs can have here besides a BIOS, sorted; absent: nothing. */
  firmwares?: Firmware[];
  /** VMs can have a TPM here. Absent: no. */
  tpm?: true;
  /** Unused memory, and how busy all CPUs were lately. Measured in coarse steps, so that there are few reports. */
  freeMemoryMib?: number;
  cpuUsedPercent?: number;
  /** What the programs in the probes directory printed, by key, sorted. */
  values?: Record<string, string>;
  /** What the driver can do besides starting and ending VMs, sorted; absent: not reported. */
  actions?: string[];
  /** Why no VM can be started on the node; absent if VMs can be. The node's state follows from it. */
  notReady?: NotReadyReason;
  /** What is wrong with the node itself, each in a few words: `disk stuck`, `no guardian: file does not act`. */
  problems?: string[];
  /** Ids of VMs that could not be ended in time, so that the guardian reset this host before the present boot. Absent: none. */
  resetFor?: string[];
  /** What went wrong with the probes, for people: `gpu.sh: line 3 is not KEY=VALUE`. */
  probeProblems?: string[];
  memoryMib: number;
  /** Memory kept for the node itself, MiB. */
  reserveMib: number;
  /** What resets the host when agent and keeper are both gone. If null, expiry proves nothing. */
  guardian: string | null;
  /** The node's driver runs VMs that its keeper cannot kill, so expiry proves nothing. Since level 5. */
  keeperCannotKill?: true;
  /** The time-out of the watchdog that its keeper uses; absent: it uses none. */
  watchdogMs?: number;
  /** The longest time that the node waits without a leader before it looks for another one, ms; absent: not reported. */
  electionMs?: number;
  pools: PoolStatus[];
  /** Bridges on which VMs can be here, those of virtual networks too. */
  bridges: string[];
  /** VMs that no roost has made, sorted by id. Those that run take room. Absent: there are none. */
  foreign?: UnmanagedVm[];
  /** Virtual networks; absent: not reported. */
  networks?: NetworkStatus[];
  /** Its public key, new after each boot; absent: the node has no WireGuard. */
  wireguardKey?: string;
  /** The host's IPv4 addresses outside virtual networks, sorted. Guests may not connect to them. Absent: not reported. */
  addresses?: string[];
}

/** A VM of the node's hypervisor that belongs to no roost. */
export interface UnmanagedVm {
  id: string;
  name: string;
  isRunning: boolean;
  memoryMib: number;
  cpus: number;
}

/** What the VMs that roost did not make take from the node. */
export function unmanagedUsage(info: Pick<NodeInfo, "foreign"> | null): { memoryMib: number; cpus: number } {
  const running = (info?.foreign ?? []).filter(({ isRunning }) => isRunning);
  const sum = (of: (vm: UnmanagedVm) => number): number => running.reduce((total, vm) => total + of(vm), 0);
  return { memoryMib: sum((vm) => vm.memoryMib), cpus: sum((vm) => vm.cpus) };
}

export interface NodeConnection {
  pool: "device" | "backup";
  /** The same on every node that can reach the device or manager. */
  name: string;
  driver: string;
  maxSessions: number | null;
  vdcs: boolean;
}

/** Logical CPUs, and where they are. Every CPU that a VM can get is in exactly one NUMA node. */
export interface CpuTopology {
  sockets: number;
  coresPerSocket: number;
  threadsPerCore: number;
  /** Sorted by id. A machine without NUMA counts as one NUMA node. */
  numa: NumaNode[];
}

export interface NumaNode {
  id: number;
  /** Ids of logical CPUs, core by core. Threads of one core are next to each other, so the first n CPUs use the fewest cores. */
  cpus: number[];
  memoryMib: number;
}

/** A pool as one node sees it. */
export interface PoolStatus {
  poolId: string;
  available: boolean;
  /** Why the pool is not available, for people; empty if it is. */
  problem: string;
  totalBytes: number;
  freeBytes: number;
  /** Space that the pool's volumes take once their guests have filled them, bytes. Absent: another node counts it, or nobody could. */
  promisedBytes?: number;
  /** The file system on which a shared pool is; absent: not found out. */
  mount?: PoolMount;
  /** Set if this node's options forbid the directory of a pool that predates the rule: the reason, and the command that fixes it. */
  outside?: { why: string; todo: string };
}

/** A virtual network as one node has it. */
export interface NetworkStatus {
  networkId: string;
  /** `outgoing`: the node may make no bridges. Its VMs reach out, and nobody reaches them. */
  mode: "bridged" | "outgoing";
  /** Why VMs here are not on the network as they should be, for people; empty if they are. */
  problem: string;
}

export const nodeInfoSchema = objectSchema<NodeInfo>({
  bootId: text,
  level: optional(wholeNumber),
  version: text,
  certificateEndsMs: optional(number),
  cas: optional(object({ trusted: list(text), own: text })),
  publicKey: optional(text),
  driver: text,
  hypervisor: text,
  maxSessions: optional(nullable(wholeNumber)),
  vdcs: optional(flag),
  devices: optional(flag),
  connections: optional(
    list(
      objectSchema<NodeConnection>({
        pool: oneOf("device", "backup"),
        name: text,
        driver: text,
        maxSessions: nullable(wholeNumber),
        vdcs: flag,
      }),
    ),
  ),
  arch: text,
  hardwareAccelerated: flag,
  cpus: wholeNumber,
  cpuModel: text,
  cpuTopology: optional(
    objectSchema<CpuTopology>({
      sockets: wholeNumber,
      coresPerSocket: wholeNumber,
      threadsPerCore: wholeNumber,
      numa: list(objectSchema<NumaNode>({ id: wholeNumber, cpus: list(wholeNumber), memoryMib: number })),
    }),
  ),
  cpuModels: optional(list(text)),
  machineTypes: optional(list(text)),
  cpuFeatures: optional(list(text)),
  firmwares: optional(list(oneOf("uefi", "uefi-secure"))),
  tpm: optional(oneOf(true)),
  freeMemoryMib: optional(number),
  cpuUsedPercent: optional(number),
  values: optional(record(text)),
  actions: optional(list(text)),
  notReady: optional(objectSchema<NotReadyReason>({ why: text, blind: flag, leaving: optional(oneOf(true)) })),
  problems: optional(list(text)),
  resetFor: optional(list(text)),
  probeProblems: optional(list(text)),
  memoryMib: number,
  reserveMib: number,
  guardian: nullable(text),
  keeperCannotKill: optional(oneOf(true)),
  watchdogMs: optional(number),
  electionMs: optional(number),
  pools: list(
    objectSchema<PoolStatus>({
      poolId: text,
      available: flag,
      problem: text,
      totalBytes: number,
      freeBytes: number,
      promisedBytes: optional(number),
      mount: optional(objectSchema<PoolMount>({ type: text, source: text, at: text, options: text, leaseMs: optional(number) })),
      outside: optional(object({ why: text, todo: text })),
    }),
  ),
  bridges: list(text),
  foreign: optional(list(objectSchema<UnmanagedVm>({ id: text, name: text, isRunning: flag, memoryMib: wholeNumber, cpus: wholeNumber }))),
  wireguardKey: optional(text),
  addresses: optional(list(text)),
  networks: optional(list(objectSchema<NetworkStatus>({ networkId: text, mode: oneOf("bridged", "outgoing"), problem: text }))),
});
