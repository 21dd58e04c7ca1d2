/**
 * Tenant isolation for callers who have roles only in some vdcs. Services are unaware of it: they get a filtered store, and each change is
 * checked against the vdcs that it affects.
 */
import { invalid } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import type { Store } from "../../cluster/store.ts";
import { hasRole, listVdcsWithRole } from "../../model/access/rbac.ts";
import type { Cloud } from "../../model/cloud/cloud.ts";
import { findNetworkByName, hasExternalDhcp } from "../../model/network/network.ts";
import { VRRP_MAC_PREFIX } from "../../model/network/mac.ts";
import { ALL_VDCS, getNetworkVdc } from "../../model/network/tenancy.ts";
import { isRoot, rootUserName } from "../../model/access/user.ts";
import { apiNames, type ResourceKind, type ResourceRow, type ResourceSpec } from "../../model/resource.ts";
import { findKind, RESOURCE_KINDS, type ResourceTable } from "../../model/resources.ts";
import { isInternalVolume, parseCaptureSource, volumeReference, type Volume } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC, type VmDefinition } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import type { Event } from "../../state/outcome.ts";
import { State } from "../../state/state.ts";
import { requireRole } from "./authorize.ts";
import { listAffectedVdcs, listRequestedDefinitions } from "./command-scopes.ts";
import { findVolumes, indexWriters, isPublicImage, isUsedInVdc, type Writers } from "./file-owners.ts";
import type { Identity, UserIdentity } from "./authenticate.ts";
import { isHostDisk } from "../../model/volume/host-disk.ts";
import { isForeignSource } from "../../model/pool/pool.ts";

/** Null: the caller sees all vdcs. */
export function visibleVdcs(identity: Identity): ReadonlySet<string> | null {
  // Methods for nodes and anonymous callers are always cluster-wide.
  if (identity.kind !== "user" || hasRole(identity.grants, "viewer", null)) return null;
  return new Set(listVdcsWithRole(identity.grants, "viewer"));
}

/**
 * The store as the caller sees it. `propose` throws `denied` for changes that they may not make.
 * @param what describes the action in error messages
 */
export function scopeStore(store: Store, identity: Identity, what: string): Store {
  if (identity.kind !== "user" || hasRole(identity.grants, "admin", null)) return store;
  const vdcs = visibleVdcs(identity);
  const seen = (view: View): View => (vdcs === null ? view : scopeView(view, identity, vdcs));
  return {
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
}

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
  // Needed to authenticate the caller again and to manage a vdc's users, to answer repeated requests, and to read events by `isEventVisible`.
  "users",
  "userIdByName",
  "callers",
  "events",
] as const satisfies readonly (keyof State)[];

/**
 * Returns the state as a tenant sees it: their VMs, volumes and tasks, the public images, and the resources that each kind's scope allows.
 * A call takes several views and reads few tables, so each table is filtered when it is first read.
 */
function scopeView(view: View, identity: Identity, vdcs: ReadonlySet<string>): View {
  const scoped = Object.assign(new State(), Object.fromEntries(SHARED.map((part) => [part, (view as State)[part]])) as Partial<View>);
  const isOwn = ({ vdc }: { vdc: string }): boolean => vdcs.has(vdc);
  const filterResources = (kind: ResourceKind) =>
    filterRows<ResourceRow>(view[apiNames(kind).table as ResourceTable], (row) => isVisible(identity, kind, row));
  const filters: { [Part in keyof State]?: () => ReadonlyMap<string, unknown> } = {
    ...Object.fromEntries(RESOURCE_KINDS.map((kind) => [apiNames(kind).table, () => filterResources(kind)])),
    clouds: () => new Map([...filterResources(findKind("cloud")!)].map(([id, cloud]) => [id, withoutInstances(cloud as Cloud)])),
    networkIdByName: () => filterRows(view.networkIdByName, (id) => scoped.networks.has(id)),
    vms: () => filterRows(view.vms, ({ definition }) => vdcs.has(getVdcName(definition))),
    vmIdByName: () => new Map([...scoped.vms.values()].map(({ id, definition }) => [definition.name, id])),
    trash: () => filterRows(view.trash, ({ vm }) => vdcs.has(getVdcName(vm.definition))),
    volumes: () => filterVolumes(view, vdcs),
    diskReplicas: () => filterRows(view.diskReplicas, ({ vmId }) => scoped.vms.has(vmId)),
    services: () => filterRows(view.services, isOwn),
    userData: () => filterRows(view.userData, isOwn),
    edges: () => filterRows(view.edges, isOwn),
    snapshots: () => filterRows(view.snapshots, isOwn),
    scheduleRuns: () => filterRows(view.scheduleRuns, ({ scheduleId }) => scoped.schedules.has(scheduleId)),
    tasks: () => filterRows(view.tasks, isOwn),
    vmBackups: () => filterRows(view.vmBackups, (backup) => backup.foreign !== true && isOwn(backup)),
    backupTrash: () => filterRows(view.backupTrash, ({ backup }) => backup.foreign !== true && isOwn(backup)),
  };
  for (const [part, filter] of Object.entries(filters)) {
    let rows: ReadonlyMap<string, unknown> | undefined;
    Object.defineProperty(scoped, part, { enumerable: true, get: () => (rows ??= filter()) });
  }
  sources.set(scoped, view);
  return scoped;
}

