/**
 * The keeper is a separate process on each node. It freezes or kills the VMs whose claims are not renewed, even if the agent hangs.
 *
 * These are all its decisions, as a pure function: (state, input, now) → (state, effects). The simulator runs the
 * same code as the hosts. `now` is CLOCK_BOOTTIME in ms and never goes back.
 *
 * Each step first applies the time that has passed, then the input. So a VM whose deadline passed while the process was stopped is dead before a
 * late acknowledgement could extend the deadline (docs/design/never-twice.md, rule 4).
 */
import type { KillRecipe } from "../../hypervisor/driver.ts";
import { MAX_PARK_MS } from "../../model/node/node.ts";
import { getFreezeLeadMs, WATCHDOG_PET_MS } from "../../model/ha/timing.ts";
import {
  type EndReason,
  type KeeperRequest,
  type KeeperResponse,
  type KeeperStatus,
  MAX_GRANTED_MS,
  MAX_REGISTERED,
  type Pause,
  type Phase,
  type Registration,
  type RejectReason,
} from "./protocol.ts";
import { type Acknowledgement, isRecoveredSince, type VmGeneration } from "../../model/ha/heartbeat.ts";
import type { FreezeResult } from "../../hypervisor/process/freeze.ts";
import { formatDurationExact } from "../../base/units.ts";

/** Heartbeats whose mint time is remembered. At the shortest interval (100 ms) they cover acknowledgements that take up to 25 s. */
const MAX_TRACKED_BEATS = 256;
/** Dead generations that are remembered after they were unregistered. With more, the oldest is forgotten; the claim sets still leave it out. */
const MAX_TOMBSTONES = 16_384;
const KILL_RETRY_MS = 100;
/** How often the keeper rechecks an expired generation that is still registered, because a start may have been in progress. */
const KILL_RECHECK_MS = 1_000;
/** `unpark` is accepted only if at least this much acknowledged time is left before killing would begin. */
const UNPARK_SLACK_MS = 500;

export interface TrackedVm extends Registration {
  phase: Phase;
  why: EndReason;
  /** When the VM must be gone. The guardian's deadline is never later. Infinity for a frozen VM, which cannot write. */
  dueMs: number;
  nextKillMs: number;
  killing: boolean;
  overdueTold: boolean;
  /** The deadline for which a freeze was last attempted. There is one attempt per deadline. */
  triedMs: number;
  /** When the last freeze began. */
  frozenMs: number;
  /** Its CPUs were running when the last freeze started, so a thaw resumes them. */
  ran: boolean;
  pause?: Pause;
}

export interface KeeperState {
  readonly bootId: string;
  readonly nonce: string;
  readonly killLeadMs: number;
  /** The setting. If it is longer than `killLeadMs`, it is waiting for a grant that leaves time for it. */
  readonly wantedKillLeadMs: number;
  /** The watchdog timeout, or 0 for other guardians. */
  readonly watchdogMs: number;
  /** VMs that are frozen at the deadline; the others are killed. */
  readonly freezable: ReadonlySet<string>;
  /** A VM that has been frozen for this long is killed, because a restart is then better than a thaw. */
  readonly freezeMs: number;
  readonly seq: number;
  /** Newest of this keeper's heartbeats that was acknowledged. */
  readonly heard: number;
  readonly mints: ReadonlyMap<number, number>;
  /** The duration of the last grant; 0 if there was none. */
  readonly grantedMs: number;
  /** Deadline from the acknowledgements of this keeper's own heartbeats; 0 if there are none. */
  readonly ackedMs: number;
  /** Deadline from a committed park, or from the guardian's feed that an earlier keeper wrote; `unpark` removes it. */
  readonly parkedMs: number;
  /** The newest heartbeat at the last `unpark`. */
  readonly unparkedSeq: number;
  readonly claimRevision: number;
  readonly claims: ReadonlyMap<string, number>;
  readonly vms: ReadonlyMap<string, TrackedVm>;
  /** For each VM, the highest generation that expired on this node. */
  readonly dead: ReadonlyMap<string, number>;
  /** The agent has registered every domain that was running when this keeper started. */
  readonly settled: boolean;
  /** Deadline of the armed feed found at startup, or 0. Until `settled`, domains unknown to this keeper may be running. */
  readonly inheritedMs: number;
  /** The agent has stopped. The keeper exits too, as soon as no VM here has a deadline. */
  readonly leaving: boolean;
  /** The last feed sent to the guardian. */
  readonly fed: Feed;
}

