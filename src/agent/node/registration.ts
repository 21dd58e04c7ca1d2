/** What a node reports about itself: its hello once nothing unclaimed remains, changes to its info, and parked claims. */
import { conflict } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { SerialQueue } from "../../base/async/concurrency.ts";
import type { Node, NodeInfo } from "../../model/node/node.ts";
import type { Keeper } from "../keeper/client.ts";
import type { KeeperStatus } from "../keeper/protocol.ts";
import type { Propose } from "../vm/status-reporter.ts";
import { isHaPaused } from "../../model/ha/pause.ts";

export interface NodeReporterOptions {
  nodeId: string;
  run: string;
  apiAddress: string;
  peerAddress: string;
}

export interface NodeReporterDeps {
  keeper: Keeper;
  nodeInfo: () => Promise<NodeInfo>;
  propose: Propose;
  log: Logger;
}

export class NodeReporter {
  #options: NodeReporterOptions;
  readonly #deps: NodeReporterDeps;
  #due = true;
  /** The parks that are in progress or have succeeded. The agent exits after one, and a hello would end it. */
  #parks = 0;
  /** The node's information as it was last reported, as text. */
  #lastReported = "";
  /** Reports are sent one after the other. Otherwise an older one could be applied last, and stay. */
  readonly #reports = new SerialQueue();
  /** The keeper, and its guardian, at the time of the last report. */
  #keeper = "";

  constructor(options: NodeReporterOptions, deps: NodeReporterDeps) {
    this.#options = options;
    this.#deps = deps;
  }

  /** True until the cluster knows about this run of the agent and what earlier runs left behind. */
  get isDue(): boolean {
    return this.#due;
  }

  /** True while the node's hello is committed, and no park has followed it. */
  get isCurrent(): boolean {
    return !this.#due && this.#parks === 0;
  }

  /** The cluster's information about this node is wrong, and another hello corrects it. */
  invalidate(): void {
    this.#due = true;
  }

  setAddresses({ apiAddress, peerAddress }: Pick<NodeReporterOptions, "apiAddress" | "peerAddress">): void {
    this.#options = { ...this.#options, apiAddress, peerAddress };
  }

  /**
   * Sends the hello once all local VMs are registered and nothing stale remains. Returns false if the keeper is not ready for it, or if the
   * agent is about to exit.
   */
  async sendHello(node: Node): Promise<boolean> {
    if (this.#parks > 0) return false;
    const { keeper, propose, nodeInfo, log } = this.#deps;
    // The node must give up a park before the cluster forgets it (docs/design/never-twice.md, rule 9). An excluded node gets no time
    // until it is accounted for, so it reports the time that its keeper has left.
    const keepsPause = keepsPauseInHello(node);
    if (!keepsPause && !(await keeper.unpark()).ok && node.leftOut === undefined) return false;
    const info = await nodeInfo();
    // The node cannot know how much time earlier leaders granted.
    const held = node.leftOut === undefined ? {} : describeHeldTime(await keeper.list());
    const who = { ...this.#options, afterRun: node.run ?? null };
    await propose({ type: "node.hello", ...who, info, parkRevision: node.parkRevision, ...held, ...(keepsPause && { keepsPause }) });
    this.#lastReported = JSON.stringify(info);
    this.#due = false;
    log.info("ready", { nodeId: node.id });
    return true;
  }

  /** Reports the node's information, if it changed. */
  report(): Promise<void> {
    return this.#reports.run(() => this.#report());
  }

  async #report(): Promise<void> {
    if (this.#due) return;
    const info = await this.#deps.nodeInfo();
    const text = JSON.stringify(info);
    if (text === this.#lastReported) return;
    await this.#deps.propose({ type: "node.info", nodeId: this.#options.nodeId, info });
    this.#lastReported = text;
  }

  /** True once for each new keeper or guardian. The cluster must learn of it promptly, because without a guardian expiry is no proof. */
  noteKeeper({ nonce, guardian }: Pick<KeeperStatus, "nonce" | "guardian">): boolean {
    const keeper = `${nonce} ${guardian}`;
    if (this.#due || keeper === this.#keeper) return false;
    this.#keeper = keeper;
    return true;
  }

  /**
   * Commits a parked claim: the VMs keep running if an agent returns within the duration. The node counts from a heartbeat that predates the
   * proposal, and the leader from when it applied the park, so the leader's time is never shorter.
   * @param confirm called once the node is parked; if it throws, the park ends
   */
  async park(durationMs: number, keepsQuorum = false, confirm?: () => Promise<void>): Promise<void> {
    const { keeper, propose } = this.#deps;
    this.#parks++;
    try {
      const beat = await keeper.beat();
      await propose({ type: "node.park", nodeId: this.#options.nodeId, durationMs, ...(keepsQuorum && { keepsQuorum }) });
      const reply = await keeper.park(beat.seq, durationMs, beat.nonce);
      if (!reply.ok) throw conflict("keeper-rejected", `the keeper rejected the request to park: ${reply.detail}`);
      await confirm?.();
    } catch (error) {
      // The cluster may have a park that the keeper lacks, and this agent stays. The next hello ends the park.
      this.#parks--;
      this.invalidate();
      throw error;
    }
  }
}

/** The keeper can only give up all of its parks, which would leave a gap in a pause of HA (rule 38). */
export function keepsPauseInHello(node: Node): boolean {
  return isHaPaused(node) && node.leftOut === undefined;
}

/** A park is reported apart, because the node can give it up. What earlier leaders have granted can only run out. */
function describeHeldTime({ deadlineMs, ackedMs = deadlineMs, nowMs }: KeeperStatus): { heldMs: number; parkedMs?: number } {
  const heldMs = remainingHoldMs({ deadlineMs: ackedMs, nowMs });
  const parkedMs = remainingHoldMs({ deadlineMs, nowMs });
  return parkedMs > heldMs ? { heldMs, parkedMs } : { heldMs };
}

/** How long the keeper still lets VMs run, rounded up, ms. */
export function remainingHoldMs({ deadlineMs, nowMs }: Pick<KeeperStatus, "deadlineMs" | "nowMs">): number {
  return Math.max(0, Math.ceil(deadlineMs - nowMs));
}