function filterRows<Row>(rows: ReadonlyMap<string, Row>, isShown: (row: Row) => boolean): Map<string, Row> {
  return new Map([...rows].filter(([, row]) => isShown(row)));
}

function filterVolumes(view: View, vdcs: ReadonlySet<string>): Map<string, Volume> {
  const writers = indexWriters(view);
  return filterRows(view.volumes, (volume) =>
    isPublicImage(volume) ? (writers.get(volumeReference(volume))?.some((vdc) => vdcs.has(vdc)) ?? true) : vdcs.has(volume.vdc),
  );
}

/** These fields describe the instances and addresses of all tenants. */
function withoutInstances({ resources: _, strays: _strays, deviceProblem: _problem, ...cloud }: Cloud): Cloud {
  return cloud;
}

const sources = new WeakMap<View, View>();

/** Returns the whole state behind a tenant's view. Only for permission checks, and for dry runs, which filter what they report. */
export function unfiltered(view: View): View {
  return sources.get(view) ?? view;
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

export function isEventVisible(identity: Identity, event: Event): boolean {
  const vdcs = visibleVdcs(identity);
  return vdcs === null || (event.vdc !== undefined && vdcs.has(event.vdc));
}

/** Throws `denied` unless the caller may make this change. */
export function requireInVdcs(identity: Identity, callerView: View, { command, what }: { command: Command; what: string }): void {
  if (identity.kind === "user") requireSanAccess(identity, unfiltered(callerView), command);
  if (identity.kind !== "user" || hasRole(identity.grants, "operator", null)) return;
  // Other tenants' volumes are hidden from the caller, but they decide what the caller may use.
  const view = unfiltered(callerView);
  for (const vdc of new Set(listAffectedVdcs(view, command))) requireRole(identity, view, { right: "operator", scope: vdc, what });
  if (command.type === "vm.change") requireFirewallsKept(identity, view, command);
  let writers: Writers | undefined;
  for (const definition of listRequestedDefinitions(view, command)) {
    requirePriority(identity, view, definition);
    requireNetworks(identity, view, definition);
    requireSources(identity, view, definition, (writers ??= indexWriters(view)));
  }
}

/** The cluster does not know whose data is on a SAN's LUN or a host's block device. */
function requireSanAccess(identity: UserIdentity, view: View, command: Command): void {
  const sources =
    command.type === "volume.import"
      ? [parseCaptureSource(command.volume.source)?.reference]
      : listRequestedDefinitions(view, command).flatMap(({ boot, disks }) => [
          boot?.kernel,
          boot?.initrd,
          ...disks.map((disk) => disk.source),
        ]);
  for (const source of sources)
    if (isForeignSource(view, source)) requireRole(identity, view, { right: "admin", scope: null, what: `using the SAN LUN ${source}` });
    else if (isHostDisk({ source: source ?? null }))
      requireRole(identity, view, { right: "admin", scope: null, what: `using the host block device ${source}` });
}

/** A rename also updates the firewalls that name the VM, and drops the old name, which may have been meant for another VM. */
function requireFirewallsKept(identity: UserIdentity, view: View, { vmId, definition }: Command<"vm.change">): void {
  const before = view.vms.get(vmId)?.definition.name ?? definition.name;
  if (before === definition.name) return;
  if ([...view.firewalls.values()].some(({ vdc, vms }) => vdc === undefined && (vms.includes(before) || vms.includes(definition.name))))
    requireRole(identity, view, { right: "operator", scope: null, what: "renaming a VM to or from a name that a firewall refers to" });
}

/** When a failover cannot restart every VM, the priority decides between the VMs of all tenants. */
function requirePriority(identity: UserIdentity, view: View, { ha }: VmDefinition): void {
  if (ha.priority > 0) requireRole(identity, view, { right: "operator", scope: null, what: "raising ha.priority" });
}

/**
 * roost does not filter host bridges, so a VM there can spoof any address, including another tenant's. Virtual networks have anti-spoofing
 * rules. So do LAN networks, but there a VM could request the MAC address of any machine on the LAN, so a tenant needs an explicit grant and
 * cannot choose one. On a LAN with its own DHCP server, a VM could take any IP address.
 */
function requireNetworks(identity: UserIdentity, view: View, definition: VmDefinition): void {
  for (const { network, bridge, script, mac } of definition.nics) {
    if (script !== undefined)
      requireRole(identity, view, { right: "operator", scope: null, what: "setting a NIC script (which runs on the hosts)" });
    const row = findNetworkByName(view, network ?? "");
    // The VM would get the traffic of the owner's VRRP group.
    if (row !== null && mac.startsWith(VRRP_MAC_PREFIX) && getNetworkVdc(row) !== getVdcName(definition))
      requireRole(identity, view, { right: "operator", scope: null, what: `using a VRRP MAC address in network ${row.name}` });
    if (network !== undefined && (row?.lan === undefined || (mac === "" && !hasExternalDhcp(row)))) continue;
    const what = network === undefined ? `attaching a NIC to host bridge ${bridge}` : `attaching a NIC to LAN network ${network}`;
    requireRole(identity, view, { right: "operator", scope: null, what });
  }
}

/**
 * Copying or attaching another vdc's volume would expose its data. Writing to an image in place would affect the VMs that others create
 * from it.
 */
function requireSources(identity: UserIdentity, view: View, definition: VmDefinition, writers: Writers): void {
  const { boot, disks } = definition;
  // The error must not say whose file it is.
  const requireOwner = (vdc: string | null, what: string): void =>
    requireRole(identity, view, { right: "operator", scope: hasRole(identity.grants, "viewer", vdc) ? vdc : null, what });
  const named = [boot?.kernel, boot?.initrd, ...disks.map(({ source }) => source)];
  for (const reference of named) {
    if (reference === null || reference === undefined) continue;
    const volumes = findVolumes(view, reference);
    const owners = [...volumes.filter((volume) => !isPublicImage(volume)).map(({ vdc }) => vdc), ...(writers.get(reference) ?? [])];
    for (const scope of owners) requireOwner(scope, `creating a disk from ${reference}`);
    // Nobody knows whose data a file holds that roost does not manage. A deleted VM may have written to it.
    const isUnknown = owners.length === 0 && volumes.every(({ role }) => role.kind === "in-place");
    if (isUnknown && !isUsedInVdc(view, reference, getVdcName(definition))) requireOwner(null, `creating a disk from ${reference}`);
  }
  for (const disk of disks) {
    // The applier checks that the volume is in the VM's vdc. Attaching a shared one would take it away from all other tenants.
    const attached = view.volumes.get(disk.volumeId ?? "");
    if (attached !== undefined && isPublicImage(attached))
      requireRole(identity, view, { right: "operator", scope: null, what: `attaching ${volumeReference(attached)}` });
    if (disk.save !== undefined) {
      // A tenant could otherwise claim a file name that others are about to use.
      const owners = findVolumes(view, disk.save).map((volume) => (isPublicImage(volume) ? null : volume.vdc));
      for (const scope of owners.length === 0 ? [null] : owners) requireOwner(scope, `saving a disk to ${disk.save}`);
    }
    if (disk.source === null || isOwnDisk(disk) || disk.readonly) continue;
    const volumes = findVolumes(view, disk.source);
    // An image's format is detected from its first bytes. A guest could write a qcow2 header there that references any file on the host.
    const scopes =
      volumes.length === 0 ? [null] : volumes.map((volume) => (isPublicImage(volume) || volume.image !== undefined ? null : volume.vdc));
    const what = `writing directly to ${disk.source} (clone: false without readonly: true)`;
    for (const scope of scopes) requireOwner(scope, what);
  }
}

/** True if `POOL/FILE` holds the data of another vdc, a snapshot or a suspended VM. */
export function isPrivateFile(callerView: View, reference: string, vdc: string): boolean {
  const view = unfiltered(callerView);
  return (
    findVolumes(view, reference).some((volume) => isInternalVolume(volume) || (volume.vdc !== vdc && !isPublicImage(volume))) ||
    (indexWriters(view).get(reference) ?? []).some((writer) => writer !== vdc)
  );
}
