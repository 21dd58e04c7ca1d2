/** Promises that hold after every command. The data itself is judged by data-model.ts. */
import { validateStoredDefinition } from "../../src/controllers/backup/restore-config.ts";
import { isSubmitting } from "../../src/model/task/bulk.ts";
import { getVdcName } from "../../src/model/access/vdc.ts";
import { isDeepStrictEqual } from "node:util";
import type { Node } from "../../src/model/node/node.ts";
import type { Policy } from "../../src/model/placement/policy.ts";
import { isStaying, listMembers } from "../../src/model/service/service.ts";
import { findOwnerId, isInternalVolume, parseCaptureSource, type Volume, diskVolumeId } from "../../src/model/volume/volume.ts";
import { isOwnDisk } from "../../src/model/volume/own-disk.ts";
import type { View } from "../../src/model/view.ts";
import { shouldStayPaused } from "../../src/model/vm/lifecycle.ts";
import { listDefinitions, type Vm, type VmDefinition } from "../../src/model/vm/vm.ts";
import type { State } from "../../src/state/state.ts";
import { TABLE_NAMES, TABLES } from "../../src/state/tables.ts";
import { withDisks } from "../../src/state/volume/copy-into-vm.ts";
import { watchEvictions, watchGroups, watchReplicas, watchRestarts } from "./disruptions.ts";
import { watchDiskRows } from "./disk-rows.ts";
import { type Excuse, isExcused } from "./excuses.ts";
import { watchSlots, watchWaitingSlots, watchWorkers } from "./slots.ts";
import type { Accepted, Watcher } from "./state.ts";
import { matchesSelector } from "../../src/model/vm/selector.ts";
import type { Task } from "../../src/model/task/task.ts";
import type { TableRows } from "../../src/state/table.ts";
import { IDENTITY_INVARIANTS } from "./identity.ts";
import { hasOnlyFollowed, watchNameLists } from "./name-lists.ts";
import type { Firewall } from "../../src/model/network/firewall.ts";
import { RESTART_INVARIANTS } from "./restarts.ts";
import { WAIT_INVARIANTS } from "./waits.ts";
import { watchAlerts } from "./health.ts";
import type { User } from "../../src/model/access/user.ts";

type Fail = (violation: string) => void;

const MAX_NVRAM_BYTES = 1.5 * 2 ** 20;

/** Each is an operator in the vdc of the same name. */
export const TENANTS = ["alice", "bob"] as const;

export function isTenant(user: string): boolean {
  return (TENANTS as readonly string[]).includes(user);
}

/** The vdc of any row; undefined if it belongs to the whole cluster. */
export function findVdc(row: object): string | undefined {
  if ("vm" in row && typeof row.vm === "object") return findVdc(row.vm!);
  if ("backup" in row && typeof row.backup === "object") return findVdc(row.backup!);
  if ("definition" in row) return (row.definition as { vdc?: string }).vdc ?? "default";
  return "vdc" in row && typeof row.vdc === "string" ? row.vdc : undefined;
}

/** Every command may write to the others. */
const OWNED_TABLES = TABLE_NAMES.filter((name) => TABLES[name].bookkeeping !== true && name !== "history");
/** The fields of the cluster's row and of the nodes' rows that count everybody's VMs, tasks and claims. */
const COUNTERS = { revision: 0, nextVmNumber: 0, nextTaskNumber: 0, claimRevision: 0, namesChangedRevision: 0 };

