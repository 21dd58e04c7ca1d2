/**
 * Runs the failure detector on the leader and carries out its decisions: it suspects a silent node, and later lets its claims expire. That is
 * safe because the node's keeper has frozen or killed the VMs by then (`expireVms` in agent/keeper/machine.ts), or its guardian has reset
 * the host. fencer.ts is the other way to end claims, by powering the node off. On other nodes this sleeps until the node becomes leader.
 */
import { type Clock, delay } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { formatCount } from "../../base/text/words.ts";
import { formatDuration } from "../../base/units.ts";
import type { Leadership, Store } from "../../cluster/store.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import { findClaim } from "../../model/ha/claim.ts";
import { type ComponentHealth, down, healthy, STANDBY } from "../../model/health/component.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import type { View } from "../../model/view.ts";
import { nodeIdSuffix, nodeRequestId } from "../../state/requests/request-id.ts";
import { type Decision, detectFailures, type DetectorInput, expiryWait, nextCheckMs, type NodeBeat } from "./failure-detector.ts";
import type { Command } from "../../state/commands.ts";
import { HoldTracker } from "./hold-tracker.ts";

/** The supervisor's interface to the consensus thread's `AckTracker`, implemented in cluster/raft-store.ts. All times are Clock.monotonicMs. */
export interface HeartbeatSource {
  /** When this node's present leadership began; never earlier than it won the election. */
  leadingSinceMs(): number;
  /** The last contact with the previous leader, or null. Used only to report failover times. */
  formerLeaderHeardMs(): number | null;
  formerLeader(): DetectorInput["formerLeader"];
  beats(): readonly NodeBeat[];
  /** How long each acknowledgement grants now, ms, as the consensus thread last reported in this term; 0 before its first report. */
  grantingMs(): number;
  /** Stops acknowledging a node for this term, and only then reads `lastAckedMs`, so it is final. `ok` is false if the term ended. */
  stopAcking(nodeId: string, term: number): Promise<{ ok: false } | { ok: true; lastAckedMs: number | null }>;
  resumeAcking(nodeId: string): void;
}

export interface SupervisorDeps {
  nodeId: string;
  store: Store;
  source: HeartbeatSource;
  clock: Clock;
  log: Logger;
}

/** Maximum interval between checks. */
const POLL_MS = 100;
/** A check this late means that the main thread stalled, so heartbeats may be unread. */
const STALL_MS = 400;
const PROPOSE_TIMEOUT_MS = 2_000;
/** After this long without a check, the monitor is reported as down. */
const DOWN_MS = 5_000;

export class Supervisor {
  readonly #deps: SupervisorDeps;
  readonly #log: Logger;
  /** Cancels the next check; null unless this node is the leader. */
  #cancelCheck: (() => void) | null = null;
  #unsubscribe: () => void = () => {};
  #running = false;
  #term = 0;
  #lastCheckMs = 0;
  #graceUntilMs = 0;
  /** `ha.heartbeatMs` at the last check. */
  #heartbeatMs = 0;
  /** Node → its last acknowledgement, as the consensus thread read it after it stopped acknowledging. */
  readonly #stopped = new Map<string, number | null>();
  readonly #expiring = new Map<string, string>();
  /** `kind nodeId` of the decisions that are being carried out. */
  readonly #busy = new Set<string>();
  readonly #parks = new Map<string, { revision: number; sinceMs: number }>();
  readonly #exclusions = new ExclusionTracker();
  readonly #holds: HoldTracker;
  /** When the consensus thread started granting the shorter claim time; null if no longer claims are outstanding. */
  #shorter: { claimMs: number; sinceMs: number } | null = null;
  #holders: { index: number; nodeIds: ReadonlySet<string> } = { index: -1, nodeIds: new Set() };

  constructor(deps: SupervisorDeps) {
    this.#deps = deps;
    this.#log = deps.log.child("ha");
    this.#holds = new HoldTracker(deps.nodeId);
  }

  start(): void {
    if (this.#running) return;
    this.#running = true;
    const { store, clock } = this.#deps;
    this.#lastCheckMs = clock.monotonicMs();
    this.#holds.observeLeader(store.view(), store.leadership(), this.#lastCheckMs);
    this.#unsubscribe = store.subscribe(() => {
      const leadership = store.leadership();
      this.#holds.observeLeader(store.view(), leadership, clock.monotonicMs());
      if (this.#cancelCheck === null && leadership.leading) this.#cancelCheck = clock.after(0, () => this.check());
    });
    this.check();
  }

  stop(): void {
    this.#running = false;
    this.#unsubscribe();
    this.#cancelCheck?.();
  }

