/** Compares the wall clocks of nodes, to find the one that is wrong. */
import { formatDuration } from "../../base/units.ts";
import type { Finding } from "./doctor.ts";

export interface NodeClock {
  node: string;
  /** How far the node's clock is ahead of the clock of the node that asked, ms. */
  aheadMs: number;
  /** By how much `aheadMs` may be wrong, ms. */
  boundMs: number;
}

const SKEW_WARNING_MS = 2_000;
const SKEW_CRITICAL_MS = 60_000;

/** How far most clocks are ahead of the asker's, ms: the median of all clocks, the asker's own among them. */
export function medianOffsetMs(clocks: readonly NodeClock[]): number {
  const sorted = clocks.map(({ aheadMs }) => aheadMs).toSorted((a, b) => a - b);
  return sorted[Math.floor((sorted.length - 1) / 2)] ?? 0;
}

export function clockFindings(clocks: readonly NodeClock[]): Finding[] {
  const common = medianOffsetMs(clocks);
  return clocks.flatMap(({ node, aheadMs, boundMs }): Finding[] => {
    const offMs = aheadMs - common;
    const size = Math.abs(offMs);
    if (size <= SKEW_WARNING_MS + boundMs) return [];
    const unit = size >= 3_600_000 ? 60_000 : 1_000;
    // With only two clocks nobody knows which one is right.
    const others =
      clocks.length > 2 ? "those of most nodes" : `that of ${clocks.find((other) => other.node !== node)?.node ?? "the other node"}`;
    return [
      {
        code: "clock",
        severity: size >= SKEW_CRITICAL_MS ? "error" : "warning",
        where: node,
        subject: "its clock",
        about: { kind: "node", name: node },
        what: `is ${formatDuration(Math.round(size / unit) * unit)} ${offMs > 0 ? "ahead of" : "behind"} ${others}`,
        do: `set it by NTP there (chrony or systemd-timesyncd; \`timedatectl\` shows it): certificates and tokens depend on it`,
      },
    ];
  });
}
