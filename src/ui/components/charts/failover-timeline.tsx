/** The failover timeline: one lane per VM on a shared time axis, with the budget as a vertical line. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { formatSeconds } from "../../format/text.ts";

/** Leaves a margin after the longest lane. */
const SCALE_PADDING = 1.05;
const MAX_LANES = 24;
const TICK_MS = 50;

export interface Lane {
  name: string;
  /** When the VM was running again, or null. */
  runningMs: number | null;
  state: JSX.Element;
}

/** All times are relative to the last heartbeat. */
interface LanesProps {
  /** Wall-clock time of the last heartbeat. */
  atMs: number;
  /** When the node was marked unreachable. 0: it never was. */
  unreachableMs: number;
  proofMs: number;
  /** False: `proofMs` is when the proof is expected. */
  isProven: boolean;
  /** 0: no budget applies. */
  budgetMs: number;
  lanes: readonly Lane[];
}

export function Lanes({ atMs, unreachableMs, proofMs, isProven, budgetMs, lanes }: LanesProps): JSX.Element {
  const endMs = Math.max(budgetMs, unreachableMs, proofMs, ...lanes.map(({ runningMs }) => runningMs ?? 0), 1) * SCALE_PADDING;
  const isOpen = lanes.some(({ runningMs }) => runningMs === null);
  const nowMs = useTimeSince(atMs, isOpen ? endMs : 0);
  // The browser's clock may differ from the cluster's, so clamp it to what is known.
  const waitedMs = isProven ? proofMs : Math.min(proofMs, Math.max(unreachableMs, nowMs));
  const at = (ms: number): string => `${(Math.min(1, Math.max(0, ms) / endMs) * 100).toFixed(2)}%`;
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
    <section class="stack" aria-label="Failover timeline">
      <ul class="lanes">
        <li aria-hidden="true">
          <span />
          <div class="lane axis">
            {unreachableMs / endMs > 0.15 && mark("at first lo", 0, "last heartbeat")}
            {unreachableMs > 0 &&
              (proofMs - unreachableMs) / endMs > 0.25 &&
              mark("at first lo", unreachableMs, `${formatSeconds(unreachableMs)}, unreachable`)}
            {unreachableMs > 0 && proofMs / endMs > 0.3 && mark("at last lo", proofMs, `${formatSeconds(proofMs)}, proof`)}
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
              {part("", 0, unreachableMs)}
              {part("go", unreachableMs, waitedMs)}
              {isProven && part(runningMs === null ? "open" : "on", proofMs, runningMs ?? nowMs)}
              {budget}
            </div>
            <span class="verdict">{state}</span>
          </li>
        ))}
      </ul>
      <ul class="key small">
        <li>
          <i class="missed" />
          Missed heartbeats
        </li>
        <li>
          <i />
          Waiting for proof that the VMs stopped
        </li>
        <li>
          <i class="starting" />
          Restarting
        </li>
      </ul>
      {lanes.length > MAX_LANES && (
        <p class="soft">
          Showing the last {MAX_LANES} of {lanes.length} VMs.
        </p>
      )}
    </section>
  );
}

/** Re-renders the component on a timer until `maxMs` have passed. */
function useTimeSince(atMs: number, maxMs: number): number {
  const ticks = useSignal(0);
  const passedMs = Math.min(maxMs, Date.now() - atMs);
  useEffect(() => {
    const timer = passedMs < maxMs ? setTimeout(() => ticks.value++, TICK_MS) : undefined;
    return () => clearTimeout(timer);
  }, [ticks.value, atMs, maxMs]);
  return passedMs;
}