/** A tenant's command changes only the tenant's rows, and never takes their vdc further over a quota. */
function watchTenants(view: State, fail: Fail): Watcher {
  const measure = (vdc: string): Record<string, number> => {
    const vms = [...view.vms.values()].filter((vm) => findVdc(vm) === vdc && !vm.desired.deleted && vm.restoreTest === undefined);
    const networks = [...view.networks.values()].filter((network) => findVdc(network) === vdc);
    // The cluster, and not the tenant, decides how many copies of an image there are.
    const volumes = [...view.volumes.values()].filter(
      (volume) => volume.vdc === vdc && volume.state !== "deleting" && !isInternalVolume(volume) && volume.copy !== true,
    );
    return {
      vms: vms.length,
      cpus: vms.reduce((sum, { definition }) => sum + definition.cpus, 0),
      diskBytes: volumes.reduce((sum, { sizeBytes }) => sum + (sizeBytes ?? 0), 0),
      networks: networks.length,
    };
  };
  const listVmNames = (vdc: string): string[] => [...view.vms.values()].flatMap((vm) => (findVdc(vm) === vdc ? vm.definition.name : []));
  const isMembershipChange = (before: Policy | undefined, after: Policy | null, vdc: string): boolean => {
    if (before === undefined || after === null) return false;
    const moved = [...before.members, ...after.members].filter((id) => before.members.includes(id) !== after.members.includes(id));
    const isDeletedOrBack = (id: string): boolean => {
      const vm = view.vms.get(id) ?? view.trash.get(id)?.vm;
      const isLive = view.vms.get(id)?.desired.deleted === false;
      return (vm === undefined || findVdc(vm) === vdc) && isLive === after.members.includes(id);
    };
    const isRestSame = isDeepStrictEqual({ ...before, members: [], revision: 0 }, { ...after, members: [], revision: 0 });
    return isExcused("policy that names a tenant's VM", moved.length > 0 && moved.every(isDeletedOrBack) && isRestSame);
  };
  /** A node's row also has the holds of its VMs, which their tenant may end. */
  const omitHolds = (row: object | null | undefined, vdc: string): object => {
    const { holds } = (row ?? {}) as Partial<Node>;
    const others = Object.entries(holds?.vms ?? {}).filter(([vmId]) => findVdc(view.vms.get(vmId) ?? {}) !== vdc);
    return { ...row, ...COUNTERS, holds: { ...holds, vms: others } };
  };
  return ({ actor, command }) => {
    const user = /^user:(\w+)/.exec(actor)?.[1] ?? "";
    if (!isTenant(user)) return;
    const before = measure(user);
    const ownNames = listVmNames(user);
    const tables = new Map(OWNED_TABLES.map((table) => [table, copyRows(view.table(table))]));
    const findOwner = (key: string, row: object): string | undefined => {
      const { vmId = key, holder, owner } = row as { vmId?: string; holder?: { vdc: string }; owner?: string };
      const vm = view.vms.get(vmId) ?? tables.get("vms")!.get(vmId) ?? tables.get("trash")!.get(vmId);
      return findVdc(row) ?? holder?.vdc ?? (vm ? findVdc(vm) : owner?.replace("user:", ""));
    };
    return ({ changes }) => {
      for (const { table, key, row } of changes.filter((change) => tables.has(change.table))) {
        const old = tables.get(table)!.get(key) as object | undefined;
        if (
          (table === "cluster" || table === "nodes" || table === "backupStores") &&
          isDeepStrictEqual(omitHolds(old, user), omitHolds(row, user))
        )
          continue;
        // The roles for a VM end with it.
        if (table === "users" && Object.entries((old as User).grants.vms ?? {}).some(([id, { vdc }]) => vdc === user && !view.vms.has(id)))
          continue;
        if (table === "policies" && isMembershipChange(old as Policy | undefined, row, user)) continue;
        if (table === "firewalls" && hasOnlyFollowed(old as Firewall | undefined, row, [...ownNames, ...listVmNames(user)])) continue;
        for (const version of [old, row]) {
          const owner = version ? (findOwner(key, version as object) ?? "the cluster") : user;
          if (owner === user || (table === "tasks" && isExcused("upkeep of the task queue", isUpkeep(old as Task | undefined, row))))
            continue;
          fail(`tenants: ${command.type} by ${user} changed ${table} ${key}, which belongs to ${owner}`);
        }
      }
      const quota: Record<string, number | undefined> = { ...view.vdcs.get(user)?.quota };
      for (const [what, used] of Object.entries(measure(user))) {
        const limit = Math.max(quota[what] ?? Infinity, before[what]!);
        if (used <= limit) continue;
        if (!isExcused("replacement over the quota", what === "diskBytes" && used <= limit + sumReplacedBytes(view, user, changes)))
          fail(`quota: ${command.type} gave ${user} ${used} ${what}`);
      }
    };
  };
}