/** `armed`: the guardian resets the host at `deadlineMs` unless it is fed again first. */
export type Feed = { armed: false } | { armed: true; deadlineMs: number };

export type KeeperInput =
  | { kind: "tick" }
  | { kind: "request"; request: KeeperRequest }
  /** A kill has finished. `gone`: the VM can no longer run or write, although its process may still be returning its memory. */
  | ({ kind: "killed"; gone: boolean } & VmGeneration)
  /** The result of a `freeze`. */
  | ({ kind: "froze" } & FreezeResult & VmGeneration)
  /** The process of the VM that was frozen at `frozenMs` is no longer stopped. */
  | ({ kind: "unstopped"; frozenMs: number } & VmGeneration)
  /** The result of a `thaw`. `frozen`: nothing was done, and it can be retried. */
  | ({ kind: "thawed"; outcome: "runs" | "frozen" | "failed" } & VmGeneration);

export type KeeperEffect =
  | ({ kind: "kill"; recipe: KillRecipe } & VmGeneration)
  | { kind: "feed"; feed: Feed }
  | ({ kind: "freeze"; recipe: KillRecipe } & VmGeneration)
  /** Only after the guardian has accepted the feed of the same step. `run`: also resume its CPUs. */
  | ({ kind: "thaw"; recipe: KillRecipe; run: boolean } & VmGeneration)
  /** The VM should be gone by now, and only the guardian can stop it. For logging. */
  | ({ kind: "overdue"; dueMs: number } & VmGeneration)
  | ({ kind: "fenced"; why: EndReason } & VmGeneration)
  | { kind: "exit" };

export interface StepResult {
  state: KeeperState;
  effects: KeeperEffect[];
  /** The answer to a request; null for other inputs. */
  answer: KeeperResponse | null;
}

/** Returns the initial state. `feed` is what an earlier keeper last wrote during this boot, or null. */
export function initialKeeperState(options: {
  bootId: string;
  nonce: string;
  killLeadMs: number;
  watchdogMs?: number;
  feed: Feed | null;
}): KeeperState {
  const inherited = options.feed?.armed === true ? options.feed.deadlineMs : 0;
  return {
    bootId: options.bootId,
    nonce: options.nonce,
    killLeadMs: options.killLeadMs,
    wantedKillLeadMs: options.killLeadMs,
    watchdogMs: options.watchdogMs ?? 0,
    freezable: new Set(),
    freezeMs: 0,
    seq: 0,
    heard: 0,
    mints: new Map(),
    grantedMs: 0,
    ackedMs: 0,
    parkedMs: inherited,
    unparkedSeq: 0,
    claimRevision: 0,
    claims: new Map(),
    vms: new Map(),
    dead: new Map(),
    settled: false,
    inheritedMs: inherited,
    leaving: false,
    fed: options.feed ?? { armed: false },
  };
}

/** Until when VMs with a deadline may run on this node. */
export function deadlineMs(state: KeeperState): number {
  return Math.max(state.ackedMs, state.parkedMs);
}

export function step(before: KeeperState, input: KeeperInput, nowMs: number): StepResult {
  let state = expireVms(before, nowMs);
  let answer: KeeperResponse | null = null;
  const effects: KeeperEffect[] = [];
  if (input.kind === "killed") state = onKillResult(state, input, nowMs);
  if (input.kind === "froze") state = onFreezeResult(state, input);
  if (input.kind === "unstopped") state = onUnstopped(state, input, nowMs);
  if (input.kind === "thawed") state = onThawResult(state, input, nowMs);
  if (input.kind === "request") {
    // Any request other than a list means that an agent relies on this keeper, so stay.
    if (input.request.op !== "list") state = { ...state, leaving: false };
    ({ state, answer } = handle(state, input.request, nowMs));
  }
  state = deriveEffects(state, before, nowMs, effects);
  if (state.leaving && !isNeeded(state)) effects.push({ kind: "exit" });
  return { state, effects, answer };
}

