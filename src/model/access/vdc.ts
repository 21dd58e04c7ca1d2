/** Virtual datacenters: groups of VMs with a shared quota. */
import { formatBytes, formatMib } from "../../base/units.ts";
import { definitionBytes } from "../vm/validate.ts";
import type { Lease } from "../network/network.ts";
import type { TrashedVm } from "../vm/trash.ts";
import type { Volume } from "../volume/volume.ts";
import { DEFAULT_VDC, listDefinitions, isSameSpec, type Vm, type VmDefinition } from "../vm/vm.ts";
import { countCpus, roundCpus } from "../vm/cpu-share.ts";
import type { StoredUserData } from "../vm/stored-user-data.ts";
import type { VmBackup } from "../backup/backup.ts";
import type { IoCaps } from "./io-caps.ts";

/** VMs refer to it by name, which never changes. See vdc-identity.ts for what needs its ID. */
export interface Vdc {
  id: string;
  name: string;
  description?: string;
  quota: Quota;
  ioCaps?: IoCaps;
  /** The pools that may hold its volumes. Absent in `default`, which may use all. */
  pools?: string[];
  /** The same for the named partitions that its VMs may run in. */
  partitions?: string[];
  createdAtMs: number;
  createdRevision: number;
  /** Only in a vdc from roost 0.1.0, whose backups have only its name. Those up to this date are an earlier vdc's. */
  ownsUnmarkedBackupsAfterMs?: number;
  revision: number;
}

/** The tables of the resource kinds that have a quota, with their display names. */
export const COUNTED_TABLES = {
  networks: "networks",
  firewalls: "firewalls",
  floatingIps: "floating IPs",
  loadBalancers: "load balancers",
  natGateways: "NAT gateways",
  vpns: "VPNs",
} as const;

type CountedTable = keyof typeof COUNTED_TABLES;

export function mapCountedTables<T>(toValue: (table: CountedTable) => T): Record<CountedTable, T> {
  return Object.fromEntries(Object.keys(COUNTED_TABLES).map((table) => [table, toValue(table as CountedTable)])) as Record<CountedTable, T>;
}

/** A vdc's resource usage. Stopped VMs count too, so that all of them can be started. */
export interface VdcUsage extends Record<CountedTable, number> {
  vms: number;
  cpus: number;
  memoryMib: number;
  /** The provisioned size of its disks and images, including those in the trash. */
  diskBytes: number;
  /** Addresses that its VMs and other resources have in virtual networks. */
  ips: number;
  /** The size of its VM definitions, which every node holds in memory. */
  definitionBytes: number;
  /** The provisioned size of the disks in its backups. What they take is less, but cannot be attributed, because they share chunks. */
  backupBytes: number;
}

/** An absent field means no limit. */
export type Quota = Partial<VdcUsage>;

/** The display name and formatter of each resource. */
export const USAGE_LABELS: { readonly [K in keyof VdcUsage]: { name: string; text: (value: number) => string } } = {
  vms: { name: "VMs", text: String },
  cpus: { name: "CPUs", text: (cpus) => String(roundCpus(cpus)) },
  memoryMib: { name: "memory", text: formatMib },
  diskBytes: { name: "disk", text: formatBytes },
  ips: { name: "IP addresses", text: String },
  definitionBytes: { name: "definitions", text: formatBytes },
  backupBytes: { name: "backups", text: formatBytes },
  ...mapCountedTables((table) => ({ name: COUNTED_TABLES[table], text: String })),
};
export const USAGE_KEYS = Object.keys(USAGE_LABELS) as readonly (keyof VdcUsage)[];

export const ZERO_USAGE: VdcUsage = {
  vms: 0,
  cpus: 0,
  memoryMib: 0,
  diskBytes: 0,
  ips: 0,
  definitionBytes: 0,
  backupBytes: 0,
  ...mapCountedTables(() => 0),
};

export function getVdcName({ vdc }: Pick<VmDefinition, "vdc">): string {
  return vdc ?? DEFAULT_VDC;
}

/** For an error about `subject`, which the users of its vdc may see. */
export function describeOtherVm({ definition }: Vm, subject: Pick<VmDefinition, "vdc">): string {
  return getVdcName(definition) === getVdcName(subject) ? `VM ${definition.name}` : "a VM of another vdc";
}

export function vdcExists({ vdcs }: { vdcs: ReadonlyMap<string, Vdc> }, name: string): boolean {
  return name === DEFAULT_VDC || vdcs.has(name);
}

/** Describes each limit that `more` would exceed. */
export function listExceededQuotas(quota: Quota, more: VdcUsage, used: VdcUsage): string[] {
  return USAGE_KEYS.flatMap((key) => {
    const limit = quota[key];
    if (limit === undefined || more[key] <= 0 || used[key] + more[key] <= limit) return [];
    const { name, text } = USAGE_LABELS[key];
    return [`${name}: ${text(more[key])} requested, ${text(used[key])} of ${text(limit)} used`];
  });
}

