/**
 * The decision logic of one pass of the agent's loop. Pure: agent.ts queries the host before, and runs the plans after.
 *
 * 1. `observe` picks what concerns this node from the state, the hypervisor's domains and the keeper's list.
 * 2. `decide` plans each VM (reconcile.ts), and says whether the keeper guards everything that may run here. Until it does, the node must not
 *    send its hello to the cluster, which would take that as proof that its expired claims have ended.
 */
import type { DomainRef, DomainStatus } from "../../hypervisor/driver.ts";
import { toEdgeId } from "../../model/edge/edge.ts";
import { findClaim, isClaimedByOtherNode } from "../../model/ha/claim.ts";
import type { NotReadyReason } from "../../model/node/node.ts";
import { findLocalPool } from "../../model/placement/constraints.ts";
import type { View } from "../../model/view.ts";
import { findMigrationWait } from "../../model/vm/migration-queue.ts";
import { type Claim, listClaimedVms, type Vm } from "../../model/vm/vm.ts";
import type { KeeperStatus } from "../keeper/protocol.ts";
import type { PausedVms } from "./disks/resume-after-io-error.ts";
import { listDispatchedJobs } from "./pending-jobs.ts";
import type { Plan, ReconcileInput } from "./plan.ts";
import { isFrozen, isUnguarded, jobId, lastKnownState, reconcile, SHUTDOWN_RETRY_MS, wantsDeadline } from "./reconcile.ts";

/** Poll interval while changes produce no events. */
const DEGRADED_POLL_MS = 2_000;

/** The hypervisor may have been queried before a thaw, or may hear of it late. A guest that is stopped after that was stopped by QEMU itself. */
const THAW_LAG_MS = 30_000;

/** Each pass reads all of the node's VMs. The limit is low, because a failover takes several passes. */
const REST = { msPerVm: 0.1, maxMs: 50 };

/** What the host reports. Querying it takes time, and plans keep running meanwhile. */
export interface HostReport extends Pick<ReconcileInput, "missedEnds"> {
  /** By VM, the plans that were running when the queries began. The answers may lack their effects. */
  running: ReadonlyMap<string, Plan>;
  /** The hypervisor's daemon was unresponsive, so the domains are only the processes that were found. */
  isBlind: boolean;
  domains: readonly DomainStatus[];
  keeper: KeeperStatus;
  paused: PausedVms;
}

/** What the agent knows about itself. */
export interface AgentStatus extends Pick<
  ReconcileInput,
  "clusterId" | "nodeId" | "run" | "hasCurrentClaims" | "keeperCannotKill" | "stranded" | "nowMs" | "cache"
> {
  notReady: NotReadyReason | null;
  /** The node was removed from the cluster. */
  isRetired: boolean;
}

export interface Observation extends ReconcileInput {
  host: HostReport;
  /** The host has booted since the node's last hello. */
  hasRebooted: boolean;
}

export interface Decision {
  plans: Plan[];
  /** True if the keeper knows every domain of this cluster that runs here or is about to, and none is left without a claim. */
  isGuarded: boolean;
}

export function observe(view: View, host: HostReport, { notReady, isRetired, ...agent }: AgentStatus): Observation {
  const { nodeId } = agent;
  const node = view.nodes.get(nodeId);
  const domains = host.domains.filter((domain) => {
    const vm = view.vms.get(domain.vmId);
    // A process does not reveal its VM's cluster, so only VMs that the state assigns to this node count.
    return vm === undefined ? !host.isBlind : !isClaimedByOtherNode(vm, domain.generation, nodeId);
  });
  const registered = new Map(host.keeper.vms.filter(({ vmId }) => toEdgeId(vmId) === null).map((vm) => [vm.vmId, vm]));
  const presentIds = [...domains.map(({ vmId }) => vmId), ...registered.keys()];
  return {
    ...agent,
    clusterGeneration: view.cluster?.generation ?? 0,
    host,
    domains,
    registered,
    // A removed node has no claims and no work, whatever the state said last.
    vms: isRetired ? new Map() : selectVms(view, nodeId, presentIds),
    jobs: isRetired ? new Map() : listDispatchedJobs(view, nodeId),
    notReady: notReady?.why ?? null,
    resumable: host.paused.resumable,
    unresumable: host.paused.unresumable,
    justThawed: new Set(
      host.keeper.vms.flatMap(({ vmId, pause }) => (pause && host.keeper.nowMs - pause.endedMs < THAW_LAG_MS ? vmId : [])),
    ),
    missedEnds: host.missedEnds ?? new Map(),
    queuedMigrations: new Set(listClaimedVms(view, nodeId).flatMap((vm) => (findMigrationWait(view, vm) === null ? [] : vm.id))),
    givenUp: new Set(host.isBlind && node?.givesUp === true ? listMigratableVms(view, nodeId) : []),
    // The state has the previous boot until the hello, which never precedes the first pass.
    hasRebooted: (node?.info?.bootId ?? host.keeper.bootId) !== host.keeper.bootId,
  };
}

/** The VMs that have a claim or a task on this node, or are present on its host. */
function selectVms(view: View, nodeId: string, presentIds: readonly string[]): Map<string, Vm> {
  const claimedIds = view.claimsByNode.get(nodeId) ?? [];
  const taskVmIds = [...(view.tasksByNode.get(nodeId) ?? [])].flatMap((taskId) => view.tasks.get(taskId)?.object.id ?? []);
  const vms = [...claimedIds, ...presentIds, ...taskVmIds].flatMap((vmId) => view.vms.get(vmId) ?? []);
  return new Map(vms.map((vm) => [vm.id, vm]));
}

