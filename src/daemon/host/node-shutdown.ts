/**
 * This node's part of a cluster shutdown. With a quorum, the leader stops the VMs, and the agent only exits. Without one, the node shuts down its
 * own guests. That changes nothing in the cluster's state, which still wants the VMs to run, so they return as after a power outage.
 */
import { powerOffHost } from "../../agent/node/reboot.ts";
import type { Agent } from "../../agent/agent.ts";
import { sleep } from "../../base/async/timeout.ts";
import { ignore, logFailure, runInBackground } from "../../base/failures.ts";
import type { Store } from "../../cluster/store.ts";
import { type LocalShutdown, shouldStopWithCluster, type ShutdownRequest } from "../../model/cluster/shutdown.ts";
import { LINGER_MS } from "../exit-triggers.ts";
import type { PartContext } from "../parts/context.ts";
import { getRebootHost } from "./node-info.ts";
import { stopGuests } from "./stop-guests.ts";

const LEADER_LINGER_MS = 3_000;
/** Several elections fit into this. */
const QUORUM_WAIT_MS = 5_000;
/** A shutdown that is under way gives a busy leader longer. */
const QUORUM_LOSS_MS = 15_000;
const POLL_MS = 500;

type Context = Pick<PartContext, "config" | "identity" | "stopping" | "clock" | "log">;

export class NodeShutdown {
  readonly #context: Context;
  readonly #store: Store;
  readonly #agent: Agent;
  #local: LocalShutdown | null = null;
  #isExiting = false;

  constructor(context: Context, store: Store, agent: Agent) {
    this.#context = context;
    this.#store = store;
    this.#agent = agent;
  }

  get local(): LocalShutdown | null {
    return this.#local;
  }

  get isExiting(): boolean {
    return this.#isExiting;
  }

  /** Follows the cluster's shutdown. `run` identifies this agent run, so that one which starts after the power has returned stays up. */
  watch(run: string): void {
    const { identity, stopping, log } = this.#context;
    const { nodeId } = identity;
    let isWatchingQuorum = false;
    const findPowerOff = (): ShutdownRequest | null => {
      const shutdown = this.#store.view().cluster?.shutdown;
      return shutdown?.phase === "stopping" && shutdown.powersOff === true && shutdown.runs[nodeId] === run ? shutdown : null;
    };
    // The switch may run out of power first.
    const watchQuorum = async (): Promise<void> => {
      while (findPowerOff() !== null && !stopping.isStopping && this.#local === null) {
        const request = (await this.#hasQuorum(QUORUM_LOSS_MS)) ? null : findPowerOff();
        if (request !== null) this.#begin(request);
        await sleep(POLL_MS);
      }
      isWatchingQuorum = false;
    };
    const unwatch = this.#store.subscribe(({ view }) => {
      if (stopping.isStopping || this.#isExiting) return;
      // A witness may be a machine with other duties, such as the NAS, and has no VMs.
      if (!isWatchingQuorum && identity.witness !== true && findPowerOff() !== null) {
        isWatchingQuorum = true;
        runInBackground("watching the quorum during a shutdown", watchQuorum());
      }
      if (!shouldStopWithCluster(view, { nodeId, run })) return;
      log.info("cluster is shutting down; stopping the agent");
      // The leader lingers so that the others learn of it.
      this.#exit(this.#store.leadership().leading ? LEADER_LINGER_MS : LINGER_MS, view.cluster?.shutdown?.powersOff === true);
    });
    stopping.onStop(unwatch);
  }

  /** Begins to shut down this node by itself unless the cluster has quorum, and returns whether it is doing so. */
  async beginWithoutQuorum(request: ShutdownRequest): Promise<boolean> {
    if (this.#local === null && (await this.#hasQuorum(QUORUM_WAIT_MS))) return false;
    this.#begin(request);
    return true;
  }

  async #hasQuorum(withinMs: number): Promise<boolean> {
    const { clock } = this.#context;
    for (const endMs = clock.monotonicMs() + withinMs; clock.monotonicMs() < endMs; await sleep(POLL_MS)) {
      const reading = this.#store.read({ timeoutMs: Math.max(1, endMs - clock.monotonicMs()) });
      if (await reading.then(() => true, ignore("RoostError", false))) return true;
    }
    return false;
  }

  #begin({ actor, limitMs, powersOff }: ShutdownRequest): void {
    if (this.#local !== null) return void Object.assign(this.#local, powersOff && { powersOff });
    const { identity, clock, log } = this.#context;
    const running = [...(this.#store.view().claimsByNode.get(identity.nodeId) ?? [])];
    const local: LocalShutdown = { actor, limitMs, ...(powersOff && { powersOff }), phase: "stopping", beganMs: clock.wallMs(), running };
    this.#local = local;
    log.warn("the cluster has no quorum; shutting down this node by itself", { actor, vms: running.length });
    this.#agent.beginHostShutdown(false);
    const { guests } = this.#agent;
    const list = async (): ReturnType<typeof guests.list> => {
      const found = await guests.list();
      local.running = found.map(({ vmId }) => vmId);
      return found;
    };
    const shutDown = async (): Promise<void> => {
      await stopGuests({ guests: { ...guests, list }, view: () => this.#store.view(), clock, log }, () => limitMs);
      await list().catch(logFailure(log, "failed to check that the VMs have stopped"));
      local.phase = "off";
      this.#exit(LINGER_MS, local.powersOff === true);
    };
    runInBackground("shutting down this node", shutDown());
  }

  #exit(delayMs: number, powersOff: boolean): void {
    const { config, identity, stopping, log } = this.#context;
    if (this.#isExiting) return;
    this.#isExiting = true;
    if (powersOff && identity.witness !== true)
      stopping.onStop(async () => {
        log.info("powering off the host");
        await powerOffHost(getRebootHost(config)).catch(logFailure(log, "failed to power off the host"));
      });
    runInBackground("stopping the agent", stopping.stopAfter(delayMs));
  }
}