  health(): ComponentHealth {
    const { store, source, clock } = this.#deps;
    if (!store.leadership().leading) return STANDBY;
    const idleMs = clock.monotonicMs() - Math.max(this.#lastCheckMs, source.leadingSinceMs());
    if (idleMs > DOWN_MS) return down(`has not checked the nodes for ${formatDuration(idleMs)}`);
    return healthy(`tracking the heartbeats of ${formatCount(source.beats().length, "node")}`);
  }

  /** Checks all nodes once. Called by the timer and by tests. */
  check(): void {
    if (!this.#running) return;
    this.#cancelCheck?.();
    const { store, clock } = this.#deps;
    const nowMs = clock.monotonicMs();
    const leadership = store.leadership();
    if (!leadership.leading) {
      if (this.#term !== 0) this.#enterTerm(0);
      this.#cancelCheck = null;
      return;
    }
    const view = store.view();
    let pauseMs = POLL_MS;
    if (view.cluster !== null) {
      const input = this.#input(view, view.cluster, leadership, nowMs);
      this.#shortenClaims(view.cluster, input.electedMs, leadership.term, nowMs);
      for (const decision of detectFailures(input)) this.#execute(decision, view, leadership.term);
      pauseMs = Math.min(POLL_MS, Math.max(5, nextCheckMs(input) - nowMs));
    }
    this.#lastCheckMs = nowMs;
    this.#cancelCheck = clock.after(pauseMs, () => this.check());
  }

  #input(view: View, cluster: Cluster, leadership: Leadership, nowMs: number): DetectorInput {
    const { settings } = cluster;
    if (leadership.term !== this.#term) {
      this.#enterTerm(leadership.term);
      // The first check runs on the term's first entry. If that is long after the election, this thread stalled in between.
      this.#lastCheckMs = Math.max(this.#lastCheckMs, this.#deps.source.leadingSinceMs());
    }
    this.#extendGrace(settings["ha.heartbeatMs"], nowMs);
    const beats = new Map(this.#deps.source.beats().map((beat) => [beat.nodeId, beat]));
    // The consensus thread's regular reports come a little late. Its answer to
    // `stopAcking` is newer, and may name a node that no report has named yet.
    for (const [nodeId, lastAckedMs] of this.#stopped) {
      if (lastAckedMs === null) continue;
      const beat = beats.get(nodeId) ?? { nodeId, lastBeatMs: lastAckedMs, lastAckedMs, grantedMs: 0 };
      const last = (reportedMs: number | null): number => Math.max(reportedMs ?? -Infinity, lastAckedMs);
      beats.set(nodeId, { ...beat, lastBeatMs: last(beat.lastBeatMs), lastAckedMs: last(beat.lastAckedMs) });
    }
    const nodes = [...view.nodes.values()];
    const input = {
      nowMs,
      term: leadership.term,
      electedMs: this.#deps.source.leadingSinceMs(),
      formerLeader: this.#deps.source.formerLeader(),
      nodes,
      beats,
      stopped: new Set(this.#stopped.keys()),
      expiring: new Set(this.#expiring.keys()),
      parkedSinceMs: this.#parkedSince(view, nowMs),
      exclusionEndedMs: this.#exclusions.update(view, nowMs),
      deadlineHolders: this.#deadlineHolders(view),
      longestGrantedMs: cluster.longestClaimMs,
      claimMs: settings["ha.claimMs"],
      marginMs: settings["ha.marginMs"],
      suspectMs: settings["ha.suspectMs"],
      graceUntilMs: this.#graceUntilMs,
    };
    return { ...input, holds: this.#holds.update(view, input, this.#deps.clock.wallMs()) };
  }

  /** Silence means nothing after this thread has stalled, or while the nodes finish their last interval of a longer `ha.heartbeatMs`. */
  #extendGrace(heartbeatMs: number, nowMs: number): void {
    const oldIntervalMs = this.#heartbeatMs > heartbeatMs ? this.#heartbeatMs : 0;
    this.#heartbeatMs = heartbeatMs;
    if (oldIntervalMs > 0 || nowMs - this.#lastCheckMs > STALL_MS)
      this.#graceUntilMs = Math.max(this.#graceUntilMs, nowMs + oldIntervalMs + 2 * heartbeatMs);
  }

  /** Forgets what was stopped and decided in the earlier term. The consensus thread forgets it too. */
  #enterTerm(term: number): void {
    this.#term = term;
    this.#stopped.clear();
    this.#expiring.clear();
    this.#busy.clear();
    this.#parks.clear();
    this.#exclusions.clear();
    this.#shorter = null;
    this.#graceUntilMs = 0;
    this.#heartbeatMs = 0;
  }

  /**
   * After `ha.claimMs` is lowered, longer claims remain in force. Wait until the consensus thread has been granting the new value for the length of
   * the longest old claim. Wait as long after a left-out node is accounted for, because others may have granted it a longer claim. Only then can the
   * cluster forget the longer duration. A new leader restarts this wait.
   */
  #shortenClaims(cluster: Cluster, electedMs: number, term: number, nowMs: number): void {
    const claimMs = cluster.settings["ha.claimMs"];
    const { longestClaimMs } = cluster;
    if (longestClaimMs <= claimMs || this.#deps.source.grantingMs() !== claimMs) {
      this.#shorter = null;
      return;
    }
    if (this.#shorter?.claimMs !== claimMs) this.#shorter = { claimMs, sinceMs: nowMs };
    const wait = expiryWait(longestClaimMs, { claimMs, marginMs: cluster.settings["ha.marginMs"] });
    if (nowMs < Math.max(this.#shorter.sinceMs, electedMs, this.#exclusions.lastMs) + wait.grantedMs + wait.marginMs) return;
    this.#shorter = null;
    this.#propose({ type: "claims.shorten", claimMs }, term).catch((error: unknown) => {
      this.#log.warn("failed to commit the shorter claim duration", { reason: asRoostError(error).message });
    });
  }

  #parkedSince(view: View, nowMs: number): ReadonlyMap<string, number> {
    const since = new Map<string, number>();
    for (const node of view.nodes.values()) {
      if (node.parkedMs === 0) {
        this.#parks.delete(node.id);
        continue;
      }
      // Counting from now may wait too long, but never too short.
      const known = this.#parks.get(node.id);
      const park = known?.revision === node.parkRevision ? known : { revision: node.parkRevision, sinceMs: nowMs };
      this.#parks.set(node.id, park);
      since.set(node.id, park.sinceMs);
    }
    return since;
  }

  #deadlineHolders(view: View): ReadonlySet<string> {
    if (this.#holders.index === view.index) return this.#holders.nodeIds;
    const nodeIds = new Set([...view.edges.values()].flatMap(({ nodeId }) => nodeId ?? []));
    for (const [nodeId, vmIds] of view.claimsByNode) {
      for (const vmId of vmIds) {
        const vm = view.vms.get(vmId);
        if (vm === undefined || findClaim(vm, nodeId)?.deadline !== true) continue;
        nodeIds.add(nodeId);
        break;
      }
    }
    this.#holders = { index: view.index, nodeIds };
    return nodeIds;
  }

  #execute(decision: Decision, view: View, term: number): void {
    const { nodeId } = decision;
    switch (decision.kind) {
      case "resume-acking":
        this.#stopped.delete(nodeId);
        this.#deps.source.resumeAcking(nodeId);
        return;
      case "suspect":
        this.#runOnce(decision, term, async () => {
          await this.#propose(toSuspectCommand(decision), term);
        });
        return;
      case "alive":
        this.#runOnce(decision, term, async () => {
          await this.#propose({ type: "node.alive", nodeId }, term);
        });
        return;
      case "stop-acking":
        this.#runOnce(decision, term, async () => {
          const answer = await this.#deps.source.stopAcking(nodeId, term);
          if (!answer.ok || this.#term !== term) return;
          this.#stopped.set(nodeId, answer.lastAckedMs);
          // Check again instead of continuing here: the decision must use the latest acknowledgement.
          this.#deps.clock.after(0, () => this.check());
        });
        return;
      case "expire": {
        const wallMs = this.#deps.clock.wallMs();
        const node = view.nodes.get(nodeId);
        const heartbeat = this.#lastHeartbeat(nodeId, wallMs, decision.silentMs);
        // A node whose claims are held is fenced already, so its row no longer has that time.
        const dueMs = node?.holds === undefined ? wallMs : heartbeat.lastHeartbeatMs + getSettings(view)["ha.suspectMs"];
        const suspectMs = node?.state === "unreachable" ? node.stateSinceMs : dueMs;
        const mark = nodeIdSuffix(this.#deps.store.leadership().leaderNodeId ?? "");
        const requestId = nodeRequestId(view.index, `${mark}expire/${term}/${nodeId}`);
        const acks = this.#stopped.get(nodeId) === null && { wasNeverAcked: true };
        this.#expiring.set(nodeId, requestId);
        const holds = decision.held && { held: [...decision.held] };
        this.#log.warn("claims expired", {
          nodeId,
          term,
          sinceAckMs: Math.round(decision.proof.sinceAckMs),
          held: holds?.held.length ?? 0,
        });
        this.#runOnce(decision, term, async () => {
          const proof = { ...decision.proof, sinceAckMs: Math.round(decision.proof.sinceAckMs) };
          const times = { ...heartbeat, suspectMs };
          const park = node === undefined ? {} : { parkRevision: node.parkRevision };
          await this.#proposeUntilKnown({ type: "node.expire", nodeId, proof, ...times, ...park, ...acks, ...holds }, term, requestId);
          if (this.#term === term) this.#expiring.delete(nodeId);
        });
      }
    }
  }

  /** Estimates the node's last heartbeat. A leader that never received one uses its last contact with the previous leader. */
  #lastHeartbeat(nodeId: string, wallMs: number, silentMs: number): { lastHeartbeatMs: number; leaderChanged: boolean } {
    const { source, clock } = this.#deps;
    const heardMs = source.formerLeaderHeardMs();
    const leaderChanged = heardMs !== null && !source.beats().some((beat) => beat.nodeId === nodeId);
    const agoMs = leaderChanged ? clock.monotonicMs() - heardMs : silentMs;
    return { lastHeartbeatMs: Math.round(wallMs - agoMs), leaderChanged };
  }

  async #propose(command: Parameters<Store["propose"]>[0], term: number): Promise<void> {
    await this.#deps.store.propose(command, { actor: "leader", term, timeoutMs: PROPOSE_TIMEOUT_MS });
  }

  /** Retries the proposal with the same request id until it is applied or definitely rejected. */
  async #proposeUntilKnown(command: Parameters<Store["propose"]>[0], term: number, requestId: string): Promise<void> {
    while (this.#running && this.#term === term) {
      try {
        await this.#deps.store.propose(command, { actor: "leader", term, requestId, timeoutMs: PROPOSE_TIMEOUT_MS });
        return;
      } catch (error) {
        // These errors come from applying the command, so it will never take effect. After any other error it still may.
        const { kind } = asRoostError(error).fault;
        if (kind === "conflict" || kind === "precondition" || kind === "not-found") throw error;
        this.#log.warn("the claim expiry has not been committed yet; retrying", { requestId, reason: asRoostError(error).message });
        await delay(this.#deps.clock, POLL_MS);
      }
    }
  }

  /** Runs at most one decision per kind and node at a time. Failures are logged, and the next check decides again. */
  #runOnce(decision: Decision, term: number, work: () => Promise<void>): void {
    const key = `${decision.kind} ${decision.nodeId}`;
    if (this.#busy.has(key)) return;
    this.#busy.add(key);
    work().then(
      () => this.#onSettled(decision, key, term),
      (error: unknown) => {
        this.#log.warn(`${decision.kind} failed`, { nodeId: decision.nodeId, reason: asRoostError(error).message });
        this.#onSettled(decision, key, term);
      },
    );
  }

  #onSettled(decision: Decision, key: string, term: number): void {
    if (this.#term !== term) return;
    this.#busy.delete(key);
    if (decision.kind === "expire") this.#expiring.delete(decision.nodeId);
  }
}