export function sumUsage(...parts: readonly VdcUsage[]): VdcUsage {
  const sum = { ...ZERO_USAGE };
  for (const part of parts) for (const key of USAGE_KEYS) sum[key] += part[key];
  return sum;
}

/**
 * Excludes disks, which have their own rows. While a change is pending a restart, the larger of the old and new amounts counts, so that the
 * restart cannot exceed the quota, and so do the addresses of both definitions.
 */
function vmUsage(vm: Vm): Partial<VdcUsage> {
  const all = listDefinitions(vm);
  const nics = all.flatMap((definition) => definition.nics).filter(({ network }) => network !== undefined);
  return {
    vms: 1,
    cpus: Math.max(...all.map(countCpus)),
    memoryMib: Math.max(...all.map(({ memoryMib }) => memoryMib)),
    ips: all.length === 1 ? nics.length : new Set(nics.map(({ ip, mac }) => ip ?? mac)).size,
    definitionBytes: all.reduce((sum, definition) => sum + definitionBytes(definition), 0),
  };
}

/** A VM that is being deleted counts until its claim ends. */
function countsTowardQuota({ desired, claim }: Vm): boolean {
  return !desired.deleted || claim !== null;
}

/** Files used in place are not counted, and neither are the extra copies of an image that the cluster makes. */
function volumeUsage({ role, copy, sizeBytes }: Volume): Partial<VdcUsage> {
  return role.kind === "in-place" || copy === true ? {} : { diskBytes: sizeBytes ?? 0 };
}

/** Sums by vdc. */
export class UsageByVdc {
  readonly #byVdc = new Map<string, VdcUsage>();

  get(vdc: string): VdcUsage {
    return this.#byVdc.get(vdc) ?? ZERO_USAGE;
  }

  copyFrom(source: UsageByVdc): void {
    for (const [vdc, usage] of source.#byVdc) this.#byVdc.set(vdc, usage);
  }

  /** Sorted by name. */
  all(): [vdc: string, usage: VdcUsage][] {
    return [...this.#byVdc].toSorted(([a], [b]) => (a < b ? -1 : 1));
  }

  /** Subtracts the old row from its vdc's total and adds the new one. */
  replaceVm(before: Vm | null, row: Vm | null): void {
    const was = before !== null && countsTowardQuota(before) ? before : null;
    const is = row !== null && countsTowardQuota(row) ? row : null;
    // Most updates only change the VM's state.
    if (isSameSpec(was, is)) return;
    if (was !== null) this.#add(getVdcName(was.definition), vmUsage(was), -1);
    if (is !== null) this.#add(getVdcName(is.definition), vmUsage(is), 1);
  }

  replaceTrashed(before: TrashedVm | null, row: TrashedVm | null): void {
    const usage = ({ vm }: TrashedVm): Partial<VdcUsage> => ({ definitionBytes: definitionBytes(vm.definition) });
    if (before !== null) this.#add(getVdcName(before.vm.definition), usage(before), -1);
    if (row !== null) this.#add(getVdcName(row.vm.definition), usage(row), 1);
  }

  replaceUserData(before: StoredUserData | null, row: StoredUserData | null): void {
    if (before !== null) this.#add(before.vdc, { definitionBytes: before.text.length }, -1);
    if (row !== null) this.#add(row.vdc, { definitionBytes: row.text.length }, 1);
  }

  replaceVolume(before: Volume | null, row: Volume | null): void {
    if (before !== null) this.#add(before.vdc, volumeUsage(before), -1);
    if (row !== null) this.#add(row.vdc, volumeUsage(row), 1);
  }

  /** Another cluster's vdc has nothing to do with one of the same name here. */
  replaceBackup(before: VmBackup | null, row: VmBackup | null): void {
    if (before !== null && before.foreign !== true) this.#add(before.vdc, { backupBytes: before.sizeBytes }, -1);
    if (row !== null && row.foreign !== true) this.#add(row.vdc, { backupBytes: row.sizeBytes }, 1);
  }

  /** A cloud gateway's address is free, because nobody asked for it. */
  replaceLease(before: Lease | null, row: Lease | null): void {
    const [was, is] = [before, row].map((lease) => (lease?.holder?.kind === "cloud-gateway" ? undefined : lease?.holder));
    if (was !== undefined) this.#add(was.vdc, { ips: 1 }, -1);
    if (is !== undefined) this.#add(is.vdc, { ips: 1 }, 1);
  }

  /** Takes the vdcs of the old and the new row. */
  replaceResource(table: string, before: string | null, after: string | null): void {
    if (before !== null) this.#add(before, { [table]: 1 }, -1);
    if (after !== null) this.#add(after, { [table]: 1 }, 1);
  }

  #add(vdc: string, usage: Partial<VdcUsage>, sign: 1 | -1): void {
    const sum = { ...this.get(vdc) };
    for (const key of USAGE_KEYS) sum[key] += sign * (usage[key] ?? 0);
    if (USAGE_KEYS.every((key) => sum[key] === 0)) this.#byVdc.delete(vdc);
    else this.#byVdc.set(vdc, sum);
  }
}
