/** The agent's share of a switch to a new feature level (docs/design/upgrades.md): stopping with the other nodes, and beginning the new level. */
import { rename } from "node:fs/promises";
import { waitForChange } from "../../api/watch.ts";
import { unavailable } from "../../base/errors.ts";
import { ignore, runInBackground } from "../../base/failures.ts";
import { formatList } from "../../base/text/words.ts";
import type { RaftStore } from "../../cluster/raft-store.ts";
import { nodeName } from "../../model/node/name.ts";
import { switchingError } from "../../model/upgrade/release.ts";
import type { View } from "../../model/view.ts";
import { pinnedBinaryPath, previousBinaryPath } from "../upgrade/paths.ts";
import { isUpgradeRunning, lastUpgrade, recordUpgrade } from "../upgrade/progress.ts";
import { deletePreviousLevel, finishSwitch, hasPreviousLevel } from "../upgrade/switch/data.ts";
import { SwitchListener } from "../upgrade/switch/listener.ts";
import type { SwitchOrder } from "../upgrade/switch/records.ts";
import { switchLevel } from "../upgrade/switch/take-part.ts";
import type { Consensus } from "./consensus.ts";
import type { PartContext } from "./context.ts";
import type { LoadedState } from "./state.ts";

const OTHER_PARKS_TIMEOUT_MS = 10_000;

export interface LevelEntry {
  /** The format of the data directory. */
  format: number;
  order: SwitchOrder;
}

/** An agent that stopped while another voter could not park would cost that node the quorum, and its VMs their claims. */
export async function waitForOtherParks({ config, clock }: PartContext, store: RaftStore, nodeIds: readonly string[]): Promise<void> {
  const listUnparked = (view: View): string[] => nodeIds.filter((id) => view.nodes.get(id)?.parkedMs === 0);
  const limits = { untilMs: clock.wallMs() + OTHER_PARKS_TIMEOUT_MS, nowMs: () => clock.wallMs(), signal: new AbortController().signal };
  await waitForChange(store, limits, (view) => listUnparked(view).length === 0 || null);
  const unparked = listUnparked(store.view()).map((id) => nodeName(store.view(), id));
  if (unparked.length > 0) throw unavailable("upgrade-failed", `${formatList(unparked)} did not park in time`);
  if (!(await isUpgradeRunning(config.data))) throw unavailable("upgrade-failed", "no staged release is waiting to start the next agent");
  store.refuseChanges(switchingError());
}

/** Resolves once the data directory is at this level. Dispose of the listener before the API listens. */
export async function enterLevel({ config, identity, log }: PartContext, entry: LevelEntry | null): Promise<SwitchListener> {
  const { data } = config;
  const listener = new SwitchListener(data, identity);
  try {
    if (entry !== null) await switchLevel({ data, format: entry.format, identity, listener, log: log.child("upgrade") }, entry.order);
    else if (identity.switching === "forward") await finishSwitch(data, identity);
  } catch (thrown) {
    await listener[Symbol.asyncDispose]();
    throw thrown;
  }
  return listener;
}

/** If the state is still the one that was migrated, it starts the consensus, waits for a commit, and returns true. */
export async function waitForFirstCommit(
  listener: SwitchListener,
  { state, position }: LoadedState,
  consensus: Consensus,
): Promise<boolean> {
  const isUnused = ({ cluster, index }: View): boolean => index === cluster?.lastSwitch?.revision;
  if (!isUnused(state)) return false;
  listener.update({ switchId: state.cluster?.lastSwitch?.id ?? "", phase: "switched" });
  listener.offer(state, position);
  await listener.open([...state.nodes.values()].filter((node) => node.state !== "removed").map(({ id }) => id));
  const used = Promise.withResolvers<void>();
  const unsubscribe = consensus.store.subscribe(({ view }) => isUnused(view) || used.resolve());
  await consensus.start();
  await used.promise;
  unsubscribe();
  return true;
}

/** Cleans up after a switch, also if its watcher has not survived. */
export function completeSwitch({ config: { data } }: PartContext, ready: Promise<void>): void {
  const complete = async (): Promise<void> => {
    await ready;
    if (!hasPreviousLevel(data)) return;
    await rename(pinnedBinaryPath(data), previousBinaryPath(data)).catch(ignore("ENOENT"));
    const last = await lastUpgrade(data);
    if (last !== null && !(await isUpgradeRunning(data)))
      await recordUpgrade(data, { ...last, phase: "done", reason: "", hint: "", endedMs: Date.now() });
    await deletePreviousLevel(data);
  };
  runInBackground("completing the switch", complete());
}
