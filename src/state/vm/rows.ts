/** The tables whose rows hold VM definitions. */
import { getVdcName } from "../../model/access/vdc.ts";
import { listClaims } from "../../model/ha/claim.ts";
import { copyUsage, emptyUsage, replaceVm, type Usage } from "../../model/placement/capacity.ts";
import { getGuest } from "../../model/vm/guest.ts";
import type { TrashedVm } from "../../model/vm/trash.ts";
import { definitionBytes } from "../../model/vm/validate.ts";
import { getSystemUuid, isSameSpec, listDefinitions, type NicDefinition, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { listHeldSources, getSourceAccess, isWriting } from "../../model/volume/uses.ts";
import { Table } from "../table.ts";

/** The indexes by which a row refers to something else. `Transaction.isReferenced` asks every table that has one. */
export type Reference = keyof ReturnType<typeof indexReferences>;

/** What the definitions in a row refer to. */
export function indexReferences<Row>(listRowDefinitions: (row: Row) => VmDefinition[]) {
  const listRowSources = (row: Row) => listRowDefinitions(row).flatMap(listHeldSources);
  return {
    byUserData: (row: Row) => listRowDefinitions(row).flatMap(({ context }) => context?.userDataId ?? []),
    bySource: (row: Row) => listRowSources(row).flatMap(({ id }) => id ?? []),
    byWrittenSource: (row: Row) =>
      listRowSources(row).flatMap((source) => (isWriting({ access: getSourceAccess(source) }) && source.id) || []),
  };
}

type VmIndex = "byNode" | "byBookedNode" | "byFormerName" | "byVdc" | "byMac" | "byNicTarget" | "byObservedIp" | "byIdentity";

export class VmRows extends Table<Vm, VmIndex | Reference> {
  /** Sums of what VMs use, for checking placements. */
  readonly usage: Usage = emptyUsage();
  /** The total size of all definitions. */
  definitionsBytes = 0;

  constructor() {
    super({
      getName: (vm) => vm.definition.name,
      indexes: {
        byNode: (vm) => listClaims(vm).map(({ nodeId }) => nodeId),
        byBookedNode: ({ booking }) => (booking === undefined ? [] : [booking.nodeId]),
        byFormerName: ({ formerNames = [] }) => formerNames,
        byVdc: ({ definition }) => [getVdcName(definition)],
        byMac: (vm) => listNics(vm).map(({ mac }) => mac),
        byNicTarget: (vm) => listNics(vm).flatMap(({ target }) => target ?? []),
        byObservedIp: (vm) => getGuest(vm).leases?.map(({ ip }) => ip) ?? [],
        // The IDs by which the guest knows itself: cloud-init's instance ID and the system UUID.
        byIdentity: (vm) => [vm.instanceId ?? vm.id, getSystemUuid(vm)],
        ...indexReferences<Vm>(listDefinitions),
      },
      count: (usage, before, after) => usage.replaceVm(before, after),
    });
  }

  override write(key: string, row: Vm | null): void {
    const before = this.get(key) ?? null;
    if (!isSameSpec(before, row)) this.definitionsBytes += vmBytes(row) - vmBytes(before);
    replaceVm(this.usage, before, row);
    super.write(key, row);
  }

  override copyFrom(source: this, keys?: Iterable<string>): void {
    super.copyFrom(source, keys);
    this.definitionsBytes = source.definitionsBytes;
    Object.assign(this.usage, copyUsage(source.usage));
  }
}

/** Of all its definitions. */
export function listNics(vm: Vm): NicDefinition[] {
  return listDefinitions(vm).flatMap(({ nics }) => nics);
}

function vmBytes(vm: Vm | null): number {
  return vm === null ? 0 : listDefinitions(vm).reduce((sum, definition) => sum + definitionBytes(definition), 0);
}

export class TrashRows extends Table<TrashedVm, Reference> {
  /** The total size of all definitions. */
  definitionsBytes = 0;

  constructor() {
    super({
      indexes: indexReferences(({ vm }) => listDefinitions(vm)),
      count: (usage, before, after) => usage.replaceTrashed(before, after),
    });
  }

  override write(key: string, row: TrashedVm | null): void {
    this.definitionsBytes += definitionBytes(row?.vm.definition) - definitionBytes(this.get(key)?.vm.definition);
    super.write(key, row);
  }

  override copyFrom(source: this, keys?: Iterable<string>): void {
    super.copyFrom(source, keys);
    this.definitionsBytes = source.definitionsBytes;
  }
}
