/**
 * Tenant isolation for callers who have roles only in some vdcs. Services are unaware of it: they get a filtered store, and each change is
 * checked against the vdcs that it affects.
 */
import type { WriteLog } from "../../base/row-index.ts";
import { invalid } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import type { Store } from "../../cluster/store.ts";
import { canUseVm, type Grants, hasRole, listVdcsWithRole } from "../../model/access/rbac.ts";
import type { Cloud } from "../../model/cloud/cloud.ts";
import { ALL_VDCS } from "../../model/network/tenancy.ts";
import { isRoot, rootUserName } from "../../model/access/user.ts";
import { apiNames, type ResourceKind, type ResourceRow, type ResourceSpec } from "../../model/resource.ts";
import { findKind, RESOURCE_KINDS, type ResourceTable } from "../../model/resources.ts";
import { parseCaptureSource, type Volume } from "../../model/volume/volume.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC, type Vm } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import type { Event } from "../../state/outcome.ts";
import { State, asState } from "../../state/state.ts";
import { requireRole } from "./authorize.ts";
import { describeAction } from "./describe-action.ts";
import { listAffectedVdcs, listRequestedDefinitions } from "./command-scopes.ts";
import { requireDefinitionReferences, requireSanAccess } from "./definition-references.ts";
import type { Identity, UserIdentity } from "./authenticate.ts";
import { freezeState } from "../../state/freeze.ts";
import { type Caller, runOneAtATime } from "../../base/async/time-slicing.ts";
import { isOfPresentVdc, isRecordVisible, type VdcStamp } from "../../model/access/vdc-identity.ts";
import { isUnowned, Ownership } from "../../model/volume/owners.ts";
import type { VmAction } from "../../model/vm/lifecycle.ts";
import type { VmBackup } from "../../model/backup/backup.ts";
import { listDisputedIds } from "../../model/recovery/compare.ts";
import { isForVmUsers } from "../methods.ts";

/** Null: the caller sees all vdcs. */
export function visibleVdcs(identity: Identity): ReadonlySet<string> | null {
  // Methods for nodes and anonymous callers are always cluster-wide.
  if (identity.kind !== "user" || hasRole(identity.grants, "viewer", null)) return null;
  return new Set(listVdcsWithRole(identity.grants, "viewer"));
}

/**
 * The store as the caller sees it. `propose` throws `denied` for changes that they may not make.
 * @param what the name of the method
 */
export function scopeStore(given: Store, identity: Identity, what: string): Store {
  const store = unscopedStores.get(given) ?? given;
  if (identity.kind !== "user" || hasRole(identity.grants, "admin", null)) return store;
  const vdcs = visibleVdcs(identity);
  const usable = isForVmUsers(what) ? identity.grants : {};
  const seen = (view: View): View => (vdcs === null ? view : scopeView(view, { identity, vdcs, usable }));
  const scoped: Store = {
    view: () => seen(store.view()),
    read: async (limits) => seen(await store.read(limits)),
    async propose(command, options) {
      requireInVdcs(identity, store.view(), { command, what });
      return await store.propose(command, options);
    },
    subscribe: (listener) =>
      store.subscribe(({ view, ...change }) =>
        listener({
          ...change,
          // Computed lazily: every write produces a change, and most listeners only need the IDs.
          get view() {
            return seen(view);
          },
        }),
      ),
    eventsSince: (revision, limit) => store.eventsSince(revision, limit),
    leadership: () => store.leadership(),
  };
  unscopedStores.set(scoped, store);
  return scoped;
}

/** A call within another one gets a scope of its own. */
const unscopedStores = new WeakMap<Store, Store>();

/**
 * The parts of the state that a tenant's calls can read unfiltered. Everything that is not named here or filtered in `scopeView` is empty for them,
 * so a new table or index is hidden by default. Services use these to place and describe the tenant's own VMs; no method lists them for tenants.
 */