/** When `step` must be called next if no input comes before. */
export function wakeAtMs(state: KeeperState): number {
  let wake = Infinity;
  for (const vm of state.vms.values()) {
    if (vm.phase === "frozen") wake = Math.min(wake, vm.frozenMs + state.freezeMs);
    else if (vm.phase === "dying" || vm.phase === "gone") wake = vm.killing ? wake : Math.min(wake, vm.nextKillMs);
    else if (vm.deadline) wake = Math.min(wake, canFreeze(state, vm) ? freezeAtMs(state) : deadlineMs(state) - state.killLeadMs);
  }
  return wake;
}

export function keeperStatus(state: KeeperState, nowMs: number, extra: Pick<KeeperStatus, "pid" | "guardian" | "build">): KeeperStatus {
  return {
    bootId: state.bootId,
    nonce: state.nonce,
    ...extra,
    ...(state.watchdogMs === 0 ? {} : { watchdogMs: state.watchdogMs }),
    nowMs,
    deadlineMs: deadlineMs(state),
    ackedMs: state.ackedMs,
    claimRevision: state.claimRevision,
    armed: state.fed.armed,
    settled: state.settled,
    vms: [...state.vms.values()].map(({ vmId, generation, deadline, phase, why, pause }) => ({
      vmId,
      generation,
      deadline,
      phase,
      why,
      ...(pause === undefined ? {} : { pause }),
    })),
  };
}

/** Earlier than killing would start, so that a failed freeze leaves the full time for killing. */
function freezeAtMs(state: KeeperState): number {
  return deadlineMs(state) - state.killLeadMs - getFreezeLeadMs(state);
}

function canFreeze(state: KeeperState, vm: TrackedVm): boolean {
  return vm.phase === "live" && vm.deadline && state.freezable.has(vm.vmId) && vm.triedMs < deadlineMs(state);
}

/** Freezes VMs that are about to expire, and marks expired ones for killing. No later input revives those. */
function expireVms(before: KeeperState, nowMs: number): KeeperState {
  const due = deadlineMs(before);
  const isOver = (vm: TrackedVm): boolean => vm.phase === "frozen" && nowMs >= vm.frozenMs + before.freezeMs;
  const state = markForKill(before, isOver, "frozen-too-long", due, nowMs);
  // A thaw cannot be cancelled, and an incomplete freeze proves nothing.
  if (nowMs >= due - state.killLeadMs) return markForKill(state, (vm) => vm.deadline && vm.phase !== "frozen", "deadline", due, nowMs);
  if (nowMs < freezeAtMs(state)) return state;
  let vms: Map<string, TrackedVm> | null = null;
  for (const vm of state.vms.values())
    if (canFreeze(state, vm)) (vms ??= new Map(state.vms)).set(vm.vmId, { ...vm, phase: "freezing", triedMs: due, frozenMs: nowMs });
  return vms === null ? state : { ...state, vms };
}

function markForKill(state: KeeperState, which: (vm: TrackedVm) => boolean, why: EndReason, dueMs: number, nowMs: number): KeeperState {
  let vms: Map<string, TrackedVm> | null = null;
  let dead: Map<string, number> | null = null;
  for (const vm of state.vms.values()) {
    if (vm.phase === "dying" || vm.phase === "gone" || !which(vm)) continue;
    vms ??= new Map(state.vms);
    dead ??= new Map(state.dead);
    vms.set(vm.vmId, { ...vm, phase: "dying", why, dueMs: vm.phase === "frozen" ? Infinity : dueMs, nextKillMs: nowMs });
    // Delete the entry before setting it, so that the map is in order of death and the oldest can be forgotten first.
    const last = Math.max(dead.get(vm.vmId) ?? 0, vm.generation);
    dead.delete(vm.vmId);
    dead.set(vm.vmId, last);
  }
  if (vms === null || dead === null) return state;
  for (const vmId of dead.keys()) {
    if (dead.size <= MAX_TOMBSTONES) break;
    dead.delete(vmId);
  }
  return { ...state, vms, dead };
}

