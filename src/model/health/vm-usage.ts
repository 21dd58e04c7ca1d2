/** What only VMs have: the time that their vCPUs wait, the I/O of each disk, and their guests' file systems. Pure. */
import { isObject } from "../../base/text/input-shape.ts";
import { sanitizeForeign } from "../../base/text/sanitize.ts";
import type { SeriesLayout } from "./series.ts";
import { formatBytes } from "../../base/units.ts";
import type { Counters } from "./usage.ts";

export const DISK_OPERATIONS = ["read", "write", "flush"] as const;
export type DiskOperation = (typeof DISK_OPERATIONS)[number];

/** `timeNs` is from the guest's request to its completion, so it includes the wait at an I/O limit. */
export type DiskCounters = { target: string } & Record<DiskOperation, { count: number; bytes: number; timeNs: number }>;

/** Totals since the VM's start on this node. A hypervisor leaves out what it does not count. */
export interface WaitCounters {
  /** The time that its vCPUs were ready to run, but had no CPU. */
  cpuWaitNs?: number;
  disks?: DiskCounters[];
}

export type VmCounters = Counters & WaitCounters;

/** All per second. */
export interface DiskRates {
  target: string;
  readOps: number;
  writeOps: number;
  /** Includes flushes. */
  ops: number;
  readBytes: number;
  writeBytes: number;
  /** The total time of the operations. It is above 1,000 if they overlap. */
  waitMs: number;
}

export interface WaitRates {
  /** For an average vCPU, 0 to 100. */
  cpuWaitPercent: number;
  disks: DiskRates[];
}

type WaitReading = WaitCounters & { atMs: number; cpus: number };

/** Leaves out a disk that has just been attached or replaced. */
export function computeWaitRates(before: WaitReading, now: WaitReading): WaitRates {
  const seconds = (now.atMs - before.atMs) / 1_000;
  const disks = (now.disks ?? []).flatMap((disk): DiskRates | [] => {
    const earlier = before.disks?.find(({ target }) => target === disk.target);
    if (earlier === undefined || DISK_OPERATIONS.some((kind) => disk[kind].count < earlier[kind].count)) return [];
    const rate = (field: "count" | "bytes" | "timeNs", ...kinds: readonly DiskOperation[]): number =>
      kinds.reduce((sum, kind) => sum + disk[kind][field] - earlier[kind][field], 0) / seconds;
    return {
      target: disk.target,
      readOps: rate("count", "read"),
      writeOps: rate("count", "write"),
      ops: rate("count", ...DISK_OPERATIONS),
      readBytes: rate("bytes", "read"),
      writeBytes: rate("bytes", "write"),
      waitMs: rate("timeNs", ...DISK_OPERATIONS) / 1e6,
    };
  });
  // The total drops when a vCPU is removed.
  const waitNs = Math.max(0, (now.cpuWaitNs ?? 0) - (before.cpuWaitNs ?? 0));
  return { cpuWaitPercent: Math.min(100, waitNs / seconds / 1e7 / Math.max(1, now.cpus)), disks };
}

/** The average over all operations of these disks. */
export function computeLatencyMs(disks: readonly Pick<DiskRates, "ops" | "waitMs">[]): number {
  const ops = disks.reduce((sum, disk) => sum + disk.ops, 0);
  return ops === 0 ? 0 : disks.reduce((sum, disk) => sum + disk.waitMs, 0) / ops;
}

/** 6 KB for each disk. It has the total time instead of the latency, so that idle seconds do not lower an average. */
export const DISK_LAYOUT: SeriesLayout<"ops" | "bytes" | "waitMs"> = {
  fields: ["ops", "bytes", "waitMs"],
  halfPrecisionUnits: { ops: 64, bytes: 2 ** 20, waitMs: 64 },
};

/** 2 KB each. */
export const PERCENT_LAYOUT: SeriesLayout<"percent"> = { fields: ["percent"], halfPrecisionUnits: { percent: 1 } };

export interface GuestFilesystem {
  mountpoint: string;
  type: string;
  usedBytes: number;
  /** Without the blocks that are reserved for root. */
  totalBytes: number;
}

const MAX_FILESYSTEMS = 16;
const MAX_MOUNTPOINT_LENGTH = 128;
/** These are read-only, and always full. */
const IMAGE_TYPES = /^(?:iso9660|udf|cdfs|squashfs|erofs)$/i;

/** Parses the answer to `guest-get-fsinfo`, which may be anything. A device that is mounted several times counts once. */
export function parseFilesystems(answer: unknown): GuestFilesystem[] {
  const found = new Map<unknown, GuestFilesystem>();
  const isSize = (value: unknown): value is number => Number.isSafeInteger(value) && (value as number) >= 0;
  const toText = (text: string, length: number): string => sanitizeForeign(text.slice(0, length).toWellFormed());
  for (const entry of Array.isArray(answer) ? answer.filter(isObject) : []) {
    const { name, mountpoint, type, "used-bytes": usedBytes, "total-bytes": totalBytes } = entry;
    if (typeof mountpoint !== "string" || typeof type !== "string" || !isSize(usedBytes) || !isSize(totalBytes)) continue;
    if (totalBytes === 0 || usedBytes > totalBytes || IMAGE_TYPES.test(type) || found.has(name ?? mountpoint)) continue;
    found.set(name ?? mountpoint, { mountpoint: toText(mountpoint, MAX_MOUNTPOINT_LENGTH), type: toText(type, 16), usedBytes, totalBytes });
    if (found.size === MAX_FILESYSTEMS) break;
  }
  const byMountpoint = new Map([...found.values()].map((one) => [one.mountpoint, one]));
  return [...byMountpoint.values()].sort((a, b) => (a.mountpoint < b.mountpoint ? -1 : 1));
}

/** Of the fullest one. Undefined if there is none. */
export function findFullestPercent(filesystems: readonly GuestFilesystem[]): number | undefined {
  return filesystems.length === 0 ? undefined : Math.max(...filesystems.map(({ usedBytes, totalBytes }) => (100 * usedBytes) / totalBytes));
}

export function formatFilesystem({ mountpoint, type, usedBytes, totalBytes }: GuestFilesystem): string {
  return `${mountpoint} (${type}), ${formatBytes(usedBytes)} of ${formatBytes(totalBytes)} used (${Math.round((100 * usedBytes) / totalBytes)}%)`;
}
