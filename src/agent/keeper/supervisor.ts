/** Starts the keeper when needed, and tells a new one what the last one knew. If no keeper can start, the agent kills the VMs itself. */
import type { Clock } from "../../base/clock.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { asRoostError } from "../../base/errors.ts";
import { logFailure } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import { deleteLinks } from "../../base/process/delete-links.ts";
import type { DomainRef } from "../../hypervisor/driver.ts";
import { listNodeEdges } from "../../model/edge/edge.ts";
import { tapName } from "../../model/network/network.ts";
import { deadlineRules } from "../../model/ha/quorum-loss.ts";
import type { View } from "../../model/view.ts";
import type { Hypervisor } from "../hypervisor.ts";
import { sharedDiskPaths } from "../vm/disks/pending-writes.ts";
import type { ReconcileCache } from "../vm/reconcile-cache.ts";
import type { Keeper } from "./client.ts";
import { listVmsToRestore } from "./handover.ts";
import type { KeeperStatus, Registration } from "./protocol.ts";

export interface KeeperSupervisorDeps {
  nodeId: string;
  keeper: Keeper;
  /** Starts or replaces the keeper process, and resolves when it responds. */
  ensureKeeper: () => Promise<void>;
  hypervisor: Hypervisor;
  view: () => View;
  /** For a VM or an edge. Null if the node has no claim on it. */
  buildRegistration: (ref: DomainRef) => Registration | null;
  /** The VMs that the agent is working on, and the edges that exist here. */
  listBusyVms: () => Iterable<string>;
  listEdges: () => DomainRef[];
  cache: ReconcileCache;
  volumes: { waitForWrites(paths: readonly string[]): Promise<void> };
  /** True while the node's hello stands. Before that, a park may still end and shorten the deadline. */
  isReady: () => boolean;
  onNewKeeper: () => void;
  /** Makes the agent check all VMs, because the keeper is new and has lost its registrations, or has killed a VM. */
  requestReconcile: () => void;
  clock: Clock;
  log: Logger;
}

/** Well below the number of calls that the client lets wait at a time. */
const REGISTER_BATCH = 256;
/** A kill that takes longer is tried again by the next check, which must not be held up. */
const KILL_TIMEOUT_MS = 1_000;

export class KeeperSupervisor {
  readonly #deps: KeeperSupervisorDeps;
  /** The keeper's last status, and when it was requested. */
  #last: { status: KeeperStatus; atMs: number } | null = null;
  /** The last status of a keeper that knew all VMs, if the node was ready then. */
  #lastSettled: KeeperStatus | null = null;
  #checkedNonce = "";
  /** The nonce of the last keeper that was configured, and the configuration that it was sent. */
  #configuredNonce = "";

  constructor(deps: KeeperSupervisorDeps) {
    this.#deps = deps;
  }

