/** Derives the remedies for a problem from its code and the current state, because an alert may be days old. */
import type { Problem } from "./alert.ts";
import { isResponsive, type Node } from "../node/node.ts";
import { listRequiredPools } from "../placement/constraints.ts";
import { countHosts } from "../ceph/capacity.ts";
import { checkLastCopy } from "../ceph/safety.ts";
import { findCeph } from "../ceph/ceph.ts";
import { DEFAULT_REPLICAS } from "../pool/storage-policy.ts";
import type { View } from "../view.ts";
import { listDefinitions } from "../vm/vm.ts";
import { canTakeOver } from "../volume/disk-move.ts";
import { isLocalPool } from "../volume/disk-transfer.ts";
import { findInPlaceFile } from "../volume/own-disk.ts";
import type { ObjectRef } from "../object-ref.ts";
import { findTakeOver, isPoolAvailable } from "./pools.ts";
import { findTrashItem } from "../retention/trash.ts";

/** The web UI has a form for each (src/ui/forms/remedy.ts). */
export type RemedyCommand =
  | `vm ${"start" | "stop" | "unpause" | "migrate" | "move-disks" | "set" | "replace-disk"}`
  | `node ${"fence" | "enable" | "undrain" | "set"}`
  | `pool ${"create" | "delete"}`
  | `storage ${"init" | "recover" | "disk add" | "disk replace"}`
  | `backup ${"create" | "test" | "copy"}`
  | `backup schedule ${"create" | "set" | "enable"}`
  | `backup store ${"create" | "show-key" | "confirm-key"}`
  | "cluster recovery-key confirm"
  | "retention release"
  | "task cancel"
  | "trash empty"
  | "policy disable"
  | "settings set"
  | "token create";

/** A `roost` command, split into its parts. It may be run much later, so it states a change, and never repeats current values. */
export interface Remedy {
  command: RemedyCommand;
  arguments: string[];
  options: Record<string, string>;
}

/** The options that remedies may have. The web UI's form for the command must have a field for each. */
export const REMEDY_OPTIONS = {
  "vm set": ["memory", "cpus", "ha", "max-loss"],
  "vm migrate": ["node"],
  "vm move-disks": ["pool", "disk"],
  "node set": ["label"],
  "backup copy": ["store"],
  "backup schedule create": ["cron", "all", "keep-daily"],
  "backup schedule set": ["add-vms", "copy-to", "copy-keep-daily"],
} as const satisfies Partial<Record<RemedyCommand, readonly string[]>>;

type RemedyOptions<Command> = Command extends keyof typeof REMEDY_OPTIONS
  ? Partial<Record<(typeof REMEDY_OPTIONS)[Command][number], string>>
  : Record<string, never>;

export function remedy<Command extends RemedyCommand>(command: Command, words: string[], options?: RemedyOptions<Command>): Remedy {
  return { command, arguments: words, options: { ...options } };
}

/** Beyond this, per-VM remedies are too many to be useful. */
const MAX_PER_VM_REMEDIES = 3;

/** The least disruptive remedy comes first. */
export function listRemedies(view: View, { code, where, what, about, item = "" }: Problem): Remedy[] {
  const name = about?.name ?? "";
  const vm = about?.kind === "vm" ? view.vms.get(view.vmIdByName.get(name) ?? "") : undefined;
  const node = view.nodes.get(view.nodeIdByName.get(where) ?? "");
  switch (code) {
    case "vm-failed":
      return vm?.state === "failed" ? [remedy("vm start", [name])] : [];
    case "disk-trouble":
      return vm?.state === "paused" ? [remedy("vm unpause", [name])] : [];
    case "lost-volume":
      return vm?.claim === null && !view.diskReplicas.has(vm.id) && item !== "" ? [remedy("vm replace-disk", [name, item])] : [];
    case "recovery":
      return unreachableRemedies(view, view.nodes.get(vm?.claim?.nodeId ?? ""));
    case "node":
    case "node-down":
      return unreachableRemedies(view, node);
    case "node-quarantined":
      return node?.isQuarantined === true && node.drain === undefined && isResponsive(node) ? [remedy("node enable", [node.name])] : [];
    case "job-waits":
      return node?.state === "unreachable" ? [remedy("node fence", [node.name])] : [];
    case "hypervisor":
      // Fencing kills its VMs, so that they can restart elsewhere.
      return node?.info?.notReady?.blind === true && node.info.keeperCannotKill !== true && hasVms(view, node)
        ? [remedy("node fence", [node.name])]
        : [];
    case "retry-fails":
      return about?.kind === "task" ? [remedy("task cancel", [name])] : [];
    case "pool":
      if (findTakeOver(what) !== undefined || isPoolAvailable(view, name)) return [];
      return about?.kind === "pool" && !isPoolInUse(view, name) ? [remedy("pool delete", [name])] : [];
    case "pool-room":
      return trashRemedies(view, name, node);
    case "storage-disk-down":
    case "storage-disk-full":
    case "storage-disk-slow":
      return checkLastCopy(findCeph(view)?.status ?? null) === null ? [remedy("storage disk replace", [where, item])] : [];
    case "storage-check":
      return item === "OSD_UNKNOWN" ? [remedy("storage recover", [])] : [];
    case "storage-degraded":
      return hasDisksOfRemovedNodes(view) ? [remedy("storage recover", [])] : [];
    case "storage-full":
    case "storage-nearly-full":
    case "storage-headroom":
      return [remedy("storage disk add", []), ...trashRemedies(view, name, undefined)];
    case "not-protected":
      return unprotectedRemedies(view);
    case "deletion-held":
    case "hold-filling-store":
      return view.cluster?.deletionHold === undefined ? [] : [remedy("retention release", [])];
    case "key-unconfirmed":
      return item === "vpn-peer" ? [] : keyRemedies(view, about);
    case "no-state-backup":
      return view.backupStores.size === 0 || [...view.backups.values()].some(({ isLocal }) => isLocal)
        ? [remedy("backup store create", [])]
        : [];
    case "room":
      return [remedy("token create", [])];
    default:
      return [];
  }
}