const SHARED = [
  "index",
  "term",
  "cluster",
  "nodes",
  "nodeIdByName",
  "poolIdByName",
  "policies",
  "policyIdByName",
  "zoneRoles",
  // The HA verdict depends on whether a node has a fence device. Its secrets are encrypted.
  "fencing",
  // Capacity, addresses and task slots are shared between tenants.
  "usage",
  "claimsByNode",
  "bookingsByNode",
  "leases",
  "vdcUsage",
  "slots",
  "tasksByObject",
  "tasksByUse",
  "tasksByNode",
  "tasksDue",
  // Ids of backups, and how the backups of each VM are doing. They are read only by the id of a visible VM or store.
  "vmBackupsByVm",
  "vmBackupsByStore",
  "vmBackupStatus",
  // When the trash expires. A timer is read only by the id of a visible item.
  "trashClock",
  "trashTimers",
  // Why a VM waits after a recovery. A difference is read only by the id of a visible VM or volume.
  "review",
  "differences",
  // Needed to authenticate the caller again and to manage a vdc's users, to answer repeated requests, and to read events by `isEventVisible`.
  "users",
  "userIdByName",
  "callers",
  "events",
] as const satisfies readonly (keyof State)[];

interface Reader {
  identity: Identity;
  /** Those in which they see everything. */
  vdcs: ReadonlySet<string>;
  /** Elsewhere, they see the VMs that these let them use, with their disks and tasks. */
  usable: Grants;
}

/**
 * Returns the state as a tenant sees it: their VMs, volumes and tasks, the public images, and the resources that each kind's scope allows.
 * A call takes several views and reads few tables, so each table is filtered when it is first read.
 */
function scopeView(view: View, reader: Reader): View {
  const { identity, vdcs, usable } = reader;
  const scoped = Object.assign(new State(), Object.fromEntries(SHARED.map((part) => [part, (view as State)[part]])) as Partial<View>);
  const isOwn = ({ vdc }: { vdc: string }): boolean => vdcs.has(vdc);
  const filterResources = (kind: ResourceKind) => {
    const rows = filterRows<ResourceRow>(view[apiNames(kind).table as ResourceTable], (row) => isVisible(identity, kind, row));
    return new Map([...rows].map(([key, row]) => [key, hideOtherVdcs(kind, row, vdcs)]));
  };
  const filters: { [Part in keyof State]?: () => ReadonlyMap<string, unknown> } = {
    ...Object.fromEntries(RESOURCE_KINDS.map((kind) => [apiNames(kind).table, () => filterResources(kind)])),
    clouds: () => new Map([...filterResources(findKind("cloud")!)].map(([id, cloud]) => [id, scopeCloud(cloud as Cloud, vdcs)])),
    networkIdByName: () => filterRows(view.networkIdByName, (id) => scoped.networks.has(id)),
    vms: () =>
      filterRows(view.vms, ({ id, definition }) => vdcs.has(getVdcName(definition)) || canUseVm(usable, id, getVdcName(definition))),
    vmIdByName: () => new Map([...scoped.vms.values()].map(({ id, definition }) => [definition.name, id])),
    trash: () => filterRows(view.trash, ({ vm }) => vdcs.has(getVdcName(vm.definition))),
    volumes: () => filterVolumes(view, reader),
    diskReplicas: () => filterRows(view.diskReplicas, ({ vmId }) => scoped.vms.has(vmId)),
    services: () => filterRows(view.services, isOwn),
    userData: () => filterRows(view.userData, isOwn),
    edges: () => filterRows(view.edges, isOwn),
    snapshots: () => filterRows(view.snapshots, isOwn),
    scheduleRuns: () => filterRows(view.scheduleRuns, ({ scheduleId }) => scoped.schedules.has(scheduleId)),
    tasks: () =>
      filterRows(
        view.tasks,
        (task) => isRecordVisible(view, vdcs, task) || (task.object.kind === "vm" && isAboutUsableVm(view, usable, task.object.id, task)),
      ),
    vmBackups: () => filterRows(view.vmBackups, (backup) => backup.foreign !== true && isOwn(backup)),
    backupTrash: () => filterRows(view.backupTrash, ({ backup }) => backup.foreign !== true && isOwn(backup)),
  };
  const disputed = listDisputedIds(view);
  for (const [part, filter] of Object.entries(filters)) {
    let rows: ReadonlyMap<string, unknown> | undefined;
    Object.defineProperty(scoped, part, { enumerable: true, get: () => (rows ??= omitDisputed(filter(), disputed)) });
  }
  scopes.set(scoped, { ...reader, whole: view });
  return scoped;
}