function copyRows(rows: TableRows<unknown>): Map<string, unknown> {
  return new Map(Array.from(rows.keys(), (key) => [key, rows.get(key)]));
}

function isUpkeep(before: Task | undefined, after: Task | null): boolean {
  // A bulk action counts the tasks of its VMs, whoever ends them.
  if (before?.bulk !== undefined && after !== null) return before.bulk.cancelledBy === after.bulk?.cancelledBy;
  if (before === undefined) return ["collect-garbage", "record-names", "scrub-backups"].includes(after?.action ?? "");
  return after === null ? before.endedAtMs !== null : before.state === "waiting" && after.endedAtMs === null;
}

/** The size of what a rollback or restore replaces, and of the files that a move back leaves in the trash. Zero for other commands. */
function sumReplacedBytes(view: View, vdc: string, changes: Accepted["changes"]): number {
  const tasks = changes.flatMap(({ table, row }) => (table === "tasks" ? (row ?? []) : []));
  const replacedIds = tasks.flatMap(({ copy }) => copy?.disks.flatMap(({ replaces }) => replaces ?? []) ?? []);
  const isMove = tasks.some(({ action }) => action === "move-disks" || action === "live-move-disks");
  const isReplaced = ({ id, removed, role }: Volume): boolean =>
    replacedIds.includes(id) || (isMove && removed !== undefined && role.kind === "copy");
  const replaced = [...view.volumes.values()].filter((volume) => volume.vdc === vdc && isReplaced(volume));
  // UEFI and TPM state has a size only once it has been copied.
  const nvramBytes = replacedIds.length > 0 ? MAX_NVRAM_BYTES : 0;
  return replaced.reduce((sum, { sizeBytes }) => sum + (sizeBytes ?? 0), nvramBytes);
}

/** The most versions that the trash has of one of the VM's disks: from rollbacks and restores, or from moves. */
export function countTrashedVersions({ snapshots, volumes }: View, vmId: string): number {
  const replaced = [...snapshots.values()].filter(({ inTrash, source }) => inTrash === true && source.id === vmId);
  const moved = [...volumes.values()].filter(({ removed, lastVmId }) => removed !== undefined && lastVmId === vmId);
  const byDisk = Map.groupBy(moved, (volume) => findOwnerId(volume, "copy") ?? volume.id);
  return Math.max(replaced.length, ...[...byDisk.values()].map(({ length }) => length));
}

