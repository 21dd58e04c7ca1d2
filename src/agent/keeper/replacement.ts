/**
 * Replaces a keeper of another build while its VMs keep running (docs/design/never-twice.md, rule 34).
 *
 * 1. The node joins a queue in the cluster's state, and waits for its turn.
 * 2. It starts the successor, which loads and then waits. That can take long, or fail, and the old keeper is not affected.
 * 3. Once the node is idle, it holds back all calls to the keeper, kills it, and sends the successor everything that was registered.
 * 4. The successor opens the guardian as soon as the old keeper has exited, with the same deadline.
 *
 * If step 3 or 4 fails, the node is left as after a keeper's crash, which supervisor.ts handles.
 */
import { backoffMs } from "../../base/backoff.ts";
import { type Clock, delay } from "../../base/clock.ts";
import { asRoostError, precondition } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Requeue } from "../../cluster/controller.ts";
import { listKeeperQueue, type OldKeeper } from "../../model/node/old-keeper.ts";
import type { View } from "../../model/view.ts";
import type { Keeper } from "./client.ts";
import { type HandoverInput, planHandover } from "./handover.ts";
import type { Successor } from "./process.ts";
import type { KeeperStatus } from "./protocol.ts";

export interface KeeperProcesses {
  /** The agent's own. */
  build: string;
  /** Resolves when a new keeper is ready to take over from this one. */
  startSuccessor(predecessor: KeeperStatus, signal: AbortSignal): Promise<Successor>;
  /** Holds back the calls of all other parts of the agent until `run` has ended. */
  runExclusive<T>(run: (keeper: Keeper) => Promise<T>): Promise<T>;
}

export interface KeeperReplacerDeps extends Pick<HandoverInput, "nodeId" | "buildRegistration"> {
  keeper: Keeper;
  processes: KeeperProcesses;
  view: () => View;
  /** True once the node's hello is committed, unless it is parked or was fenced since. */
  isReady: () => boolean;
  isBusy: () => boolean;
  /** Commits the node's info, which includes `oldKeeper`. */
  reportInfo: () => Promise<void>;
  requestReconcile: () => void;
  clock: Clock;
  log: Logger;
}

const POLL_MS = 1_000;
/** How long a node keeps its turn and its successor while it is busy. */
const IDLE_WAIT_MS = 5_000;
const IDLE_POLL_MS = 50;
/** Longer than any turn. A node that is first in the queue for this long has a hung agent, and is passed over. */
export const MAX_TURN_MS = 120_000;
const RETRY_MS = { first: 10_000, max: 600_000 };
/** How long the node's work waits for the successor's first grant. Short, because a park waits too. */
const GRANT_WAIT_MS = 1_500;

/** The keeper of 0.1.0 is the only one that does not report its build. */
const UNREPORTED_BUILD = "0.1.0";

export class KeeperReplacer {
  readonly #deps: KeeperReplacerDeps;
  #oldKeeper: OldKeeper | undefined;
  #isSwitching = false;
  #failures = 0;
  /** The node that is first in the queue, by its place, and since when. */
  #first = { queueIndex: 0, sinceMs: 0 };
  #passedOverIndex = 0;

  constructor(deps: KeeperReplacerDeps) {
    this.#deps = deps;
  }

  /** For the node's info. Undefined if the keeper is of the agent's build. */
  get oldKeeper(): OldKeeper | undefined {
    return this.#oldKeeper;
  }

  /** No work on a VM may begin while this is true. */
  get isSwitching(): boolean {
    return this.#isSwitching;
  }