/** A recovered state may name an earlier owner. Until an admin has decided, neither tenant sees such an object, or anything that belongs to it. */
function omitDisputed(rows: ReadonlyMap<string, unknown>, disputed: ReadonlySet<string>): ReadonlyMap<string, unknown> {
  if (disputed.size === 0) return rows;
  type Owned = { id?: string; vmId?: string | null; vm?: Vm; backup?: VmBackup; source?: { id?: string }; object?: { id: string } };
  return filterRows(rows as ReadonlyMap<string, Owned>, ({ id, vmId, vm, backup, source, object }) =>
    [id, vmId, vm?.id, backup?.vmId, source?.id, object?.id].every((owner) => !disputed.has(owner ?? "")),
  );
}

/** They never change, so an index of them is built only once. */
class ShownRows<Row> extends Map<string, Row> implements WriteLog {
  get writeCount(): number {
    return 0;
  }

  listWrittenSince(): string[] {
    return [];
  }
}

function filterRows<Row>(rows: ReadonlyMap<string, Row>, isShown: (row: Row) => boolean): Map<string, Row> {
  const shown = new ShownRows<Row>();
  for (const [key, row] of rows) if (isShown(row)) shown.set(key, row);
  return shown;
}

/** What a VM has done in an earlier vdc stays there. */
function isAboutUsableVm(view: View, grants: Grants, vmId: string, record: Partial<VdcStamp>): boolean {
  return canUseVm(grants, vmId, record.vdc ?? "") && isOfPresentVdc(view, record);
}

function filterVolumes(view: View, { vdcs, usable }: Reader): Map<string, Volume> {
  const ownership = new Ownership(view);
  return filterRows(view.volumes, (volume) => {
    if (!isUnowned(volume)) return vdcs.has(volume.vdc) || (volume.vmId !== null && canUseVm(usable, volume.vmId, volume.vdc));
    if (volume.role.kind === "in-place") return [...vdcs].some((vdc) => ownership.isUsedIn(volume, vdc));
    const writers = ownership.listWriters(volume);
    return writers.length === 0 || writers.some((vdc) => vdcs.has(vdc));
  });
}

/** Only its owner learns who else a resource is shared with. */
function hideOtherVdcs(kind: ResourceKind, row: ResourceRow, vdcs: ReadonlySet<string>): ResourceRow {
  const { scope, fields } = kind;
  if (typeof scope === "string" || scope.sharedWith === undefined || vdcs.has(scope.vdc?.(row) ?? "")) return row;
  const lists = Object.entries(row).flatMap(([name, value]) => {
    const isVdcList = Array.isArray(value) && (fields as Record<string, { picks?: string } | undefined>)[name]?.picks === "vdcs";
    return isVdcList ? [[name, (value as string[]).filter((vdc) => vdc === ALL_VDCS || vdcs.has(vdc))] as const] : [];
  });
  return { ...row, ...Object.fromEntries(lists) };
}

/** Leaves out the other tenants' port groups, instances and addresses. */
function scopeCloud({ resources: _, strays: _strays, deviceProblem: _problem, ...cloud }: Cloud, vdcs: ReadonlySet<string>): Cloud {
  const networks = Object.entries(cloud.networks ?? {}).filter(([vdc]) => vdcs.has(vdc));
  return { ...cloud, networks: Object.fromEntries(networks) };
}

const scopes = new WeakMap<View, Reader & { whole: View }>();

/** Returns the whole state behind a tenant's view. Only for permission checks, positions in queues, and dry runs, which filter what they report. */
export function unfiltered(view: View): View {
  return scopes.get(view)?.whole ?? view;
}

/**
 * For a read that pauses: `read` gets what the caller sees, unaffected by later commands (state/freeze.ts). The copy is only made once the user's
 * earlier reads have ended, because a waiting call could otherwise keep one alive.
 */
export function withFrozenView<T>(context: Caller, view: View, read: (frozen: View) => Promise<T>): Promise<T> {
  return runOneAtATime(context, () => {
    const frozen = freezeState(asState(unfiltered(view)));
    const scope = scopes.get(view);
    return read(scope === undefined ? frozen : scopeView(frozen, scope));
  });
}

/** Whether the scope of a resource kind lets the caller see this row. */
export function isVisible(identity: Identity, { scope }: ResourceKind, row: ResourceSpec): boolean {
  if (scope === "owner") {
    // A token that is limited to some methods does not reach other users' resources.
    const isAdmin = identity.kind === "user" && identity.only === undefined && hasRole(identity.grants, "admin", null);
    return isAdmin || row.owner === resourceOwner(identity);
  }
  const vdcs = visibleVdcs(identity);
  if (vdcs === null || scope === "shared") return true;
  if (scope === "cluster") return false;
  return [scope.vdc?.(row) ?? "", ...(scope.sharedWith?.(row) ?? [])].some((vdc) => vdc === ALL_VDCS || vdcs.has(vdc));
}