/** The IDs of the node's VMs whose disks are accessible from other nodes, so that they can run there. */
function listMigratableVms(view: View, nodeId: string): string[] {
  const claimedIds = [...(view.claimsByNode.get(nodeId) ?? [])];
  return claimedIds.filter((id) => findLocalPool(view, view.vms.get(id)!.definition) === null);
}

/** The VMs that were running when the host lost power or was reset. That must not count as their crash. */
export function listLostWithHost({ hasRebooted, host, nodeId, vms, domains }: Observation): Vm[] {
  if (!hasRebooted || host.isBlind) return [];
  return [...vms.values()].filter((vm) => {
    const { id, claim, state } = vm;
    const isActive = claim?.nodeId === nodeId && ["running", "paused", "migrating", "unknown"].includes(state);
    // The job of a start may still run the guest in this generation.
    if (!isActive || lastKnownState(vm) === "boot" || domains.some(({ vmId }) => vmId === id)) return false;
    const cause = host.missedEnds?.get(id)?.gone.cause;
    return cause !== "shutdown" && cause !== "host";
  });
}

export function decide(observed: Observation): Decision {
  const plans = reconcile(observed);
  return { plans, isGuarded: listUnguarded(observed, [...observed.host.running.values()], plans).length === 0 };
}

/**
 * The VMs that may run or write here, now or soon, and that the keeper does not know with their claim.
 * @param running the plans in progress
 * @param planned those that are about to begin
 */
export function listUnguarded(input: ReconcileInput, running: readonly Plan[], planned: readonly Plan[] = []): DomainRef[] {
  const present = [...input.domains.filter(({ clusterId }) => clusterId === input.clusterId), ...running.filter(mayAddDomain)];
  const ending = [...running, ...planned].filter((plan) => isUnguarded(plan, input));
  return [...present.filter((ref) => !isClaimedAndRegistered(ref, input) && !isKilledLeftover(ref, input)), ...ending];
}

/** The domains that the node has no claim on. */
export function listLeftovers(input: ReconcileInput): DomainRef[] {
  return input.domains.filter((domain) => domain.clusterId === input.clusterId && isLeftover(domain, input));
}

function isLeftover({ vmId, generation }: DomainRef, input: ReconcileInput): boolean {
  return findOwnClaim(vmId, input)?.generation !== generation;
}

/** The hypervisor lists it until its process has returned its memory, but it can no longer run or write. */
function isKilledLeftover(ref: DomainRef, input: ReconcileInput): boolean {
  const cached = input.cache.get(ref.vmId);
  return cached?.generation === ref.generation && cached.ended && isLeftover(ref, input);
}

/** The VMs to register with a new keeper at once. Their own plans may take minutes, as a migration does, and the guardian would not wait. */
export function listVmsToRegister(input: ReconcileInput, running: readonly Plan[]): DomainRef[] {
  const domains = new Map(input.domains.map((domain) => [domain.vmId, domain]));
  return listUnguarded(input, running).filter(({ vmId, generation }) => {
    const claim = findOwnClaim(vmId, input);
    const domain = domains.get(vmId);
    // A VM that an earlier keeper froze is destroyed instead (docs/design/never-twice.md, rule 26).
    return claim?.generation === generation && (domain === undefined || !isFrozen(domain, claim));
  });
}

function findOwnClaim(vmId: string, { vms, nodeId }: ReconcileInput): Claim | null {
  const vm = vms.get(vmId);
  return vm === undefined ? null : findClaim(vm, nodeId);
}

/** A start in progress may create a domain that this pass has not seen. */
function mayAddDomain({ goal, job }: Plan): boolean {
  return goal === "adopt" || goal === "immigrate" || (job?.name === "power-on" && !job.undo);
}

function isClaimedAndRegistered({ vmId, generation }: DomainRef, input: ReconcileInput): boolean {
  const claim = findOwnClaim(vmId, input);
  const registration = input.registered.get(vmId);
  if (claim?.generation !== generation || registration?.generation !== generation) return false;
  // A registration from a stale view can lack a deadline that the claim has gained since, or that an earlier run's late report will give it.
  return registration.deadline || !(claim.deadline || wantsDeadline(input.vms.get(vmId)!, input));
}

/** The pause between two passes. */
export function computeRestMs({ claimsByNode }: View, nodeId: string): number {
  return Math.min((claimsByNode.get(nodeId)?.size ?? 0) * REST.msPerVm, REST.maxMs);
}

/** When the next pass is due although no event asks for it: at a timeout, a retry or a poll. Monotonic ms; Infinity if never. */
export function computeNextPassMs({ host, domains, jobs, cache, nowMs, queuedMigrations, justThawed }: Observation): number {
  // Nothing wakes the agent when a process is continued after SIGSTOP, when a thaw is no longer recent, or when another node's migration frees a
  // place on a target.
  const isHalted = domains.some(({ vmId, stoppedBy }) => stoppedBy === "signal" || (stoppedBy === "freeze" && justThawed?.has(vmId)));
  const needsPolling = host.isBlind || isHalted || (queuedMigrations?.size ?? 0) > 0;
  const dueTimesMs = [nowMs + host.paused.againMs, needsPolling ? nowMs + DEGRADED_POLL_MS : Infinity];
  for (const [vmId, cached] of cache) {
    if (cached.notBeforeMs > nowMs) dueTimesMs.push(cached.notBeforeMs);
    const job = jobs.get(vmId);
    if (job === undefined || cached.job?.id !== jobId(job.key)) continue;
    dueTimesMs.push(cached.job.sinceMs + job.limitMs);
    if (job.name === "wait-for-power-off") dueTimesMs.push((cached.shutdownAskedMs ?? nowMs) + SHUTDOWN_RETRY_MS);
  }
  return Math.min(...dueTimesMs);
}
