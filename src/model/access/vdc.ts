/** Virtual datacenters: a part of the cluster's VMs, and how much these may take together. */
import { objectSchema, nullable, optional, type Schema, wholeNumber } from "../../base/schema.ts";
import { formatBytes, formatMib } from "../../base/units.ts";
import { definitionBytes } from "../vm/validate.ts";
import type { TrashedVm } from "../storage/trash.ts";
import type { Volume } from "../storage/volume.ts";
import { DEFAULT_VDC, listDefinitions, isSameSpec, type Vm, type VmDefinition } from "../vm/vm.ts";

/** VMs name it by its name, which never changes. */
export interface Vdc {
  name: string;
  /** For people. Absent: nothing was said. */
  description?: string;
  quota: Quota;
  createdAtMs: number;
  revision: number;
}

/** What is counted of all that the vdc has. VMs that are off count like those that run, so that each of them can be started. */
export interface VdcUsage {
  vms: number;
  cpus: number;
  memoryMib: number;
  /** The sizes of its disks and images, also of those in the trash: what they take once they are full. */
  diskBytes: number;
  /** Addresses that its VMs have in virtual networks. */
  ips: number;
  /** Of the definitions of its VMs, which each node keeps in memory. */
  definitionBytes: number;
}

/** The most that a vdc may take. Absent: no limit. */
export type Quota = Partial<VdcUsage>;
/** Null takes a limit away; what is absent stays as it is. */
export type QuotaChanges = { [K in keyof VdcUsage]?: VdcUsage[K] | null };

export const quotaChangesSchema: Schema<QuotaChanges> = objectSchema<QuotaChanges>({
  vms: optional(nullable(wholeNumber)),
  cpus: optional(nullable(wholeNumber)),
  memoryMib: optional(nullable(wholeNumber)),
  diskBytes: optional(nullable(wholeNumber)),
  ips: optional(nullable(wholeNumber)),
  definitionBytes: optional(nullable(wholeNumber)),
});

/** What people call each of them, and how they read its values. */
export const USAGE_LABELS: { readonly [K in keyof VdcUsage]: { name: string; text: (value: number) => string } } = {
  vms: { name: "VMs", text: String },
  cpus: { name: "CPUs", text: String },
  memoryMib: { name: "memory", text: formatMib },
  diskBytes: { name: "disk", text: formatBytes },
  ips: { name: "IP addresses", text: String },
  definitionBytes: { name: "definitions", text: formatBytes },
};
export const USAGE_KEYS = Object.keys(USAGE_LABELS) as readonly (keyof VdcUsage)[];

export const ZERO_USAGE: VdcUsage = { vms: 0, cpus: 0, memoryMib: 0, diskBytes: 0, ips: 0, definitionBytes: 0 };

export function getVdcName({ vdc }: Pick<VmDefinition, "vdc">): string {
  return vdc ?? DEFAULT_VDC;
}

export function applyQuotaChanges(quota: Quota, changes: QuotaChanges): Quota {
  const all = USAGE_KEYS.map((key) => [key, changes[key] === undefined ? quota[key] : changes[key]] as const);
  return Object.fromEntries(all.filter(([, value]) => value !== undefined && value !== null));
}

/** Of a vdc's VMs, disks and what else it has. */
export function sumUsage(...parts: readonly VdcUsage[]): VdcUsage {
  const sum = { ...ZERO_USAGE };
  for (const part of parts) for (const key of USAGE_KEYS) sum[key] += part[key];
  return sum;
}

/**
 * Without its disks, which have rows of their own. Where a change waits for the VM's next start, the larger amount counts, so that it can start then,
 * and all addresses that it has until then.
 */
function vmUsage(vm: Vm): Partial<VdcUsage> {
  const all = listDefinitions(vm);
  const nics = all.flatMap((definition) => definition.nics).filter(({ network }) => network !== undefined);
  return {
    vms: 1,
    cpus: Math.max(...all.map(({ cpus }) => cpus)),
    memoryMib: Math.max(...all.map(({ memoryMib }) => memoryMib)),
    ips: all.length === 1 ? nics.length : new Set(nics.map(({ ip }) => ip)).size,
    definitionBytes: all.reduce((sum, definition) => sum + definitionBytes(definition), 0),
  };
}

/** A VM that is being deleted counts until no node holds it any more. */
function countsTowardQuota({ desired, claim }: Vm): boolean {
  return !desired.deleted || claim !== null;
}

/** Files that VMs use as they are belong to whoever put them there. How many copies of an image there are is the cluster's own decision. */
function volumeUsage({ inPlace, copy, sizeBytes }: Volume): Partial<VdcUsage> {
  return inPlace === true || copy === true ? {} : { diskBytes: sizeBytes ?? 0 };
}

/** Sums by vdc. */
export class UsageByVdc {
  readonly #byVdc = new Map<string, VdcUsage>();

  get(vdc: string): VdcUsage {
    return this.#byVdc.get(vdc) ?? ZERO_USAGE;
  }

  /** In order of their names. */
  all(): [vdc: string, usage: VdcUsage][] {
    return [...this.#byVdc].toSorted(([a], [b]) => (a < b ? -1 : 1));
  }

  /** Each replace takes the row of before out of its vdc's sum, and puts the new one in. */
  replaceVm(before: Vm | null, row: Vm | null): void {
    const was = before !== null && countsTowardQuota(before) ? before : null;
    const is = row !== null && countsTowardQuota(row) ? row : null;
    // Most changes of a VM are about its state.
    if (isSameSpec(was, is)) return;
    if (was !== null) this.#add(getVdcName(was.definition), vmUsage(was), -1);
    if (is !== null) this.#add(getVdcName(is.definition), vmUsage(is), 1);
  }

  replaceTrashed(before: TrashedVm | null, row: TrashedVm | null): void {
    const usage = ({ vm }: TrashedVm): Partial<VdcUsage> => ({ definitionBytes: definitionBytes(vm.definition) });
    if (before !== null) this.#add(getVdcName(before.vm.definition), usage(before), -1);
    if (row !== null) this.#add(getVdcName(row.vm.definition), usage(row), 1);
  }

  replaceVolume(before: Volume | null, row: Volume | null): void {
    if (before !== null) this.#add(before.vdc, volumeUsage(before), -1);
    if (row !== null) this.#add(row.vdc, volumeUsage(row), 1);
  }

  #add(vdc: string, usage: Partial<VdcUsage>, sign: 1 | -1): void {
    const sum = { ...this.get(vdc) };
    for (const key of USAGE_KEYS) sum[key] += sign * (usage[key] ?? 0);
    if (USAGE_KEYS.every((key) => sum[key] === 0)) this.#byVdc.delete(vdc);
    else this.#byVdc.set(vdc, sum);
  }
}