/** Returns a name that the tenant was shown although it belongs to somebody else. */
export function findLeak(view: View, user: string, command: string, output: string): string | undefined {
  const rows = [
    ...view.vms.values(),
    ...view.volumes.values(),
    ...view.snapshots.values(),
    ...view.services.values(),
    ...view.firewalls.values(),
  ];
  // Each vdc has its own names for volumes, and each source for snapshots.
  const ownSnapshots = new Set([...view.snapshots.values()].filter(({ vdc }) => vdc === user).map(({ name }) => name));
  const ownVolumes = new Set([...view.volumes.values()].filter(({ vdc }) => vdc === user).map(({ name }) => name));
  const names = rows.flatMap((row) => {
    // Every vdc can copy an imported file until a VM writes to it (docs/how-to/volumes.md).
    const isUnusedImport = "file" in row && /^(file\d+|named-\w)\.raw$/.test(row.file) && row.vmId === null && row.writerVdc === undefined;
    const isForAll = ("image" in row || isUnusedImport || ("kind" in row && row.kind === "template")) && findVdc(row) === "default";
    const isAlsoOwn = "file" in row ? ownVolumes.has(row.name) : "source" in row && ownSnapshots.has(row.name);
    return findVdc(row) === user || isForAll || isAlsoOwn ? [] : (("definition" in row ? row.definition.name : row.name) ?? []);
  });
  // A selector may have any name that its owner has typed. It matches only in their own vdc.
  const selectors = [...view.firewalls.values(), ...view.loadBalancers.values()].filter((row) => findVdc(row) === user);
  const typed = new Set([...command.split(/[^\w-]+/), ...selectors.flatMap(({ vms }) => vms)]);
  const toWords = (text: string): Set<string> => new Set(text.split(/[^\w-]+/));
  const shown = toWords(output);
  const moves = [...output.matchAll(new RegExp(`VM (\\S+) was updated: moved out of vdc ${user}\\b`, "g"))];
  const isPast = (name: string): boolean =>
    moves.some(({ 0: line, 1: vm = "", index }) => {
      const snapshots = [...view.snapshots.values()].filter(({ source }) => source.id === view.vmIdByName.get(vm));
      return [vm, ...snapshots.map((one) => one.name)].includes(name) && !toWords(output.slice(index + line.length)).has(name);
    });
  return names.find((name) => shown.has(name) && !typed.has(name) && !isExcused("past of a VM that has left", isPast(name)));
}

/** A new instance has an image that an admin has mapped, and in vSphere its vdc has a port group. */
function watchInstances(view: View, fail: Fail): Watcher {
  return () => {
    const known = new Set([...view.vms.values()].flatMap(({ id, instance }) => (instance === undefined ? [] : id)));
    return () => {
      for (const { id, instance, definition } of view.vms.values()) {
        if (instance === undefined || instance.isAdopted === true || known.has(id)) continue;
        const { name, driver, images, networks = {} } = view.clouds.get(instance.cloudId)!;
        if (!Object.values(images).includes(instance.image)) fail(`clouds: ${definition.name} got an image that ${name} does not offer`);
        if (driver === "vsphere" && networks[definition.vdc ?? "default"] === undefined)
          fail(`clouds: ${definition.name} is in ${name}, where its vdc has no port group`);
      }
    };
  };
}

/** A VM with deletion protection stays, and so do its disks. */
function watchProtection(view: View, fail: Fail): Watcher {
  const isProtected = (vmId: string | null): boolean => view.vms.get(vmId ?? "")?.definition.protected === true;
  /** By VM, the volumes that were on their way out when it was last protected. */
  const leaving = new Map<string, string[]>();
  return ({ command }) => {
    const unprotected = [...view.vms.keys()].filter((id) => !isProtected(id));
    const guarded = [...view.volumes.values()].filter(
      ({ vmId, state, role }) => isProtected(vmId) && state === "ready" && role.kind === "disk",
    );
    const refused = command.type === "task.answer" ? (command.refusedDisks ?? []).map(({ target }) => target) : [];
    const neverAdded = guarded.filter((volume) => refused.some((target) => isPendingDisk(view.vms.get(volume.vmId!)!, target, volume.id)));
    return () => {
      for (const volume of guarded) {
        const { id, vmId, file } = volume;
        const now = view.volumes.get(id);
        const isGone =
          now === undefined || now.removed !== undefined || now.state === "deleting" || view.vms.get(vmId!)?.desired.deleted !== false;
        if (!isGone || isExcused("disk that was never added", neverAdded.includes(volume))) continue;
        if (!isExcused("removal from before the protection", leaving.get(vmId!)?.includes(id) === true))
          fail(`protection: ${command.type} removed ${file} from a protected VM`);
      }
      for (const id of unprotected) if (isProtected(id)) leaving.set(id, listLeavingVolumes(view, view.vms.get(id)!));
    };
  };
}

