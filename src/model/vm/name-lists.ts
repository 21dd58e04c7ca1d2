/**
 * The resources that list VMs by name, so that they can name a VM before it exists. All others refer to a VM by its ID. A listed name follows its VM
 * when that is renamed, leaves with it, and returns with it or with its successor. Pure.
 */
import { getVdcName } from "../access/vdc.ts";
import type { VmIdentity, VmSelector } from "./selector.ts";
import { DEFAULT_VDC } from "./vm.ts";

interface DeletedVm {
  id: string;
  name: string;
  vdc: string;
}

/** What the cluster remembers in such a resource's row. */
export interface NameListStatus {
  /** Oldest first. A VM has an entry for each of its `NamedVm.ids`. */
  deletedVms?: DeletedVm[];
  /** Names that a cluster-wide list had before a tenant's VM took them. They may be meant for another VM, so the tenant cannot remove them. */
  borrowedNames?: string[];
}

export interface NameList extends VmSelector, NameListStatus {
  name: string;
  vms: string[];
}

/** `protects`: in doubt, a VM is safer on the list. Otherwise the list attracts traffic, and only one VM can take a deleted one's place. */
export const NAME_LISTS = {
  firewalls: { kind: "firewall", noun: "firewall", command: "firewall", protects: true },
  loadBalancers: { kind: "load-balancer", noun: "load balancer", command: "lb", protects: false },
  floatingIps: { kind: "floating-ip", noun: "floating IP", command: "ip", protects: false },
} as const;

export type NameListTable = keyof typeof NAME_LISTS;
export const NAME_LIST_TABLES = Object.keys(NAME_LISTS) as NameListTable[];

export interface NamedVm extends Pick<VmIdentity, "name" | "vdc"> {
  /** Its own ID first, then those of the VMs whose place it has taken, and that of its service. */
  ids: readonly [string, ...string[]];
}

/** A VM that is created, renamed, moved to another vdc or deleted. */
export interface NameChange {
  before: NamedVm | undefined;
  after: NamedVm | undefined;
  /** The name that it had in the trash, if it comes from there. */
  trashedName?: string | undefined;
}

/** Besides those that are in the trash. As many as a list can name, so that all of them can be replaced at once. */
const MAX_DELETED_VMS = 1_000;

/** For a VM with the deleted one's name. Without a firewall it would be unrestricted, so there any VM of the same vdc counts. */
export function isSuccessor(vm: NamedVm, deleted: DeletedVm, protects: boolean): boolean {
  return vm.ids.includes(deleted.id) || (protects && getVdcName(vm) === deleted.vdc);
}

/** Applies all changes at once, because one VM may take another's name. */
export function followNameChanges(
  list: NameList,
  changes: readonly NameChange[],
  { protects, isInTrash }: { protects: boolean; isInTrash: (vmId: string) => boolean },
): Required<NameListStatus> & { vms: string[] } {
  const inScope = (vm: NamedVm | undefined): NamedVm | undefined =>
    vm !== undefined && (list.vdc ?? getVdcName(vm)) === getVdcName(vm) ? vm : undefined;
  const scoped = changes.map((change) => ({ ...change, before: inScope(change.before), after: inScope(change.after) }));
  const takenNames = new Set(scoped.map(({ after }) => after?.name));
  const listed = new Set(list.vms);
  const kept = new Set(list.vms);
  const borrowed = new Set(list.borrowedNames?.filter((name) => listed.has(name)));
  const added: string[] = [];
  let deleted = list.deletedVms ?? [];

  for (const { before, after } of scoped) {
    if (before === undefined || !listed.has(before.name) || before.name === after?.name) continue;
    const { name, ids } = before;
    const wasBorrowed = borrowed.delete(name);
    // Only the review after a recovery hands a name over within one command. It has checked the new VM's firewalls by that name.
    const stays = after === undefined && (wasBorrowed || (protects && takenNames.has(name)));
    if (!stays) kept.delete(name);
    if (after !== undefined) added.push(after.name);
    else
      deleted = [
        ...deleted.filter((one) => one.name !== name || !ids.includes(one.id)),
        ...ids.map((id) => ({ id, name, vdc: getVdcName(before) })),
      ];
  }
  for (const { before, after, trashedName = "" } of scoped) {
    if (after === undefined || before?.name === after.name) continue;
    const { name, ids } = after;
    if (list.vdc === undefined && getVdcName(after) !== DEFAULT_VDC && kept.has(name)) borrowed.add(name);
    const hasPlace = deleted.some((one) => (one.name === name ? isSuccessor(after, one, protects) : protects && one.id === ids[0]));
    if (!hasPlace && !(protects && listed.has(trashedName))) continue;
    added.push(name);
    // The VM that a successor has replaced can still leave the trash, and then needs its firewall too.
    deleted = deleted.filter((one) => (protects ? one.id !== ids[0] : one.name !== name));
  }
  return {
    vms: [...new Set([...kept, ...added])].toSorted(),
    deletedVms: deleted.filter(({ id }, i) => i >= deleted.length - MAX_DELETED_VMS || isInTrash(id)),
    borrowedNames: [...borrowed],
  };
}
