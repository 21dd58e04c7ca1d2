/** What the loss of a node or a zone would do (HA-16, HA-17): how the page reads it, and how it says it. */
import type { ForecastHaResponse__Output, GetHaResponse__Output, HaForecast__Output } from "../gen/roost/v1/ha.ts";
import { nodes, type Reading, useReading } from "./store.ts";
import { count, inGib, names, seconds, sentence } from "./text.ts";

export type Forecast = HaForecast__Output;
export type Proof = GetHaResponse__Output;

/** Each forecast is a plan for the whole cluster. The page asks for those of at most so many nodes; the proof covers any number. */
export const MOST_FORECASTS = 48;

const KINDS = ["node", "zone", "vm", "cluster.setting", "policy"];

/** @param losses `nodes=n1&nodes=n2`, `zone=a`, or empty for each node and each zone; null reads nothing */
export function useForecasts(losses: string | null): Reading<Forecast[]> {
  const path = losses === null ? "" : `/ha/forecast${losses === "" ? "" : "?"}${losses}`;
  const { value, refusal } = useReading<ForecastHaResponse__Output>(path, KINDS).value;
  return { value: value?.forecasts ?? null, refusal };
}

/** For `useForecasts`: each of these nodes alone. */
export function eachOf(...lost: readonly string[]): string | null {
  return lost.length === 0 ? null : lost.map((name) => `nodes=${encodeURIComponent(name)}`).join("&");
}

export function useProof(isWanted = true): Reading<Proof> {
  return useReading<Proof>(isWanted ? "/ha" : "", KINDS).value;
}

/** `n4`, `zone a`: as `roost what-if` names it. */
export function lossName({ zone, lost }: Forecast): string {
  return zone === "" ? (lost[0] ?? "") : `zone ${zone}`;
}

/** VMs that would not run again by themselves. */
function down({ vms }: Forecast): Forecast["vms"] {
  return vms.filter(({ fate }) => fate !== "recovers");
}

export function isSurvived(forecast: Forecast): boolean {
  return forecast.quorum && down(forecast).length === 0;
}

/** A heading, and its reason. */
export type Verdict = readonly [title: string, why: string];

export function verdictOfForecasts(all: readonly Forecast[]): Verdict {
  const single = all.filter(({ zone }) => zone === "");
  const zones = all.filter(({ zone }) => zone !== "");
  const needed = single.filter(({ quorum }) => !quorum).map(lossName);
  if (needed.length > 0)
    return [
      "The cluster needs every voter",
      `Without ${needed.length > 1 ? "any one of " : ""}${names(needed)} there is no majority, and nothing would be recovered.`,
    ];
  const [worst] = single.filter((one) => !isSurvived(one)).toSorted((a, b) => down(b).length - down(a).length);
  if (worst !== undefined) {
    const left = down(worst);
    const whys = [...new Set(left.map(({ why }) => why))];
    const text = `If ${lossName(worst)} died, ${names(left.map(({ vm }) => vm))} would not run again by ${left.length === 1 ? "itself" : "themselves"}`;
    return ["Not every node can die", `${text}${whys.length === 1 ? `: ${whys.join()}` : ""}.`];
  }
  const hasZones = zones.length > 0 && zones.every(isSurvived);
  const budgetMs = Math.max(0, ...(hasZones ? all : single).filter(({ recovers }) => recovers > 0).map((one) => one.budgetMs));
  const each = `${
    hasZones
      ? `zones ${names(
          zones.map(({ zone }) => zone),
          5,
        )}, and for `
      : ""
  }each of the ${single.length} nodes`;
  return [
    `Any one ${hasZones ? "zone" : "node"} can die`,
    budgetMs === 0 ? "No VM runs." : `Every VM would run again within ${seconds(budgetMs)}: planned for ${each}.`,
  ];
}

export function verdictOfProof(proof: Proof): Verdict {
  const { verdict, impossible, unrecoverable, withoutExpiry, vmsUnderHa } = proof;
  if (proof.votersMayFail === 0)
    return ["The cluster needs every voter", "If one more voter fails, there is no majority, and nothing would be recovered."];
  const goal = proof.zones ? "Any one zone" : proof.nodes > 1 ? `Any ${proof.nodes} nodes` : "Any one node";
  const [why] = [
    ...impossible.map(({ text }) => inGib(text)),
    ...withoutExpiry.filter(({ todo }) => todo !== "").map(({ node, why }) => `${node}: ${why}`),
    ...unrecoverable.map(({ vm, why }) => `${vm}: ${why}`),
  ];
  if (why !== undefined) return [`Not ${proof.zones || proof.nodes > 1 ? goal.toLowerCase() : "every node"} can die`, sentence(why)];
  if (verdict !== "protected")
    return [
      "Not every loss is proven to be safe",
      `Nobody could show it for ${count(proof.openCount, "loss", "losses")}: ${names(proof.open)}.`,
    ];
  const living = nodes.value.filter(({ state }) => state === "ready").length;
  return [
    `${goal} can die`,
    vmsUnderHa === 0
      ? "No VM runs under HA."
      : `Every VM under HA would find a place: proven for ${count(vmsUnderHa, "VM")} on ${count(living, "node")}.`,
  ];
}

/** What would become of each VM, in words. */
export function fatesText(forecast: Forecast): string {
  const lost = lossName(forecast);
  if (!forecast.quorum) return `If ${lost} died, there would be no majority, and nothing would be recovered.`;
  if (forecast.vms.length === 0) return `Nothing runs on ${lost}.`;
  const moved = forecast.vms.filter(({ to }) => to !== "").map(({ vm, to }) => `${vm} to ${to}`);
  const left = down(forecast).map(({ vm, why }) => (why === "" ? vm : `${vm} (${why})`));
  const rest = left.length === 0 ? "" : ` Not by itself: ${names(left)}.`;
  return `If ${lost} died: ${moved.length === 0 ? "nothing would run again" : `${names(moved, 6)}, within ${seconds(forecast.budgetMs)}`}.${rest}`;
}