/** Root is the same owner on every node, so that its scripts can continue on another. */
export function resourceOwner(identity: Identity): string {
  if (identity.kind !== "user") return "";
  return isRoot(identity.name) ? rootUserName("") : identity.name;
}

/** The vdc for a request that names none. Undefined if the caller is an operator of the whole cluster. @throws RoostError `invalid` */
export function inferVdc(identity: Identity): string | undefined {
  if (identity.kind !== "user" || hasRole(identity.grants, "operator", null)) return undefined;
  const vdcs = listVdcsWithRole(identity.grants, "operator");
  if (vdcs.includes(DEFAULT_VDC)) return DEFAULT_VDC;
  if (vdcs.length > 1) throw invalid("vdc", `required because you are an operator in ${formatList(vdcs)}`, `add \`--vdc ${vdcs[0]}\``);
  return vdcs[0];
}

/** Fills in the vdc of what a tenant creates. @throws RoostError `invalid` if they have several */
export function withCallerVdc<T extends { vdc: string }>(request: T, identity: Identity): T {
  return request.vdc === "" ? { ...request, vdc: inferVdc(identity) ?? "" } : request;
}

export function isEventVisible(identity: Identity, view: View, event: Event): boolean {
  const whole = unfiltered(view);
  if (isRecordVisible(whole, visibleVdcs(identity), event)) return true;
  const { kind, subjectId, objectId = "" } = event;
  const isOfVmTask = kind.startsWith("task.") && whole.vms.has(objectId);
  if (identity.kind !== "user" || !(isOfVmTask || kind.startsWith("vm."))) return false;
  return isAboutUsableVm(whole, identity.grants, isOfVmTask ? objectId : subjectId, event);
}

/** Throws `denied` unless the caller may make this change. `what` is the name of the method, or the type of the command. */
export function requireInVdcs(identity: Identity, callerView: View, { command, what }: { command: Command; what: string }): void {
  if (identity.kind !== "user") return;
  // Other tenants' volumes are hidden from the caller, but they decide what the caller may use.
  const view = unfiltered(callerView);
  if (command.type === "volume.import") requireSanAccess(identity, view, parseCaptureSource(command.volume.source)?.reference ?? "");
  if (!hasRole(identity.grants, "operator", null) && !isPowerOfUsableVm(identity, view, command)) {
    for (const vdc of new Set(listAffectedVdcs(view, command)))
      requireRole(identity, view, { right: "operator", scope: vdc, what: describeAction(what) });
    if (command.type === "vm.set") requireFirewallsKept(identity, view, view.vms.get(command.vmId), command.definition.name);
    if (command.type === "vm.undelete") requireFirewallsKept(identity, view, view.trash.get(command.vmId)?.vm, command.name);
  }
  requireDefinitionReferences(identity, view, listRequestedDefinitions(view, command));
}

const USER_ACTIONS: readonly VmAction[] = ["start", "deploy", "shutdown", "force-shutdown", "restart", "force-restart", "pause", "unpause"];

/** All that the `user` role can change. Choosing a node is not part of it. */
function isPowerOfUsableVm({ grants }: UserIdentity, view: View, command: Command): boolean {
  if (command.type !== "vm.desire" || command.nodeId !== null || !USER_ACTIONS.includes(command.action)) return false;
  const vm = view.vms.get(command.vmId);
  return vm !== undefined && canUseVm(grants, vm.id, getVdcName(vm.definition));
}

/** A rename also updates the firewalls that name the VM, and drops the old name, which may have been meant for another VM. */
function requireFirewallsKept(identity: UserIdentity, view: View, vm: Vm | undefined, name: string | null): void {
  if (vm === undefined || name === null || name === vm.definition.name) return;
  if ([...view.firewalls.values()].some(({ vdc, vms }) => vdc === undefined && (vms.includes(vm.definition.name) || vms.includes(name))))
    requireRole(identity, view, { right: "operator", scope: null, what: "renaming a VM to or from a name that a firewall refers to" });
}