function onKillResult(state: KeeperState, result: VmGeneration & { gone: boolean }, nowMs: number): KeeperState {
  const vm = state.vms.get(result.vmId);
  if (vm === undefined || vm.generation !== result.generation || !vm.killing) return state;
  // `gone` is final. If a start in progress creates the VM afterwards, it starts paused and is killed again, so it needs no guardian.
  const phase = result.gone ? "gone" : vm.phase;
  return withVm(state, { ...vm, phase, killing: false, nextKillMs: nowMs + (result.gone ? KILL_RECHECK_MS : KILL_RETRY_MS) });
}

function onFreezeResult(state: KeeperState, result: FreezeResult & VmGeneration): KeeperState {
  const vm = state.vms.get(result.vmId);
  if (vm === undefined || vm.generation !== result.generation || vm.phase !== "freezing") return state;
  return withVm(state, { ...vm, phase: result.outcome === "untouched" ? "live" : result.outcome, ran: result.ran });
}

/** The check may have overlapped a thaw, so it counts only for the freeze during which it began. */
function onUnstopped(state: KeeperState, { vmId, generation, frozenMs }: KeeperInput & { kind: "unstopped" }, nowMs: number): KeeperState {
  const vm = state.vms.get(vmId);
  if (vm?.generation !== generation || vm.phase !== "frozen" || vm.frozenMs !== frozenMs) return state;
  return markForKill(state, (one) => one === vm, "unstopped", nowMs, nowMs);
}

function onThawResult(state: KeeperState, result: KeeperInput & { kind: "thawed" }, nowMs: number): KeeperState {
  const vm = state.vms.get(result.vmId);
  if (vm === undefined || vm.generation !== result.generation || vm.phase !== "thawing") return state;
  switch (result.outcome) {
    case "runs":
      // If the VM was already paused, the freeze was not a new pause.
      return withVm(state, { ...vm, phase: "live", ...(vm.ran ? { pause: { endedMs: nowMs, lastedMs: nowMs - vm.frozenMs } } : {}) });
    case "frozen":
      return withVm(state, { ...vm, phase: "frozen" });
    case "failed":
      // Some of its disks may be open again.
      return markForKill(state, (one) => one === vm, "not-thawed", deadlineMs(state), nowMs);
  }
}

function withVm(state: KeeperState, vm: TrackedVm): KeeperState {
  const vms = new Map(state.vms);
  vms.set(vm.vmId, vm);
  return { ...state, vms };
}

interface HandleResult {
  state: KeeperState;
  answer: KeeperResponse | null;
}

const reject = (state: KeeperState, reason: RejectReason, detail: string): HandleResult => ({
  state,
  answer: { ok: false, reason, detail },
});
const accept = (state: KeeperState): HandleResult => ({ state, answer: { ok: true } });
const acceptWithDeadline = (state: KeeperState): HandleResult => ({ state, answer: { ok: true, deadlineMs: deadlineMs(state) } });

function handle(state: KeeperState, request: KeeperRequest, nowMs: number): HandleResult {
  switch (request.op) {
    case "hello":
      return acceptWithDeadline({
        ...state,
        killLeadMs: state.vms.size === 0 ? request.killLeadMs : Math.min(state.killLeadMs, request.killLeadMs),
        wantedKillLeadMs: request.killLeadMs,
        freezeMs: request.freezeMs,
        freezable: new Set(request.freezable),
      });
    case "beat":
      return beat(state, nowMs);
    case "ack":
      return raiseKillLead(acknowledge(state, request, nowMs), request.grantedMs, nowMs);
    case "register":
      return register(state, request, nowMs);
    case "confirm":
      return confirm(state, request);
    case "unregister":
      return unregister(state, request);
    case "settled":
      return accept({ ...state, settled: true, inheritedMs: 0 });
    case "park":
      return park(state, request, nowMs);
    case "unpark":
      return unpark(state, nowMs);
    case "list":
      // The process answers this itself, because it knows its pid and guardian (keeperStatus).
      return { state, answer: null };
    case "shutdown":
      return accept({ ...state, leaving: true });
  }
}