export function toSuspectCommand({
  nodeId,
  silentMs,
  claimsEndInMs,
  quorumAgeMs,
}: Decision & { kind: "suspect" }): Command<"node.suspect"> {
  return {
    type: "node.suspect",
    nodeId,
    silentMs: Math.round(silentMs),
    ...(claimsEndInMs === null ? {} : { claimsEndInMs: Math.round(claimsEndInMs) }),
    ...(quorumAgeMs !== undefined && { quorumAgeMs: Math.round(quorumAgeMs) }),
  };
}

/**
 * Records when this leader saw each node that a cluster recovery left out being accounted for. Until then, the old voters may have acknowledged
 * its heartbeats (docs/design/never-twice.md, rule 14). Nodes accounted for before this leader's election need no entry, because the
 * wait after the election covers them. So does rule 7a, because a former leader has become a voter only after it was accounted for.
 */
export class ExclusionTracker {
  readonly #excluded = new Set<string>();
  /** Node id → when it was accounted for, monotonic ms. */
  readonly #sinceMs = new Map<string, number>();

  update(view: View, nowMs: number): ReadonlyMap<string, number> {
    for (const { id, leftOut } of view.nodes.values()) {
      if (leftOut !== undefined) this.#excluded.add(id);
      else if (this.#excluded.delete(id)) this.#sinceMs.set(id, nowMs);
    }
    return this.#sinceMs;
  }

  /** When the last such node was accounted for, monotonic ms; -Infinity if there was none. */
  get lastMs(): number {
    return Math.max(-Infinity, ...this.#sinceMs.values());
  }

  clear(): void {
    this.#excluded.clear();
    this.#sinceMs.clear();
  }
}
