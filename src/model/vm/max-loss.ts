/** `ha.maxLoss`: how much a VM with replicated disks may lose in a failover, and how often it is synced as a result. Pure. */
import { formatDurationExact, parseDuration } from "../../base/units.ts";
import type { VmDefinition } from "./vm.ts";

const MAX_LOSS_RANGE = { minMs: 15_000, maxMs: 7 * 86_400_000 } as const;

/** A failover loses up to one interval plus the duration of one sync. A third also leaves time to repeat a sync that failed. */
const SYNCS_PER_MAX_LOSS = 3;

/** Null if replication is off. */
export function getMaxLossMs({ ha }: Pick<VmDefinition, "ha">): number | null {
  const parsed = ha.maxLoss === undefined ? null : parseDuration(ha.maxLoss);
  return parsed?.ok === true ? parsed.value : null;
}

export function getSyncIntervalMs(maxLossMs: number): number {
  return Math.floor(Math.max(maxLossMs, MAX_LOSS_RANGE.minMs) / SYNCS_PER_MAX_LOSS);
}

/** Returns the duration as it is stored. Calls `reject` if it is not valid. */
export function normalizeMaxLoss(text: string, reject: (message: string) => void): string {
  const { minMs, maxMs } = MAX_LOSS_RANGE;
  const parsed = parseDuration(text);
  if (parsed.ok && parsed.value >= minMs && parsed.value <= maxMs) return formatDurationExact(parsed.value);
  reject(`expected a duration from ${formatDurationExact(minMs)} to ${formatDurationExact(maxMs)}, such as 5m`);
  return text;
}