function isPendingDisk({ id, definition, nextDefinition }: Vm, target: string, volumeId: string): boolean {
  const pending = nextDefinition?.disks.find((disk) => diskVolumeId(id, disk) === volumeId);
  return pending?.target === target && definition.disks.every((disk) => diskVolumeId(id, disk) !== volumeId);
}

/** Those that a pending change, or an unfinished rollback or restore, will remove. */
function listLeavingVolumes({ tasks, volumes }: View, { id, definition, nextDefinition }: Vm): string[] {
  const copies = [...tasks.values()].flatMap(({ copy, endedAtMs }) =>
    endedAtMs === null && copy?.destination.kind === "vm" && copy.destination.vmId === id ? copy.destination : [],
  );
  const futures = [nextDefinition ?? definition, ...copies];
  const isKept = (volumeId: string): boolean => futures.every(({ disks }) => disks.some((disk) => disk.volumeId === volumeId));
  return [...volumes.values()].flatMap((volume) =>
    volume.vmId === id && !isInternalVolume(volume) && !isKept(volume.id) ? volume.id : [],
  );
}

/** The service controller never removes the last running member of a role that should have one, unless a user has accepted that. */
function watchServices(view: View, fail: Fail): Watcher {
  /** The digests of the running members, by `SERVICE/ROLE`. */
  const listServed = (): Map<string, string[]> => {
    const served = new Map<string, string[]>();
    for (const service of view.services.values())
      for (const vm of listMembers(view, service)) {
        const role = `${service.name}/${vm.member.role}`;
        const isWanted = service.power === "on" && (service.counts[vm.member.role] ?? 0) > 0;
        const isRunning = vm.state === "running" || (vm.state === "migrating" && !shouldStayPaused(vm));
        if (isWanted && isStaying(vm) && isRunning && vm.desired.power === "on")
          served.set(role, [...(served.get(role) ?? []), vm.member.digest]);
      }
    return served;
  };
  /** By `SERVICE/ROLE`, the update that may cause downtime. It ends with the next one. */
  const updates = new Map<string, { digest: string; excuse: Excuse }>();
  return ({ command, acceptedLosses = [] }) => {
    if (command.type !== "service.apply" && command.type !== "service.step") return;
    const before = listServed();
    if (command.type === "service.apply")
      return () => {
        for (const { name, digest } of command.spec.roles) {
          const role = `${command.spec.name}/${name}`;
          if (acceptedLosses.length > 0) updates.set(role, { digest, excuse: "update with consent" });
          else if (!before.has(role)) updates.set(role, { digest, excuse: "update of a role that was down" });
          else if (updates.get(role)?.digest !== digest) updates.delete(role);
        }
      };
    return () => {
      const after = listServed();
      for (const [role, digests] of before) {
        if (after.has(role)) continue;
        const update = updates.get(role);
        if (update === undefined || !isExcused(update.excuse, !digests.includes(update.digest)))
          fail(`service: the controller removed the last running member of ${role}`);
      }
    };
  };
}

/** Once a failover to a replica has been accepted, the VM does not start from its old disks instead. */
function watchFailovers(view: View, fail: Fail): Watcher {
  return () => {
    const requested = [...view.diskReplicas.values()].flatMap(({ vmId, failover }) => (failover ? view.vms.get(vmId)! : []));
    return () => {
      for (const { id, homeNodeId, definition } of requested)
        if (view.vms.get(id)?.claim?.nodeId === homeNodeId) fail(`failover: VM ${definition.name} was placed on its old node`);
    };
  };
}

/** No two VMs with claims have the same MAC address in one network. Their IP addresses follow from that. */
function watchAddresses(view: View, fail: Fail): Watcher {
  return () => () => {
    const nics = [...view.vms.values()].flatMap(({ claim, definition }) => (claim === null ? [] : definition.nics));
    const addresses = nics.map(({ bridge, mac }) => `${mac} on ${bridge}`);
    const duplicate = addresses.find((address, i) => addresses.indexOf(address) !== i);
    if (duplicate !== undefined) fail(`twice: two VMs have the address ${duplicate}`);
  };
}