  /** Call it for each new keeper, and again when it asks. */
  async reconcile(signal: AbortSignal): Promise<Requeue> {
    const { keeper, processes, isReady, log } = this.#deps;
    const status = await keeper.list();
    if (status.build === processes.build) return await this.#report(undefined, Infinity);
    if (!isReady()) return { afterMs: POLL_MS };
    const build = status.build ?? UNREPORTED_BUILD;
    const isQueued = this.#oldKeeper?.state === "queued";
    if (isQueued && !this.#hasTurn()) return await this.#report(this.#oldKeeper, POLL_MS);
    let obstacle = this.#findObstacle(status);
    if (obstacle === null && !isQueued) return await this.#report({ build, state: "queued", reason: "" }, 0);
    try {
      obstacle ??= await this.#replace(status, signal);
    } catch (error) {
      // The agent is stopping.
      if (signal.aborted && asRoostError(signal.reason).fault.kind !== "timeout") return { afterMs: POLL_MS };
      const reason = asRoostError(error).message;
      log.warn("failed to replace the keeper; retrying later", { build, reason });
      return await this.#report({ build, state: "failed", reason }, backoffMs(this.#failures++, RETRY_MS.first, RETRY_MS.max));
    }
    if (obstacle !== null) return await this.#report({ build, state: "busy", reason: obstacle }, POLL_MS);
    log.info("replaced the keeper", { from: build, to: processes.build });
    this.#failures = 0;
    return await this.#report(undefined, POLL_MS);
  }

  async #report(oldKeeper: OldKeeper | undefined, afterMs: number): Promise<Requeue> {
    this.#oldKeeper = oldKeeper;
    const { view, nodeId, reportInfo } = this.#deps;
    const committed = view().nodes.get(nodeId)?.info?.oldKeeper;
    if ((["build", "state", "reason"] as const).some((key) => committed?.[key] !== oldKeeper?.[key])) await reportInfo();
    return { afterMs };
  }

  #hasTurn(): boolean {
    const { view, nodeId, clock } = this.#deps;
    const [first] = listKeeperQueue(view()).filter((place) => place.queueIndex > this.#passedOverIndex || place.nodeId === nodeId);
    if (first === undefined || first.nodeId === nodeId) return first !== undefined;
    if (first.queueIndex !== this.#first.queueIndex) this.#first = { queueIndex: first.queueIndex, sinceMs: clock.monotonicMs() };
    if (clock.monotonicMs() - this.#first.sinceMs >= MAX_TURN_MS) this.#passedOverIndex = first.queueIndex;
    return false;
  }

  #planHandover(keeper: KeeperStatus): ReturnType<typeof planHandover> {
    const { view, nodeId, isBusy, buildRegistration } = this.#deps;
    return planHandover({ view: view(), nodeId, keeper, isBusy: isBusy(), buildRegistration });
  }

  #findObstacle(status: KeeperStatus): string | null {
    const handover = this.#planHandover(status);
    return typeof handover === "string" ? handover : null;
  }

  /** Returns what the node is busy with, or null once the keeper is replaced. */
  async #replace(predecessor: KeeperStatus, signal: AbortSignal): Promise<string | null> {
    const { processes, clock, requestReconcile } = this.#deps;
    const successor = await processes.startSuccessor(predecessor, signal);
    try {
      if (successor.build !== processes.build)
        throw precondition(
          "keeper-not-replaced",
          `the installed binary is ${successor.build}, but the agent is running ${processes.build}`,
        );
      // The old keeper leaves the device running, and it would reset the host.
      if (predecessor.watchdogMs !== undefined && successor.watchdogMs !== predecessor.watchdogMs)
        throw precondition("keeper-not-replaced", "a new keeper could not use the watchdog that the old one is using");
      for (const endMs = clock.monotonicMs() + IDLE_WAIT_MS; ; await delay(clock, IDLE_POLL_MS)) {
        const obstacle = await processes.runExclusive((keeper) => this.#switch(keeper, predecessor.nonce, successor, signal));
        if (obstacle === null || clock.monotonicMs() >= endMs) return obstacle;
      }
    } finally {
      successor.close();
      requestReconcile();
    }
  }

  async #switch(keeper: Keeper, nonce: string, successor: Successor, signal: AbortSignal): Promise<string | null> {
    const { clock, isReady } = this.#deps;
    const askedMs = clock.monotonicMs();
    const status = await keeper.list();
    // Nothing is awaited from here until the old keeper is killed.
    signal.throwIfAborted();
    if (status.nonce !== nonce) throw precondition("keeper-not-replaced", "the old keeper has exited");
    if (!isReady() || !this.#hasTurn()) return "the node has lost its turn";
    // If the response was slow, that much less of the claim is left.
    const handover = this.#planHandover({ ...status, nowMs: status.nowMs + clock.monotonicMs() - askedMs });
    if (typeof handover === "string") return handover;
    this.#isSwitching = true;
    try {
      await successor.takeOver(handover);
      // The client may not have noticed yet that its connection has ended with the old keeper.
      keeper.close();
      // Until its first grant, the successor may refuse new VMs.
      const endMs = clock.monotonicMs() + GRANT_WAIT_MS;
      while ((await keeper.list()).deadlineMs <= status.deadlineMs && clock.monotonicMs() < endMs) await delay(clock, IDLE_POLL_MS);
      return null;
    } finally {
      this.#isSwitching = false;
    }
  }
}
