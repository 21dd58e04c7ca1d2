/** Reused names and inherited definitions: the commands that produce them, and the promises about them. */
import { isDeepStrictEqual } from "node:util";
import { isEventVisible } from "../../src/api/auth/vdc-scope.ts";
import { readActivity } from "../../src/controllers/alert/activity.ts";
import { getSystemUuid, type VmDefinition } from "../../src/model/vm/vm.ts";
import type { State } from "../../src/state/state.ts";
import type { Picker } from "./picker.ts";
import { findOwnerId } from "../../src/model/volume/volume.ts";
import type { Watcher } from "./state.ts";

type Fail = (violation: string) => void;

/** A tenant comes, works and leaves, and another gets the name. The lines may overlap. */
export function reuseVdcName(pick: Picker): string[] {
  const vdc = `vdc-${pick.oneOf("a", "b")}`;
  const volume = pick.newName("vol");
  const create = `vdc create ${vdc} --pools shared`;
  return [
    create,
    `volume create ${volume} --vdc ${vdc} --pool shared --size 1M --wait`,
    `volume delete ${volume} --now --wait`,
    `vdc delete ${vdc}`,
    create,
  ];
}

/** Two deletions of one name, with a creation between them. */
export function reuseFirewallName(pick: Picker): string[] {
  const name = `fw-${pick.oneOf("a", "b")}`;
  const create = `firewall create ${name} --vms ${pick.vm()} --allow tcp/22`;
  return [create, `firewall delete ${name}`, create, `firewall delete ${name}`];
}

/** At its creation, a vdc's history is that one event. */
function watchNewVdcs(view: State, fail: Fail): Watcher {
  return ({ command }) => {
    if (command.type !== "resource.create" || command.kind !== "vdc") return;
    const { name } = command.spec;
    return () => {
      const viewer = { kind: "user", name, grants: { vdcs: { [name]: "viewer" } }, endsMs: Infinity } as const;
      const { events, tasks } = readActivity(view, { sinceMs: 0, untilMs: 0 }, new Set([name]));
      const watched = view.events.since(0, Infinity).filter((event) => isEventVisible(viewer, view, event));
      const old = [...events, ...watched].filter(({ revision }) => revision < view.index);
      if (old.length + tasks.length > 0)
        fail(`tenants: the new vdc ${name} sees ${old.length} events and ${tasks.length} tasks of an earlier one`);
    };
  };
}

/** A request never changes or deletes a resource that was created after the request had resolved its name. */
function watchWaitingRequests(view: State, fail: Fail): Watcher {
  const createdAt = new Map<string, number>();
  return ({ command, readAt = Infinity }) => {
    if (command.type !== "resource.create" && command.type !== "resource.set" && command.type !== "resource.delete") return;
    return ({ result }) => {
      const key = `${command.kind} ${result.ids[0]}`;
      if (command.type === "resource.create") createdAt.set(key, view.index);
      else if ((createdAt.get(key) ?? 0) > readAt) fail(`wrong object: ${command.type} reached ${key}, which is newer than the request`);
    };
  };
}

/** A clone or a restored VM has no address, host interface or UUID of a VM that exists. */
function watchCopyIdentities(view: State, fail: Fail): Watcher {
  const listIdentities = (id: string): string[] => {
    const vm = view.vms.get(id);
    if (vm === undefined || vm.restoreTest !== undefined || vm.desired.deleted) return [];
    return [getSystemUuid(vm), ...vm.definition.nics.flatMap(({ mac, ip, target }) => [mac, ip ?? "", target ?? ""])].filter(Boolean);
  };
  return ({ command }) => {
    const isNew = command.type === "vm.clone" || (command.type === "restore.start" && command.into.kind === "new-vm");
    if (!isNew) return;
    const taken = new Set([...view.vms.keys()].flatMap(listIdentities));
    return ({ result }) => {
      for (const shared of result.ids.flatMap(listIdentities).filter((one) => taken.has(one))) fail(`copies: two VMs have ${shared}`);
    };
  };
}

/** Going back to older data leaves the VM as protected as it is. */
function watchProtectionKept(view: State, fail: Fail): Watcher {
  const pick = ({ ha, restart, startOrder, partition, labels }: VmDefinition): object => ({ ha, restart, startOrder, partition, labels });
  return ({ command }) => {
    if (command.type !== "snapshot.rollback" && command.type !== "restore.start") return;
    const before = new Map(view.vms);
    return ({ result }) => {
      const [id = ""] = result.ids;
      const old = before.get(id);
      const wanted = view.vms.get(id)?.reservedDefinition;
      if (old !== undefined && wanted !== undefined && !isDeepStrictEqual(pick(wanted), pick(old.nextDefinition ?? old.definition)))
        fail(`rollback: ${wanted.name} would get ${JSON.stringify(pick(wanted))}`);
    };
  };
}

/** A VM that has moved to another vdc leaves none of its data behind, and none of the roles that were granted for it. */
function watchVdcMoves(view: State, fail: Fail): Watcher {
  return ({ command }) => {
    if (command.type !== "vm.set" || command.move === undefined) return;
    const { vmId, definition } = command;
    const vdc = definition.vdc ?? "default";
    return () => {
      const volumes = [...view.volumes.values()].filter(
        (volume) => volume.vmId === vmId || (volume.lastVmId === vmId && volume.removed?.vm && volume.role.kind !== "copy"),
      );
      const snapshots = [...view.snapshots.values()].filter(({ kind, source }) => kind === "vm" && source.id === vmId);
      const copies = snapshots.flatMap(({ disks }) => disks.flatMap(({ volumeId }) => view.volumes.get(volumeId) ?? []));
      const backups = view.vmBackups.find("byVm", vmId).filter(({ foreign }) => foreign !== true);
      const roles = [...view.users.values()].flatMap(({ grants }) => grants.vms?.[vmId] ?? []);
      const left = [...volumes, ...snapshots, ...copies, ...backups, ...roles].find((row) => row.vdc !== vdc);
      if (left !== undefined) fail(`tenants: ${definition.name} has moved to ${vdc}, and left ${JSON.stringify(left)} behind`);
      for (const old of view.volumes.values()) {
        const owner = old.lastVmId === vmId ? view.volumes.get(findOwnerId(old, "copy") ?? "") : undefined;
        if (owner !== undefined && owner.vdc !== old.vdc) fail(`tenants: ${old.file} is in ${old.vdc}, and its volume in ${owner.vdc}`);
      }
    };
  };
}

export const IDENTITY_INVARIANTS = [watchNewVdcs, watchVdcMoves, watchWaitingRequests, watchCopyIdentities, watchProtectionKept];