/** No VM reads, or has yet to copy, a file that another vdc's VM writes to in place. Only an admin can give it to a VM, on purpose. */
function watchPrivateFiles(view: View, fail: Fail): Watcher {
  const shared = new Set<string>();
  return ({ actor, command }) =>
    ({ changes }) => {
      const isByAdmin = actor.startsWith("user:root") && (command.type === "vm.create" || command.type === "vm.set");
      for (const { table, row: vm } of isByAdmin ? changes : [])
        for (const { disks } of table === "vms" && vm !== null ? listDefinitions(vm) : [])
          for (const { source } of disks) shared.add(`${getVdcName((vm as Vm).definition)} ${source}`);
      const disks = [...view.vms.values()].flatMap((vm) =>
        vm.definition.disks.map((disk) => ({ ...disk, vm, vdc: getVdcName(vm.definition) })),
      );
      for (const written of disks.filter(({ clone, readonly, source }) => source !== null && !clone && !readonly))
        for (const { source, vdc, clone, readonly, volumeId = "", vm } of disks)
          if (
            source === written.source &&
            vdc !== written.vdc &&
            (!clone || view.volumes.get(volumeId)?.state === "planned") &&
            !shared.has(`${vdc} ${source}`) &&
            (clone || readonly || !shared.has(`${written.vdc} ${source}`))
          )
            fail(`tenants: ${vm.definition.name} can read ${source}, which belongs to ${written.vdc}`);
    };
}

/** A file that a guest has written to in place stays closed to other tenants for as long as it exists. */
function watchWrittenFiles(view: State, fail: Fail): Watcher {
  const vdcByVolumeId = new Map<string, string>();
  return ({ actor, command }) =>
    ({ changes }) => {
      for (const { table, row: vm } of changes) {
        if (table !== "vms" || vm === null) continue;
        const vdc = getVdcName(vm.definition);
        if (command.type === "vm.set" && command.move !== undefined)
          for (const { table: other, key, row } of changes)
            if (other === "volumes" && row !== null && vdcByVolumeId.has(key)) vdcByVolumeId.set(key, row.vdc);
        const isNewToTenant = actor.startsWith(`user:${vdc}`) && command.type === "vm.create";
        for (const { source, clone, readonly } of vm.definition.disks)
          for (const { id, image } of view.volumes.find("byFile", source ?? "")) {
            const writer = vdcByVolumeId.get(id) ?? vdc;
            if (isNewToTenant && writer !== vdc) fail(`tenants: ${vm.definition.name} can read what ${writer} has written to ${source}`);
            if (vm.state === "running" && !clone && !readonly && image === undefined) vdcByVolumeId.set(id, vdc);
          }
      }
    };
}

/** The task of a bulk action is open exactly while it has calls to make or tasks to wait for, and it counts those right. */
function watchBulkActions(view: View, fail: Fail): Watcher {
  return () => () => {
    const open = [...view.tasks.values()].filter(({ endedAtMs }) => endedAtMs === null);
    for (const task of open.filter(({ bulk }) => bulk !== undefined)) {
      const awaited = open.flatMap(({ bulks = [] }) => bulks.filter(({ id }) => id === task.id)).length;
      if (awaited !== task.bulk!.open) fail(`bulk: ${task.id} counts ${task.bulk!.open} open tasks, but has ${awaited}`);
      if (awaited === 0 && !isSubmitting(task)) fail(`bulk: ${task.id} is open with nothing left to do`);
    }
  };
}