  /** Returns the keeper's status, and sends it the deadline configuration if that has changed. */
  async status(): Promise<KeeperStatus> {
    const { keeper, view, clock } = this.#deps;
    const atMs = clock.monotonicMs();
    const wasReady = this.#deps.isReady();
    const status = await keeper.list();
    this.#last = { status, atMs };
    if (status.settled) this.#lastSettled = wasReady ? status : null;
    const rules = deadlineRules(view(), this.#deps.nodeId);
    const greeting = `${status.nonce} ${JSON.stringify(rules)}`;
    if (rules !== null && this.#configuredNonce !== greeting) {
      await keeper.hello(rules);
      this.#configuredNonce = greeting;
    }
    return status;
  }

  /** Registers VMs or edges without waiting for their plans. The reconciler deals with those that the keeper refuses. */
  async register(refs: readonly DomainRef[]): Promise<KeeperStatus> {
    const { keeper, buildRegistration } = this.#deps;
    for (let at = 0; at < refs.length; at += REGISTER_BATCH) {
      const batch = refs.slice(at, at + REGISTER_BATCH).flatMap((ref) => buildRegistration(ref) ?? []);
      await Promise.all(batch.map((registration) => keeper.register(registration)));
    }
    return await this.status();
  }

  /**
   * Kills the VMs that a new keeper cannot be given, because their claims have ended, as on the source of a migration. Their plans wait for
   * the hypervisor's daemon for longer than the guardian would (rule 33). The view must have the node's current claims.
   */
  async killUnclaimed(refs: readonly DomainRef[]): Promise<void> {
    const { buildRegistration, clock, log } = this.#deps;
    const unclaimed = refs.filter((ref) => buildRegistration(ref) === null && !this.#hasEnded(ref));
    const kill = (ref: DomainRef): Promise<void> =>
      withTimeout(this.#kill(ref), KILL_TIMEOUT_MS, "killing a VM", clock).catch(logFailure(log, "failed to kill a VM without a claim"));
    await Promise.all(unclaimed.map(kill));
  }

  async #kill({ vmId, generation }: DomainRef): Promise<void> {
    const { hypervisor, view, volumes, cache } = this.#deps;
    const session = await hypervisor.login("direct");
    try {
      await session.destroy({ vmId, generation });
    } finally {
      await session.logout();
    }
    const vm = view().vms.get(vmId);
    await volumes.waitForWrites(vm === undefined ? [] : sharedDiskPaths(view(), vm));
    if ((cache.vms.get(vmId)?.generation ?? 0) <= generation) cache.entry({ vmId, generation }).ended = true;
  }

  #hasEnded({ vmId, generation }: DomainRef): boolean {
    const cached = this.#deps.cache.vms.get(vmId);
    return cached?.generation === generation && cached.ended;
  }

  /** Checks that the keeper responds. If not, waits for it or starts a new one, and returns null. Calls must not overlap: two new keepers would compete. */
  async check(): Promise<KeeperStatus | null> {
    const before = this.#last?.status;
    try {
      const status = await this.status();
      // A new keeper knows none of the domains, and VMs that the keeper killed must be reported. A VM that was frozen and thawed appears in
      // the previous status or in this one.
      const changes = [...(before?.vms ?? []), ...status.vms].some((vm) => vm.phase !== "live");
      const isNew = status.nonce !== this.#checkedNonce;
      if (!status.settled) await this.#restoreRegistrations(status);
      if (isNew || changes) this.#deps.requestReconcile();
      if (isNew) this.#deps.onNewKeeper();
      this.#checkedNonce = status.nonce;
      return status;
    } catch (error) {
      this.#deps.log.debug("the keeper missed a request", { reason: asRoostError(error).message });
      await this.#restore();
      return null;
    }
  }

  async #restore(): Promise<void> {
    const { ensureKeeper, requestReconcile, log } = this.#deps;
    try {
      await ensureKeeper();
    } catch (error) {
      log.error("failed to start the keeper", { reason: asRoostError(error).message });
      return await this.#enforceDeadline();
    }
    await this.status()
      .then((status) => (status.settled ? undefined : this.#restoreRegistrations(status)))
      .catch(logFailure(log, "failed to register the VMs with the new keeper; retrying"));
    requestReconcile();
  }

  /** A new keeper cannot extend the guardian's deadline until it knows all VMs, and a busy hypervisor may take longer to list them (rule 33). */
  async #restoreRegistrations({ nonce, nowMs }: KeeperStatus): Promise<void> {
    const { keeper, view, nodeId, listBusyVms, listEdges } = this.#deps;
    const vms = this.#lastSettled && listVmsToRestore(view(), nodeId, this.#lastSettled, nowMs, listBusyVms());
    if (vms === null) return;
    const edges = listEdges();
    const listRemaining = (): DomainRef[] => [...vms.filter((ref) => !this.#hasEnded(ref)), ...edges];
    const [status] = await Promise.all([this.register(listRemaining()), this.killUnclaimed(vms)]);
    const generations = new Map(status.vms.map(({ vmId, generation }) => [vmId, generation]));
    const isComplete = listRemaining().every(({ vmId, generation }) => generations.get(vmId) === generation);
    if (status.nonce === nonce && isComplete) await keeper.settled();
  }

  /** Kills the VMs that have a deadline once it passes, because nothing renews it without a keeper. */
  async #enforceDeadline(): Promise<void> {
    const { clock, hypervisor, log } = this.#deps;
    const { cluster, vms } = this.#deps.view();
    const leadMs = cluster?.settings["ha.killLeadMs"] ?? 500;
    const last = this.#last;
    const leftMs = last === null ? 0 : last.status.deadlineMs - last.status.nowMs - (clock.monotonicMs() - last.atMs);
    if (leftMs > leadMs) return;
    const ports = listNodeEdges(this.#deps.view(), this.#deps.nodeId).flatMap((edge) => edge.ports.map(({ ip }) => tapName(ip)));
    if (ports.length > 0)
      await deleteLinks(ports).catch((error: unknown) => log.error("failed to withdraw edges", { reason: asRoostError(error).message }));
    const domains = (await hypervisor.list()).filter(
      (domain) => domain.clusterId === cluster?.id && vms.get(domain.vmId)?.claim?.deadline !== false,
    );
    if (domains.length === 0) return;
    log.error("the deadline passed with no keeper running; killing the VMs it was tracking", { vms: domains.length });
    const ends = await hypervisor.withSession((call) =>
      Promise.allSettled(domains.map((domain) => call("destroying a domain", (session) => session.destroy(domain)))),
    );
    for (const end of ends)
      if (end.status === "rejected") log.error("failed to destroy a domain", { reason: asRoostError(end.reason).message });
  }
}
