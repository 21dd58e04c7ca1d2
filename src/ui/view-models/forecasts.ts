/** What the loss of a node or a zone would do: how the page reads it, and how it says it. */
import type { ForecastHaResponse__Output, GetHaResponse__Output, HaForecast__Output } from "../../gen/roost/v1/ha.ts";
import { type QueryResult, useQuery } from "../client/store.ts";
import { pluralize, convertToGib, formatNames, formatSeconds } from "../format/text.ts";

export type Forecast = HaForecast__Output;
export type HaStatus = GetHaResponse__Output;

/** Each forecast is a plan for the whole cluster. The page asks for those of at most so many nodes; the proof covers any number. */
export const MAX_FORECASTS = 48;

/** Kinds of events that can change the HA verdict. */
export const HA_EVENTS = ["node", "zone", "vm", "cluster.setting", "policy", "cluster.level", "image", "volume", "pool", "fenc"];

/** @param losses `nodes=n1&nodes=n2`, `zone=a`, or empty for each node and each zone; null reads nothing */
export function useForecasts(losses: string | null): QueryResult<Forecast[]> {
  const path = losses === null ? "" : `/ha/forecast${losses === "" ? "" : "?"}${losses}`;
  const { value, error } = useQuery<ForecastHaResponse__Output>(path, HA_EVENTS).value;
  return { value: value?.forecasts ?? null, error };
}

/** For `useForecasts`: each of these nodes alone. */
export function singleNodeScenarios(...lost: readonly string[]): string | null {
  return lost.length === 0 ? null : lost.map((name) => `nodes=${encodeURIComponent(name)}`).join("&");
}

export function useHaStatus(): QueryResult<HaStatus> {
  return useQuery<HaStatus>("/ha", HA_EVENTS).value;
}

/** `n4`, `zone a`: as `roost what-if` names it. */
export function scenarioName({ zone, failedNodes }: Forecast): string {
  return zone === "" ? (failedNodes[0] ?? "") : `zone ${zone}`;
}

/** VMs that would not run again by themselves. */
function unrecoveredVms({ vms }: Forecast): Forecast["vms"] {
  return vms.filter(({ outcome }) => outcome !== "recovers");
}

export function isSurvived(forecast: Forecast): boolean {
  return forecast.quorum && unrecoveredVms(forecast).length === 0;
}

/** A heading, and its reason. */
export type Verdict = readonly [title: string, why: string];

/** Words for the server's HA verdict. The web UI computes none of its own. */
export function describeProtection({ protection }: HaStatus): Verdict {
  if (protection === null) return ["HA status is unknown", "Upgrade the node that serves the web UI."];
  const { summary, status, unprotected } = protection;
  const [first, ...others] = describeUnprotected(unprotected);
  if (first !== undefined) return [summary, `${first}${others.length === 0 ? "" : ` ${pluralize(others.length, "more reason")}.`}`];
  return [summary, status === "idle" ? "" : "If any one node fails, its VMs restart on other nodes."];
}

/** One sentence for each reason. */
export function describeUnprotected(vms: HaStatus["unrecoverable"]): string[] {
  return [...Map.groupBy(vms, ({ reason }) => reason)].map(
    ([reason, group]) => `${formatNames(group.map(({ vm }) => vm))}: ${convertToGib(reason)}.`,
  );
}

/** What would become of each VM, in words. */
export function describeOutcomes(forecast: Forecast): string {
  const lost = scenarioName(forecast);
  if (!forecast.quorum) return `If ${lost} died, there would be no majority, and nothing would be recovered.`;
  if (forecast.vms.length === 0) return `Nothing runs on ${lost}.`;
  const moved = forecast.vms.filter(({ to }) => to !== "").map(({ vm, to }) => `${vm} to ${to}`);
  const left = unrecoveredVms(forecast).map(({ vm, reason }) => (reason === "" ? vm : `${vm} (${reason})`));
  const rest = left.length === 0 ? "" : ` Not by itself: ${formatNames(left)}.`;
  return `If ${lost} died: ${moved.length === 0 ? "nothing would run again" : `${formatNames(moved, 6)}, within ${formatSeconds(forecast.budgetMs)}`}.${rest}`;
}