function beat(state: KeeperState, nowMs: number): HandleResult {
  const seq = state.seq + 1;
  const mints = new Map(state.mints);
  mints.set(seq, nowMs);
  mints.delete(seq - MAX_TRACKED_BEATS);
  const { bootId, nonce, claimRevision, heard } = state;
  return { state: { ...state, seq, mints }, answer: { ok: true, beat: { bootId, nonce, seq, mintedAtMs: nowMs, claimRevision, heard } } };
}

function acknowledge(state: KeeperState, ack: Acknowledgement, nowMs: number): HandleResult {
  if (ack.bootId !== state.bootId || ack.nonce !== state.nonce)
    return reject(state, "stranger", "the acknowledged heartbeat is from a different boot or keeper");
  const mintedAtMs = state.mints.get(ack.seq);
  if (mintedAtMs === undefined) return reject(state, "unknown-seq", `heartbeat ${ack.seq} was not recently issued by this keeper`);
  if (ack.grantedMs > MAX_GRANTED_MS)
    return reject(
      state,
      "invalid",
      `a grant of ${formatDurationExact(ack.grantedMs)} exceeds the limit of ${formatDurationExact(MAX_GRANTED_MS)}`,
    );
  // Without the newer claim set, the longer deadline would also apply to generations that the cluster has placed elsewhere.
  if (ack.claimRevision > state.claimRevision && ack.claims === null) {
    return reject(state, "claims-missing", `refers to claim set ${ack.claimRevision}, but the latest known is ${state.claimRevision}`);
  }
  let next = state;
  if (ack.claims !== null && ack.claimRevision > state.claimRevision) {
    const claims = new Map(ack.claims.map((item) => [item.vmId, item.generation]));
    const dueMs = Math.max(nowMs, deadlineMs(state));
    next = { ...state, claims, claimRevision: ack.claimRevision };
    next = markForKill(
      next,
      (vm) => vm.revision <= ack.claimRevision && claims.get(vm.vmId) !== vm.generation,
      "not-claimed",
      dueMs,
      nowMs,
    );
    // The cluster may have recovered from a state that predates another node's run of the VM, which has written to its disks.
    const isOutdated = (vm: TrackedVm): boolean => vm.phase === "frozen" && isRecoveredSince(vm.revision, ack.claimRevision);
    next = markForKill(next, isOutdated, "recovered", dueMs, nowMs);
  }
  const heard = Math.max(next.heard, ack.seq);
  const grantedMs = ack.grantedMs > 0 ? ack.grantedMs : next.grantedMs;
  const untilMs = mintedAtMs + ack.grantedMs;
  // The watchdog would reset the host before the VMs are frozen.
  const isTooLate = !canPetUntil(state, untilMs, nowMs);
  return acceptWithDeadline({ ...next, heard, grantedMs, ackedMs: isTooLate ? next.ackedMs : Math.max(next.ackedMs, untilMs) });
}

/** A watchdog cannot be petted for a deadline that is closer than its timeout. */
function canPetUntil({ watchdogMs }: KeeperState, untilMs: number, nowMs: number): boolean {
  return watchdogMs === 0 || untilMs >= nowMs + watchdogMs + WATCHDOG_PET_MS;
}

