/** Checks whether a watchdog's time-out fits into a claim. The keeper pets the device only while it would still reset the host by the deadline. */
import { formatList } from "../base/some-of.ts";
import type { Settings } from "./settings.ts";
import type { View } from "./view.ts";

/** How often the keeper pets a watchdog. The device may act this much before the deadline. */
export const WATCHDOG_PET_MS = 50;
/** The time that an acknowledgement must be allowed to take. */
const ACK_BUDGET_MS = 250;

/** The longest time-out that a watchdog may have, ms. */
export function maxWatchdogTimeoutMs(settings: Pick<Settings, "ha.claimMs" | "ha.killLeadMs">): number {
  return settings["ha.claimMs"] - settings["ha.killLeadMs"] - ACK_BUDGET_MS;
}

/** Names the nodes whose watchdogs are too slow for these settings, and what to do; null if there are none. */
export function checkWatchdogTiming(view: View, settings: Settings): { reason: string; todo: string } | null {
  const roomMs = maxWatchdogTimeoutMs(settings);
  const slow = [...view.nodes.values()].filter(({ info }) => (info?.watchdogMs ?? -Infinity) > roomMs);
  if (slow.length === 0) return null;
  const longestMs = Math.max(...slow.map(({ info }) => info?.watchdogMs ?? 0));
  const seconds = Math.floor(roomMs / 1_000);
  return {
    reason:
      `the watchdog takes ${longestMs} ms on ${formatList(slow.map(({ name }) => name).toSorted())}, and claims of ${settings["ha.claimMs"]} ms leave ${roomMs} ms for it: ` +
      "VMs under HA could not run there",
    todo:
      seconds >= 1
        ? `drain these nodes one after the other, and there: roost down --all, wdctl --settimeout ${seconds}, roost up; for later boots: systemctl edit --full roost-watchdog`
        : "give ha.claimMs more",
  };
}
