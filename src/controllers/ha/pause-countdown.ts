/**
 * Ends a pause of HA when its time is up, and waits out the parks of the nodes that cannot give them up (docs/design/never-twice.md, rule 38).
 *
 * A committed park has at most `leftMs` left, whenever a node sees it. So every node keeps the earliest end that it has computed, and an election
 * costs no time. The leader also commits what is left now and then, for a leader whose agent has restarted since.
 */
import type { Clock } from "../../base/clock.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { isHaPaused } from "../../model/ha/pause.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";

const COUNT_DOWN_MS = 30_000;
const POLL_MS = 250;

type CountDown = Command<"ha.count-down">;

/** Pure. It takes this node's monotonic times. */
export class PauseCountdown {
  /** By revision: when the cluster's pause ends, or when a node's parks up to that one have certainly run out. */
  #endsMs = new Map<number, number>();

  /** @param wallMs only for the first state after a start, whose pause may have ended while all nodes were down */
  observe(view: View, nowMs: number, wallMs?: number): void {
    const endsMs = new Map<number, number>();
    const record = (revision: number, endMs: number): number => {
      endsMs.set(revision, Math.min(this.#endsMs.get(revision) ?? Infinity, endMs));
      return endsMs.get(revision)!;
    };
    const pause = view.cluster?.haPause;
    if (pause !== undefined) record(pause.revision, nowMs + Math.min(pause.leftMs, pause.untilMs - (wallMs ?? -Infinity)));
    for (const { haPause } of view.nodes.values()) {
      let endMs = -Infinity;
      for (const { revision, leftMs } of haPause?.parks ?? []) endMs = record(revision, Math.max(endMs, nowMs + leftMs));
    }
    this.#endsMs = endsMs;
  }

  /** For the leader, with the state that it has just observed. Null if nothing is worth a commit. */
  plan(view: View, nowMs: number): CountDown | null {
    const isDue = (storedMs: number, leftMs: number): boolean => leftMs === 0 || storedMs - leftMs >= COUNT_DOWN_MS;
    const nodes = [...view.nodes.values()].flatMap(({ id: nodeId, haPause }) => {
      const last = haPause?.parks.at(-1);
      if (haPause === undefined || last === undefined) return [];
      const leftMs = this.#getLeftMs(last, nowMs);
      return { entry: { nodeId, revision: last.revision, leftMs }, isDue: haPause.parks.length > 1 || isDue(last.leftMs, leftMs) };
    });
    const stored = view.cluster?.haPause;
    const pause = stored && { revision: stored.revision, leftMs: this.#getLeftMs(stored, nowMs) };
    if (!nodes.some((node) => node.isDue) && !(stored && pause && isDue(stored.leftMs, pause.leftMs))) return null;
    return { type: "ha.count-down", ...(pause && { pause }), nodes: nodes.map(({ entry }) => entry) };
  }

  #getLeftMs({ revision }: { revision: number }, nowMs: number): number {
    return Math.max(0, Math.ceil(this.#endsMs.get(revision)! - nowMs));
  }
}

/** It runs on every node, because any voter may become the leader. */
export function createPauseController(store: Store, clock: Clock): Controller {
  const countdown = new PauseCountdown();
  countdown.observe(store.view(), clock.monotonicMs(), clock.wallMs());
  return {
    name: "ha-pause-countdown",
    duringReview: "runs",
    isActive: () => store.view().cluster?.haPause !== undefined || store.view().nodes.values().some(isHaPaused),
    watches: ["cluster", "nodes"],
    resyncMs: POLL_MS,
    async reconcile({ term }) {
      const view = store.view();
      const nowMs = clock.monotonicMs();
      countdown.observe(view, nowMs);
      const command = store.leadership().leading ? countdown.plan(view, nowMs) : null;
      if (command !== null) await store.propose(command, { actor: "leader", term });
    },
  };
}
