/** What a node or a VM really used during the last hour: a line between its floor and its ceiling, with the present value and the peak. */
import type { JSX } from "preact";
import type { GetUsageHistoryResponse__Output, Usage__Output } from "../../gen/roost/v1/usage.ts";
import { TIME, useReading } from "../store.ts";
import { memory, moment } from "../text.ts";

const WIDTH = 300;
const HEIGHT = 72;
/** A gap between two points of more than this many steps is not drawn over. */
const GAP_STEPS = 2.5;

interface Line {
  title: string;
  of: (usage: Usage__Output) => number;
  text: (value: number) => string;
  /** The ceiling; absent: the peak. */
  most?: number;
}

const LINES: readonly Line[] = [
  { title: "CPU", of: (usage) => usage.cpuPercent, text: (value) => `${Math.round(value)} %`, most: 100 },
  { title: "Memory", of: (usage) => usage.memoryBytes / 2 ** 20, text: memory },
  { title: "Disk", of: (usage) => usage.diskReadRate + usage.diskWriteRate, text: rate },
  { title: "Network", of: (usage) => usage.netRxRate + usage.netTxRate, text: rate },
];

/** `21 MiB/s`. */
function rate(bytes: number): string {
  if (bytes < 1024) return `${Math.round(bytes)} B/s`;
  const [value, unit] = bytes < 1024 ** 2 ? [bytes / 1024, "KiB/s"] : [bytes / 1024 ** 2, "MiB/s"];
  return `${value < 10 ? value.toFixed(1) : Math.round(value)} ${unit}`;
}

export function UsageCharts({ of }: { of: { vm: string } | { node: string } }): JSX.Element | null {
  const { value } = useReading<GetUsageHistoryResponse__Output>(`/usage/history?${new URLSearchParams(of).toString()}`, [TIME]).value;
  if (value === null || value.points.length < 2) return null;
  return (
    <section class="stack">
      <h2>The last hour</h2>
      <div class="four">
        {LINES.map((line) => (
          <Chart key={line.title} line={line} history={value} />
        ))}
      </div>
    </section>
  );
}

function Chart({ line, history: { points, stepMs } }: { line: Line; history: GetUsageHistoryResponse__Output }): JSX.Element {
  const values = points.flatMap(({ atMs, usage }) => (usage === null ? [] : [{ atMs, value: line.of(usage) }]));
  const [first, last] = [values[0], values.at(-1)];
  const beginMs = first?.atMs ?? 0;
  const lengthMs = Math.max(1, (last?.atMs ?? 0) - beginMs);
  const peak = Math.max(0, ...values.map(({ value }) => value));
  const most = line.most ?? Math.max(1, peak);
  const path = values
    .map(({ atMs, value }, i) => {
      const isCut = i === 0 || atMs - (values[i - 1]?.atMs ?? 0) > GAP_STEPS * stepMs;
      const x = ((atMs - beginMs) / lengthMs) * WIDTH;
      return `${isCut ? "M" : "L"}${x.toFixed(1)} ${(HEIGHT - 1 - (value / most) * (HEIGHT - 3)).toFixed(1)}`;
    })
    .join("");
  const now = line.text(last?.value ?? 0);
  return (
    <figure class="chart">
      <figcaption class="head">
        <span>{line.title}</span>
        <b>{now}</b>
      </figcaption>
      <svg
        viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${line.title} over the last hour, now ${now}, at most ${line.text(peak)}`}
      >
        <line x1="0" x2={WIDTH} y1={HEIGHT - 1} y2={HEIGHT - 1} />
        <line x1="0" x2={WIDTH} y1="2" y2="2" />
        <path d={path} />
      </svg>
      <span class="small head">
        <span>{moment(beginMs)} to now</span>
        <span>peak {line.text(peak)}</span>
      </span>
    </figure>
  );
}