function register(state: KeeperState, request: Registration, nowMs: number): HandleResult {
  const { vmId, generation } = request;
  if ((state.dead.get(vmId) ?? -1) >= generation) return reject(state, "dead", `generation ${generation} has expired on this node`);
  if (request.revision <= state.claimRevision && state.claims.get(vmId) !== generation) {
    return reject(state, "not-claimed", `claim set ${state.claimRevision} does not include generation ${generation}`);
  }
  if (request.deadline && nowMs >= deadlineMs(state) - state.killLeadMs)
    return reject(state, "expired", "the node has no valid heartbeat acknowledgement");
  const here = state.vms.get(vmId);
  if (here !== undefined && here.generation !== generation)
    return reject(state, "busy", `generation ${here.generation} is still registered`);
  if (here === undefined && state.vms.size >= MAX_REGISTERED)
    return reject(state, "limit", `the limit of ${MAX_REGISTERED} registered VMs has been reached`);
  const { revision, deadline, recipe } = request;
  // A VM must be thawed in the same way as it was frozen.
  if (here !== undefined && here.phase !== "live" && here.recipe.hasStorageFence !== recipe.hasStorageFence)
    return reject(state, "frozen", "the VM's disks cannot change while it is frozen");
  const fresh: TrackedVm = {
    vmId,
    generation,
    revision,
    deadline,
    recipe,
    phase: "live",
    why: "",
    dueMs: 0,
    nextKillMs: 0,
    killing: false,
    overdueTold: false,
    triedMs: 0,
    frozenMs: 0,
    ran: false,
  };
  return acceptWithDeadline(
    withVm(state, here === undefined ? fresh : { ...here, revision: Math.max(here.revision, revision), deadline, recipe }),
  );
}

function confirm(state: KeeperState, request: VmGeneration): HandleResult {
  const vm = state.vms.get(request.vmId);
  if (vm === undefined || vm.generation !== request.generation)
    return reject(state, "not-registered", `generation ${request.generation} is not registered`);
  if (vm.phase === "live") return acceptWithDeadline(state);
  if (vm.phase === "dying" || vm.phase === "gone")
    return reject(
      state,
      "dead",
      `generation ${request.generation} ${vm.why === "not-claimed" ? "is not in the claim set" : "has expired"}`,
    );
  return reject(state, "frozen", "the VM is frozen until the node's heartbeats are acknowledged again");
}

function unregister(state: KeeperState, request: VmGeneration): HandleResult {
  const vm = state.vms.get(request.vmId);
  if (vm === undefined || vm.generation !== request.generation) return accept(state);
  if (vm.phase === "dying") return reject(state, "not-gone", "the VM is being killed and has not stopped yet");
  const vms = new Map(state.vms);
  vms.delete(request.vmId);
  return accept({ ...state, vms });
}

/**
 * A longer lead usually comes with longer claims, but may arrive before the first of those, and would then kill healthy VMs. So it waits for
 * a grant that also leaves time for the next heartbeat, which is due within a quarter of a claim.
 */
function raiseKillLead({ state, answer }: HandleResult, grantedMs: number, nowMs: number): HandleResult {
  const raised = { ...state, killLeadMs: state.wantedKillLeadMs };
  const hasTime = grantedMs > 0 && nowMs + grantedMs / 4 < freezeAtMs(raised);
  return { state: hasTime ? raised : state, answer };
}

function park(state: KeeperState, { seq, durationMs, nonce = state.nonce }: KeeperRequest & { op: "park" }, nowMs: number): HandleResult {
  if (nonce !== state.nonce) return reject(state, "stranger", `heartbeat ${seq} is from a different keeper`);
  const mintedAtMs = state.mints.get(seq);
  if (mintedAtMs === undefined) return reject(state, "unknown-seq", `heartbeat ${seq} was not recently issued by this keeper`);
  if (durationMs > MAX_PARK_MS)
    return reject(
      state,
      "invalid",
      `parking for ${formatDurationExact(durationMs)} exceeds the limit of ${formatDurationExact(MAX_PARK_MS)}`,
    );
  // A later hello may have ended this park in the cluster, although the agent is only relaying it now.
  if (seq <= state.unparkedSeq) return reject(state, "unparked", `the node was unparked after heartbeat ${seq}`);
  // The cluster may have given them to other nodes since. Only an acknowledgement shows that it has not.
  if (nowMs >= deadlineMs(state) && [...state.vms.values()].some((vm) => vm.phase === "frozen"))
    return reject(state, "expired", "the deadline of the frozen VMs has passed, and parking cannot extend it");
  return acceptWithDeadline({ ...state, parkedMs: Math.max(state.parkedMs, mintedAtMs + durationMs) });
}

