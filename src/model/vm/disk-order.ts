/** A VM's disks have two orders: the firmware tries them as they are listed, and the guest finds them by their targets. Pure. */
import type { Violation } from "../../base/errors.ts";

interface Drive {
  target: string;
  bus: string;
  /** Default: `disk`. */
  device?: string;
}

interface Machine {
  disks: readonly Drive[];
  bootOrder?: readonly string[] | undefined;
}

/** The target of the first hard disk that the firmware tries. */
export function findBootDisk({ disks, bootOrder }: Machine): string | undefined {
  const targets = disks.filter(({ device = "disk" }) => device === "disk").map(({ target }) => target);
  return bootOrder?.find((name) => targets.includes(name)) ?? targets[0];
}

/** Another order of the disks shows in no diff, and a second disk may hold an old system that would boot. */
export function validateBootDisk(present: Machine, wanted: Machine & { boot: object | null }): Violation[] {
  const before = findBootDisk({ disks: present.disks });
  const after = findBootDisk(wanted);
  if (after === undefined || after === before || after === findBootDisk(present)) return [];
  if (wanted.boot !== null || wanted.bootOrder?.includes(after) || !wanted.disks.some(({ target }) => target === before)) return [];
  const message = `in this order, the VM would boot from ${after} instead of ${before}; list ${before} first, or name the disk in the boot order`;
  return [{ field: "disks", message }];
}

/** Sorts the disks of each bus among themselves. */
export function sortByTarget<T extends Drive>(disks: readonly T[]): T[] {
  const sorted = disks.toSorted((a, b) => a.target.length - b.target.length || (a.target.slice(2) < b.target.slice(2) ? -1 : 1));
  const byBus = Map.groupBy(sorted, ({ bus }) => bus);
  return disks.map(({ bus }) => byBus.get(bus)!.shift()!);
}
