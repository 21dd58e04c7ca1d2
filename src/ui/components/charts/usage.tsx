/** What a node or a VM really used during the last hour or day: a line between its floor and its ceiling, with the present value and the peak. */
import { type Signal, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { GetUsageHistoryResponse__Output, Usage__Output } from "../../../gen/roost/v1/usage.ts";
import { query } from "../../router.ts";
import { PERIODIC, useQuery } from "../../client/store.ts";
import { formatMemory, formatTime } from "../../format/text.ts";
import { hrefWith } from "../basics.tsx";

const WIDTH = 300;
const HEIGHT = 72;
/** The ceiling is so many times the peak, so that the line does not lie on it. */
const HEADROOM = 1.1;
/** A gap between two points of more than this many steps is not drawn over. */
const GAP_STEPS = 2.5;

interface Series {
  title: string;
  value: (usage: Usage__Output) => number;
  format: (value: number) => string;
  /** The ceiling; absent: above the peak. */
  most?: number;
}

const chartSeries = (memoryMib: number): Series[] => [
  { title: "CPU", value: (usage) => usage.cpuPercent, format: (value) => `${Math.round(value)} %`, most: 100 },
  { title: "Memory", value: (usage) => usage.memoryBytes / 2 ** 20, format: formatMemory, most: memoryMib },
  { title: "Disk", value: (usage) => usage.diskReadRate + usage.diskWriteRate, format: formatRate },
  { title: "Network", value: (usage) => usage.netRxRate + usage.netTxRate, format: formatRate },
];

/** `21 MiB/s`. */
function formatRate(bytes: number): string {
  if (bytes < 1024) return `${Math.round(bytes)} B/s`;
  const [value, unit] = bytes < 1024 ** 2 ? [bytes / 1024, "KiB/s"] : [bytes / 1024 ** 2, "MiB/s"];
  return `${value < 10 ? value.toFixed(1) : Math.round(value)} ${unit}`;
}

const WINDOWS = { hour: 3_600_000, day: 86_400_000 } as const;

export function UsageCharts({ of, memoryMib }: { of: { vm: string } | { node: string }; memoryMib: number }): JSX.Element | null {
  const last = query.value.get("last") === "day" ? "day" : "hour";
  const other = last === "day" ? "hour" : "day";
  const params = new URLSearchParams({ ...of, windowMs: String(WINDOWS[last]) });
  const { value } = useQuery<GetUsageHistoryResponse__Output>(`/usage/history?${params.toString()}`, [PERIODIC]).value;
  // The time under the pointer. All four show it, so that one sees what happened together.
  const cursorMs = useSignal<number | null>(null);
  const isEmpty = value === null || value.points.length < 2;
  if (isEmpty && !query.value.has("last")) return null;
  return (
    <section class="stack">
      <div class="head">
        <h2>The last {last}</h2>
        <a href={hrefWith("last", other)}>Show the last {other}</a>
      </div>
      <div class="four">
        {!isEmpty && chartSeries(memoryMib).map((line) => <Chart key={line.title} line={line} history={value} cursorMs={cursorMs} />)}
        {isEmpty && value !== null && <p class="soft">Too little was measured so far.</p>}
      </div>
    </section>
  );
}

interface ChartProps {
  line: Series;
  history: GetUsageHistoryResponse__Output;
  cursorMs: Signal<number | null>;
}

function Chart({ line, history: { points, stepMs }, cursorMs }: ChartProps): JSX.Element {
  const values = points.flatMap(({ atMs, usage }) => (usage === null ? [] : [{ atMs, value: line.value(usage) }]));
  const [first, last] = [values[0], values.at(-1)];
  const beginMs = first?.atMs ?? 0;
  const lengthMs = Math.max(1, (last?.atMs ?? 0) - beginMs);
  const peak = Math.max(0, ...values.map(({ value }) => value));
  const max = line.most === undefined ? Math.max(1, peak * HEADROOM) : Math.max(1, line.most, peak);
  const xOf = (atMs: number): string => (((atMs - beginMs) / lengthMs) * WIDTH).toFixed(1);
  const path = values
    .map(({ atMs, value }, i) => {
      const isCut = i === 0 || atMs - (values[i - 1]?.atMs ?? 0) > GAP_STEPS * stepMs;
      return `${isCut ? "M" : "L"}${xOf(atMs)} ${(HEIGHT - 1 - (value / max) * (HEIGHT - 3)).toFixed(1)}`;
    })
    .join("");
  const now = line.format(last?.value ?? 0);
  const pointedMs = cursorMs.value;
  const pointed = pointedMs === null ? undefined : values.find(({ atMs }) => atMs >= pointedMs - stepMs / 2);
  return (
    <figure class="chart">
      <figcaption class="head">
        <span>{line.title}</span>
        <b>{pointed === undefined ? now : line.format(pointed.value)}</b>
      </figcaption>
      <svg
        viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${line.title} since ${formatTime(beginMs)}, now ${now}, at most ${line.format(peak)}`}
        onPointerMove={({ clientX, currentTarget }) => {
          const { left, width } = currentTarget.getBoundingClientRect();
          cursorMs.value = beginMs + ((clientX - left) / width) * lengthMs;
        }}
        onPointerLeave={() => (cursorMs.value = null)}
      >
        <line x1="0" x2={WIDTH} y1={HEIGHT - 1} y2={HEIGHT - 1} />
        <line x1="0" x2={WIDTH} y1="2" y2="2" />
        <path d={path} />
        {pointed !== undefined && <line class="cursor" x1={xOf(pointed.atMs)} x2={xOf(pointed.atMs)} y1="2" y2={HEIGHT} />}
      </svg>
      <span class="small head">
        <span>{pointed === undefined ? `${formatTime(beginMs)} to now` : `at ${formatTime(pointed.atMs, "second")}`}</span>
        <span>peak {line.format(peak)}</span>
      </span>
    </figure>
  );
}