function keyRemedies(view: View, about: ObjectRef | undefined): Remedy[] {
  if (about === undefined) return [remedy("cluster recovery-key confirm", [])];
  const store = [...view.backupStores.values()].find(({ name }) => about.kind === "backup-store" && name === about.name);
  return store?.keyUnconfirmed === true
    ? [remedy("backup store confirm-key", [store.name]), remedy("backup store show-key", [store.name])]
    : [];
}

function hasDisksOfRemovedNodes({ cephDisks, nodes }: View): boolean {
  return [...cephDisks.values()].some(({ nodeId, phase }) => phase === "active" && nodes.get(nodeId)?.state === "removed");
}

function hasVms(view: View, node: Node): boolean {
  return (view.claimsByNode.get(node.id)?.size ?? 0) > 0;
}

/** Fencing releases the VMs that are waiting for the node. Removal is never suggested, because most failed nodes come back. */
function unreachableRemedies(view: View, node: Node | undefined): Remedy[] {
  if (node === undefined || (node.state !== "unreachable" && node.state !== "fenced")) return [];
  return hasVms(view, node) ? [remedy("node fence", [node.name])] : [];
}

function isPoolInUse(view: View, pool: string): boolean {
  return [...view.vms.values()].some((vm) => listDefinitions(vm).some((definition) => listRequiredPools(definition).includes(pool)));
}

/** Empties only the VMs that use space in this pool. @param node undefined for a shared pool */
function trashRemedies(view: View, pool: string, node: Node | undefined): Remedy[] {
  const ids = [...view.trash.values()]
    .filter(({ vm }) => findTrashItem(view, { kind: "vm", id: vm.id }) !== undefined)
    .filter(({ vm }) => vm.definition.disks.some((disk) => disk.pool === pool) && (node === undefined || vm.homeNodeId === node.id))
    .map(({ vm }) => vm.id);
  return ids.length === 0 ? [] : [remedy("trash empty", ids.toSorted())];
}

function unprotectedRemedies(view: View): Remedy[] {
  const names = [...view.vms.values()].filter(({ warnings }) => warnings.length > 0).map(({ definition }) => definition.name);
  const single = names.length > MAX_PER_VM_REMEDIES ? [] : names.toSorted();
  return [...sharedStorageRemedies(view, single), ...single.map((name) => remedy("vm set", [name], { ha: "off" }))];
}

/** Moves these VMs to a shared pool, or creates the first one. */
export function sharedStorageRemedies(view: View, vmNames: readonly string[]): Remedy[] {
  const [pool] = [...view.pools.values()].flatMap(({ name, shared }) => (shared ? [name] : [])).toSorted();
  if (pool === undefined) return [remedy(countHosts(view) < DEFAULT_REPLICAS ? "pool create" : "storage init", [])];
  return vmNames.map((name) => {
    const { disks = [] } = view.vms.get(view.vmIdByName.get(name) ?? "")?.definition ?? {};
    const inPlace = disks.find((disk) => canTakeOver(view, disk) && isLocalPool(view, findInPlaceFile(disk)!.pool));
    return remedy("vm move-disks", [name], { ...(inPlace && { disk: inPlace.target }), pool });
  });
}
