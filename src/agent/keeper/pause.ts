/** Parks the keeper while HA is paused, and makes it give the park up afterward (docs/design/never-twice.md, rules 38 and 39). */
import { conflict } from "../../base/errors.ts";
import type { Controller, Requeue } from "../../cluster/controller.ts";
import { isHaPaused } from "../../model/ha/pause.ts";
import type { View } from "../../model/view.ts";
import type { Propose } from "../vm/status-reporter.ts";
import type { Keeper } from "./client.ts";

/** The pause for which this run of the agent has parked the keeper, and the deadline that the keeper had then. */
export interface HeldPause {
  revision: number;
  deadlineMs: number;
}

export type PauseStep =
  | { kind: "park"; pauseRevision: number; durationMs: number }
  | { kind: "accept"; pauseRevision: number }
  | { kind: "give-up"; parkRevision: number };

/** Pure: the simulator runs the same code. A new keeper that has not inherited the park has an earlier deadline, and is parked again. */
export function planPause(view: View, nodeId: string, held: HeldPause | null, keeperDeadlineMs: number): PauseStep | null {
  const wanted = view.cluster?.haPause;
  const own = view.nodes.get(nodeId)?.haPause;
  if (wanted === undefined) return own === undefined ? null : { kind: "give-up", parkRevision: own.parks.at(-1)!.revision };
  const pauseRevision = wanted.revision;
  if (own === undefined || held?.revision !== pauseRevision || keeperDeadlineMs < held.deadlineMs)
    return { kind: "park", pauseRevision, durationMs: wanted.leftMs };
  return own.acceptedRevision === pauseRevision ? null : { kind: "accept", pauseRevision };
}

export interface KeeperPauserDeps {
  nodeId: string;
  keeper: Keeper;
  view: () => View;
  propose: Propose;
  /** True while the node's hello stands. A restart's park must not be given up with the pause. */
  isReady: () => boolean;
}

const POLL_MS = 500;

export function createKeeperPauser({ nodeId, keeper, view, propose, isReady }: KeeperPauserDeps): Omit<Controller, "duringReview"> {
  let held: HeldPause | null = null;

  async function park(pauseRevision: number, durationMs: number): Promise<void> {
    const beat = await keeper.beat();
    await propose({ type: "node.pause", nodeId, pauseRevision, durationMs });
    const reply = await keeper.park(beat.seq, durationMs, beat.nonce);
    if (!reply.ok) throw conflict("keeper-rejected", `the keeper rejected the request to park: ${reply.detail}`);
    held = { revision: pauseRevision, deadlineMs: Math.floor(beat.mintedAtMs + durationMs) };
  }

  async function reconcile(): Promise<Requeue | undefined> {
    const { deadlineMs } = await keeper.list();
    const step = isReady() ? planPause(view(), nodeId, held, deadlineMs) : null;
    switch (step?.kind) {
      case "park":
        await park(step.pauseRevision, step.durationMs);
        return { afterMs: 0 };
      case "accept":
        await propose({ type: "node.pause-accepted", nodeId, pauseRevision: step.pauseRevision });
        return undefined;
      case "give-up":
        // It refuses until a heartbeat has been acknowledged again.
        if ((await keeper.unpark()).ok) await propose({ type: "node.unpause", nodeId, parkRevision: step.parkRevision });
        return undefined;
      case undefined:
        return undefined;
    }
  }

  return {
    name: "keeper-pauser",
    isActive: () => view().cluster?.haPause !== undefined || isHaPaused(view().nodes.get(nodeId)),
    watches: ["cluster", "nodes"],
    resyncMs: POLL_MS,
    reconcile,
  };
}