/** A VM that is deleted to the trash gets there if it has a shared disk, whatever has happened to its node. */
function watchTrash(view: View, fail: Fail): Watcher {
  return ({ command }) => {
    const vm = command.type === "vm.desire" && command.keepDisks === true ? view.vms.get(command.vmId) : undefined;
    if (vm === undefined || (vm.restoreTest ?? vm.isCanary) !== undefined || view.cluster?.settings["trash.keepMs"] === 0) return;
    const hasSharedDisk = [...view.volumes.values()].some(
      ({ vmId, pool, state, role }) => vmId === vm.id && pool === "shared" && state === "ready" && role.kind === "disk",
    );
    return () => {
      if (hasSharedDisk && !view.vms.has(vm.id) && !view.trash.has(vm.id)) fail(`data loss: ${vm.definition.name} has skipped the trash`);
    };
  };
}

/** What holds a VM's data is in the VM's vdc, however the VM has got there. No tenant can see a disputed backup. */
function watchOwners(view: View, fail: Fail): Watcher {
  return () => () => {
    const isRecovering = view.review.size > 0 || view.differences.values().some(({ is }) => is !== "settled");
    const check = (what: string, vdc: string, vmId: string | undefined): void => {
      const vm = view.vms.get(vmId ?? "");
      if (vm !== undefined && getVdcName(vm.definition) !== vdc) fail(`leak: ${what} of ${vm.definition.name} is in vdc ${vdc}`);
    };
    for (const { vdc, vmId, foreign, isFound, atMs } of view.vmBackups.values()) {
      const { createdAtMs = Infinity, movedAtMs = createdAtMs } = view.vms.get(vmId) ?? {};
      const isOfLostMove = isExcused("backup after a move that a recovery has lost", isFound === true && atMs > movedAtMs && isRecovering);
      if (foreign !== true && !vdc.startsWith("disputed:") && !isOfLostMove) check("a backup", vdc, vmId);
    }
    for (const volume of view.volumes.values()) check("the replica", volume.vdc, findOwnerId(volume, "replica"));
  };
}

/** A copy does not join a load balancer by the labels that it has inherited. Nor does a VM that was replaced while it was in the trash. */
function watchCopies(view: View, fail: Fail): Watcher {
  const check = (vmId: string, inherited?: Vm["definition"]["labels"]): void => {
    const copy = view.vms.get(vmId)?.definition;
    if (copy === undefined || copy.labels["load-balancer"] === "none") return;
    for (const balancer of view.loadBalancers.values())
      if (
        !balancer.vms.includes(copy.name) &&
        [copy.labels, inherited ?? copy.labels].every((labels) => matchesSelector(balancer, { ...copy, labels }))
      )
        fail(`copies: ${copy.name} joined ${balancer.name}`);
  };
  return ({ command }) => {
    if (command.type === "vm.undelete") {
      const old = view.trash.get(command.vmId)?.vm;
      const isReplaced = old !== undefined && (old.member !== undefined || view.vmIdByName.has(old.definition.name));
      return isReplaced ? () => check(old.id) : undefined;
    }
    if (command.type !== "vm.clone") return;
    const original = view.snapshots.get(command.from.id)?.config?.definition ?? view.vms.get(command.from.id)?.definition;
    return () => {
      for (const { id, definition } of command.vms) if (definition.name !== original?.name) check(id, original?.labels);
    };
  };
}

/** A rollback gives a VM no file to write in place that another VM writes to, or whose data the VM has taken over. */
function watchRollbacks(view: View, fail: Fail): Watcher {
  const listWritten = (disks: Vm["definition"]["disks"]): string[] =>
    disks.flatMap(({ source, clone, readonly, shareable }) => (clone || readonly || shareable ? [] : (source ?? [])));
  return ({ command }) => {
    if (command.type !== "snapshot.rollback") return;
    const earlier = new Set(view.tasks.keys());
    return () => {
      const destination = [...view.tasks.values()].find(({ id, copy }) => !earlier.has(id) && copy !== undefined)?.copy?.destination;
      if (destination?.kind !== "vm") return;
      const { name, disks } = view.vms.get(destination.vmId)!.definition;
      const outdated = disks.map(({ volumeId = "" }) => parseCaptureSource(view.volumes.get(volumeId)?.source ?? "")?.reference);
      const taken = [...view.vms.values()].flatMap(({ definition, desired }) => (desired.deleted ? [] : listWritten(definition.disks)));
      for (const file of listWritten(destination.disks))
        if ([...outdated, ...taken].includes(file) && !listWritten(disks).includes(file)) fail(`rollback: ${name} gets ${file} back`);
    };
  };
}