function unpark(state: KeeperState, nowMs: number): HandleResult {
  const needed = [...state.vms.values()].some((vm) => vm.deadline && mayBeRunning(vm)) || state.inheritedMs > 0;
  // The watchdog has been petted for the park, and that cannot be undone.
  const isPettedTooFar = state.parkedMs > state.ackedMs && !canPetUntil(state, state.ackedMs, nowMs);
  if (needed && (isPettedTooFar || state.ackedMs - state.killLeadMs < nowMs + UNPARK_SLACK_MS)) {
    return reject(state, "expired", "no valid heartbeat acknowledgement to fall back on yet; retry after the next heartbeat");
  }
  return acceptWithDeadline({ ...state, parkedMs: 0, unparkedSeq: state.seq });
}

/** Derives the effects from the state: what is frozen, thawed and killed now, lines for the log, the guardian's feed. */
function deriveEffects(state: KeeperState, before: KeeperState, nowMs: number, effects: KeeperEffect[]): KeeperState {
  let vms: Map<string, TrackedVm> | null = null;
  const thaws: KeeperEffect[] = [];
  for (const vm of state.vms.values()) {
    const { vmId, generation, recipe } = vm;
    if (vm.phase === "live" || vm.phase === "thawing") continue;
    if (vm.phase === "freezing") {
      if (before.vms.get(vmId)?.phase !== "freezing") effects.push({ kind: "freeze", vmId, generation, recipe });
      continue;
    }
    if (vm.phase === "frozen" || vm.phase === "halted") {
      if (nowMs > freezeAtMs(state) - getFreezeLeadMs(state)) continue;
      thaws.push({ kind: "thaw", vmId, generation, recipe, run: vm.ran });
      (vms ??= new Map(state.vms)).set(vmId, { ...vm, phase: "thawing" });
      continue;
    }
    let next = vm;
    if (vm.why !== "" && before.vms.get(vmId)?.phase !== vm.phase && vm.phase === "dying")
      effects.push({ kind: "fenced", vmId, generation, why: vm.why });
    if (!vm.killing && nowMs >= vm.nextKillMs) {
      effects.push({ kind: "kill", vmId, generation, recipe });
      next = { ...next, killing: true };
    }
    if (vm.phase === "dying" && !vm.overdueTold && nowMs >= vm.dueMs) {
      effects.push({ kind: "overdue", vmId, generation, dueMs: vm.dueMs });
      next = { ...next, overdueTold: true };
    }
    if (next !== vm) (vms ??= new Map(state.vms)).set(vmId, next);
  }
  const acted = vms === null ? state : { ...state, vms };
  const feed = computeFeed(acted);
  const isNew = !isSameFeed(feed, acted.fed);
  if (isNew) effects.push({ kind: "feed", feed });
  effects.push(...thaws);
  return isNew ? { ...acted, fed: feed } : acted;
}

/** False if the VM is gone or frozen, or was frozen when it was marked for killing. */
function mayBeRunning({ phase, dueMs }: TrackedVm): boolean {
  return phase !== "gone" && phase !== "frozen" && dueMs !== Infinity;
}

/** Armed while a VM with a deadline may run. A generation seen gone is exempt: a racing start stays paused and unconfirmed. */
function computeFeed(state: KeeperState): Feed {
  // Only the agent knows which domains the earlier keeper was responsible for. Until it has registered them, their deadline is not extended.
  let armed = state.inheritedMs > 0;
  let until = armed ? Math.min(deadlineMs(state), state.inheritedMs) : deadlineMs(state);
  for (const vm of state.vms.values()) {
    if (!vm.deadline || !mayBeRunning(vm)) continue;
    armed = true;
    if (vm.phase === "dying") until = Math.min(until, vm.dueMs);
  }
  return armed ? { armed: true, deadlineMs: until } : { armed: false };
}

/** True if this keeper still has a deadline to enforce. VMs without a deadline do not need it. */
function isNeeded(state: KeeperState): boolean {
  return state.fed.armed || [...state.vms.values()].some((vm) => vm.phase === "dying" || vm.phase === "frozen");
}

function isSameFeed(a: Feed, b: Feed): boolean {
  return a.armed === b.armed && (!a.armed || !b.armed || a.deadlineMs === b.deadlineMs);
}
