/** The way of VMs back from a lost node: seconds from left to right, one scale for all, and the budget as a line through all. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { formatSeconds } from "../../format/text.ts";

/** Room at the right end, as a share of the longest time. */
const SCALE_PADDING = 1.05;
const MAX_LANES = 24;
const TICK_MS = 50;

export interface Lane {
  name: string;
  /** When it was running again; null: not yet. */
  runningMs: number | null;
  state: JSX.Element;
}

/** All times are ms after the last sign of life. */
interface LanesProps {
  /** The last sign of life, wall clock. */
  atMs: number;
  /** 0: the node was not silent. */
  silentMs: number;
  proofMs: number;
  /** False: `proofMs` is when the proof is expected. */
  isProven: boolean;
  /** 0: nothing is promised. */
  budgetMs: number;
  lanes: readonly Lane[];
}

export function Lanes({ atMs, silentMs, proofMs, isProven, budgetMs, lanes }: LanesProps): JSX.Element {
  const endMs = Math.max(budgetMs, proofMs, ...lanes.map(({ runningMs }) => runningMs ?? 0), 1) * SCALE_PADDING;
  const isOpen = lanes.some(({ runningMs }) => runningMs === null);
  const nowMs = useTimeSince(atMs, isOpen ? endMs : 0);
  // The browser's clock may differ from the cluster's. No lane shows more or less than is known.
  const waitedMs = isProven ? proofMs : Math.min(proofMs, Math.max(silentMs, nowMs));
  const at = (ms: number): string => `${((Math.max(0, ms) / endMs) * 100).toFixed(2)}%`;
  const part = (kind: string, fromMs: number, toMs: number): JSX.Element => (
    <span class={kind} style={{ "--x": at(fromMs), "--w": at(toMs - fromMs) }} />
  );
  const mark = (kind: string, ms: number, text = ""): JSX.Element => (
    <span class={kind} style={{ "--x": at(ms) }}>
      {text}
    </span>
  );
  const budget = budgetMs > 0 && mark("end", budgetMs);
  return (
    <section class="stack" aria-label="Time lines">
      <ul class="lanes">
        <li aria-hidden="true">
          <span />
          <div class="lane axis">
            {silentMs / endMs > 0.15 && mark("at first lo", 0, "last sign of life")}
            {silentMs > 0 && (proofMs - silentMs) / endMs > 0.25 && mark("at first lo", silentMs, `${formatSeconds(silentMs)}, silent`)}
            {silentMs > 0 && proofMs / endMs > 0.3 && mark("at last lo", proofMs, `${formatSeconds(proofMs)}, proof`)}
            {budgetMs > 0 && mark("at", budgetMs, "budget")}
            {budget}
          </div>
          <span />
        </li>
        {lanes.slice(-MAX_LANES).map(({ name, runningMs, state }) => (
          <li key={name}>
            <a class="clip" href={`/vms/${encodeURIComponent(name)}`} title={name}>
              {name}
            </a>
            <div class="lane">
              {part("", 0, silentMs)}
              {part("go", silentMs, waitedMs)}
              {isProven && part(runningMs === null ? "open" : "on", proofMs, runningMs ?? nowMs)}
              {budget}
            </div>
            <span class="verdict">{state}</span>
          </li>
        ))}
      </ul>
      {lanes.length > MAX_LANES && (
        <p class="soft">
          The last {MAX_LANES} of {lanes.length} VMs.
        </p>
      )}
    </section>
  );
}

/** Draws the component again and again, until `maxMs` have passed. */
function useTimeSince(atMs: number, maxMs: number): number {
  const ticks = useSignal(0);
  const passedMs = Math.min(maxMs, Date.now() - atMs);
  useEffect(() => {
    const timer = passedMs < maxMs ? setTimeout(() => ticks.value++, TICK_MS) : undefined;
    return () => clearTimeout(timer);
  }, [ticks.value, atMs, maxMs]);
  return passedMs;
}