/** While a VM's node is down, its replica may be its last copy. Only the permanent deletion of the VM deletes that. */
function watchLastCopies(view: View, fail: Fail): Watcher {
  return ({ command }) => {
    const isPurge = command.type === "vm.desire" ? !command.keepDisks && !command.keepVolumes : /^(trash|service)\./.test(command.type);
    if (view.diskReplicas.size === 0 || isPurge) return;
    const lastCopies = [...view.diskReplicas.values()].flatMap(({ vmId, point }) => {
      const vm = view.vms.get(vmId) ?? view.trash.get(vmId)?.vm;
      const isDown = ["fenced", "removed"].includes(view.nodes.get(vm?.homeNodeId ?? "")?.state ?? "");
      return isDown ? (point?.disks.map((disk) => ({ ...disk, name: vm!.definition.name })) ?? []) : [];
    });
    return () => {
      for (const { volumeId, target, name } of lastCopies)
        if (view.volumes.get(volumeId)?.state === "deleting")
          fail(`data loss: ${command.type} deletes the last copy of ${name}'s ${target}`);
    };
  };
}

/** A backup stores the VM's definition, and a restore validates it. So no command may leave one that `vm create` would refuse. */
function watchDefinitions(_view: View, fail: Fail): Watcher {
  const checked = new WeakSet<VmDefinition>();
  return ({ command }) =>
    ({ changes }) => {
      for (const { table, row: vm } of changes) {
        if (table !== "vms" || vm === null) continue;
        for (const definition of [vm.definition, vm.nextDefinition ?? vm.definition]) {
          // Without a disk there is nothing to back up. A clone or a restored VM has none until its copy is complete.
          if (checked.has(definition) || !definition.disks.some(isOwnDisk)) continue;
          checked.add(definition);
          // The boot order may name a disk that has been unplugged. A restore removes it too.
          const result = validateStoredDefinition(withDisks(definition, definition.disks), { vmId: vm.id });
          if (!result.ok) fail(`invalid: ${command.type} left ${definition.name} with ${JSON.stringify(result.violations)}`);
        }
      }
    };
}

export const INVARIANTS = [
  watchAlerts,
  watchDefinitions,
  watchDiskRows,
  watchRollbacks,
  watchPrivateFiles,
  watchWrittenFiles,
  watchTrash,
  watchOwners,
  watchNameLists,
  watchBulkActions,
  watchCopies,
  watchTenants,
  watchProtection,
  watchServices,
  watchEvictions,
  watchGroups,
  watchRestarts,
  watchReplicas,
  watchLastCopies,
  watchFailovers,
  watchAddresses,
  watchSlots,
  watchWaitingSlots,
  watchWorkers,
  watchInstances,
  ...IDENTITY_INVARIANTS,
  ...RESTART_INVARIANTS,
  ...WAIT_INVARIANTS,
];

/** True if the VM's vdc uses more than its quota of something that a deletion frees at once. */
export function isOverQuota(view: View, vmId: string): boolean {
  const vdc = view.vms.get(vmId)?.definition.vdc ?? "";
  const { quota = {} } = view.vdcs.get(vdc) ?? {};
  return (["vms", "cpus", "memoryMib"] as const).some((key) => view.vdcUsage(vdc)[key] > (quota[key] ?? Infinity));
}
