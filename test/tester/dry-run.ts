/** A dry run tells the truth: it is refused if and only if the real command is, and it names every VM that is stopped and every resource that is deleted or detached. */
import { EXIT } from "../../src/cli/exit.ts";
import { kindNoun, listResources, resourceKey } from "../../src/model/resource.ts";
import { RESOURCE_KINDS } from "../../src/model/resources.ts";
import { useKey } from "../../src/model/task/conflicts.ts";
import { isInternalVolume } from "../../src/model/volume/volume.ts";
import type { View } from "../../src/model/view.ts";
import type { Event } from "../../src/state/outcome.ts";
import { isExcused } from "./excuses.ts";
import { FOREIGN_DISK } from "./foreign-disks.ts";
import { type CommandResult, listHosts, type Testbed } from "./testbed.ts";

const OWN_PREVIEW = /^(apply|node drain|vm (create|set|apply|import|move-home|adopt)|cluster (reboot|recover|rejoin)|state restore)\b/;

/** Something that a user would miss. A dry run must contain one of its names. */
interface InventoryItem {
  what: string;
  names: string[];
  /** Only for a VM. */
  isUnfinishedClone?: boolean;
}

/** By a key that changes when the thing is stopped or removed. */
export type Inventory = Map<string, InventoryItem>;

export function isUnfinishedClone({ tasks, tasksByUse }: View, id: string): boolean {
  const copies = [...(tasksByUse.get(useKey({ id, access: "exclusive" })) ?? [])].map((taskId) => tasks.get(taskId)?.copy?.destination);
  return copies.some((destination) => destination?.kind === "vm" && destination.vmId === id && destination.isNew);
}

export function takeInventory(view: View, testbed: Testbed): Inventory {
  const guests = testbed.listGuests();
  const inventory: Inventory = new Map();
  const add = (key: string, what: string, ...names: (string | undefined)[]): void =>
    void inventory.set(key, { what, names: names.filter((name) => name !== undefined) });
  for (const { id, definition, nextDefinition, member } of view.vms.values()) {
    const { name } = definition;
    const service = view.services.get(member?.serviceId ?? "")?.name;
    add(id, `VM ${name} was deleted`, name, service);
    inventory.get(id)!.isUnfinishedClone = isUnfinishedClone(view, id);
    for (const { vmId, bootId } of guests) if (vmId === id) add(`${id} ${bootId}`, `VM ${name} was stopped`, name, service);
    for (const { target, volumeId } of (nextDefinition ?? definition).disks)
      if (view.volumes.get(volumeId ?? "")?.role.kind !== "standalone")
        add(`${id} ${target}`, `disk ${target} of VM ${name} was removed`, target, service, `${name} would be deleted`);
      else add(`${id} ${volumeId}`, `disk ${target} of VM ${name} was detached`, "detach", `[${target}]: removed`, service);
  }
  for (const volume of view.volumes.values())
    if (volume.role.kind === "standalone" && !isInternalVolume(volume) && volume.state === "ready")
      add(`${volume.id} ${volume.removed === undefined}`, `volume ${volume.name} was removed`, volume.name ?? volume.file, volume.image);
  // Like an unfinished volume, an unfinished snapshot has no data that anybody could miss.
  for (const { id, name, state } of view.snapshots.values()) if (state === "ready") add(id, `snapshot ${name} was deleted`, name);
  for (const id of view.vmBackups.keys()) add(id, `backup ${id} was deleted`, id.replaceAll("-", "").slice(0, 8));
  for (const kind of RESOURCE_KINDS)
    for (const row of listResources(kind, view))
      add(`${kind.name}/${resourceKey(kind, row)}`, `${kindNoun(kind)} ${row.name} was deleted`, row.name);
  for (const { id, name, target } of view.floatingIps.values())
    if (target !== undefined) add(`${id}/${target.ip}`, `floating IP ${name} was detached`, name);
  // Only an import in place takes a device away. A file that is taken over becomes a volume.
  for (const file of listHosts(view).flatMap((node) => testbed.listPoolFiles(node, "local")))
    if (FOREIGN_DISK.test(file) && !file.endsWith(".raw")) add(file, `the foreign disk ${file} was taken`, file);
  return inventory;
}

/** Whether a scan has found that backups have disappeared from a store, or are back. */
export function isBackupMissingOrBack({ kind }: Event): boolean {
  return kind === "backup.found" || kind === "backup.missing";
}

export function compareRefusals(dry: CommandResult, real: CommandResult): string | null {
  const isRefused = ({ code }: CommandResult): boolean => code !== EXIT.ok && code !== EXIT.goal;
  // A command ends with 255 if it reboots its own host.
  if (isRefused(dry) === isRefused(real) || real.code === 255) return null;
  if (isExcused("answer of a guest agent", isRefused(real) && real.err.startsWith("error: the guest agent"))) return null;
  if (
    isExcused("download from a failed disk", isRefused(real) && /^error: pool \S+ is unavailable: the volume manager failed/.test(real.err))
  )
    return null;
  return isRefused(dry) ? `only the dry run was refused: ${dry.err}` : `the dry run passed, but the command was refused: ${real.err}`;
}

/** @param replacedIds the VMs that a service which the command did not concern has stopped or deleted meanwhile */
export function findUnnamedLoss(
  { out, err }: CommandResult,
  before: Inventory,
  after: Inventory,
  replacedIds: readonly string[],
): string | null {
  for (const [key, { what, names }] of before) {
    const [ownerId = ""] = key.split(" ");
    // A VM takes its disks with it.
    const isImplied = key.includes(" ") && what.startsWith("disk") && !after.has(ownerId);
    const isUndeleted = key.endsWith(" false") && after.has(key.replace(/false$/, "true"));
    const isUnknown = what.endsWith("stopped") && (key.endsWith(" ") || after.has(key.replace(/\S+$/, "")));
    if (after.has(key) || isImplied || isUndeleted || names.some((name) => (out + err).includes(name))) continue;
    if (isExcused("unfinished clone", before.get(ownerId)?.isUnfinishedClone === true)) continue;
    if (isExcused("member that its service removes", replacedIds.includes(ownerId))) continue;
    if (!isExcused("guest without a boot ID", isUnknown)) return `${what}, but the dry run said only: ${out}`;
  }
  return null;
}

/** @param events those that the real command emitted */
export function checkSentences(words: readonly string[], { code, out, err }: CommandResult, events: readonly Event[]): string | null {
  if (code === EXIT.ok && (out + err).trim() === "") return "the dry run printed nothing";
  const isReported = err.includes("Dry run: nothing was changed.");
  if (!isReported && (code !== EXIT.ok || isExcused("preview of its own", OWN_PREVIEW.test(words.join(" "))))) return null;
  if (isExcused("preview of the cluster storage", /^storage (init|recover|disk add)/.test(words.join(" ")))) return null;
  if (!isReported) return `the dry run does not say that it has changed nothing: ${out}`;
  const [first = ""] = out.split("\n");
  if (first === "Nothing would change")
    return events.length === 0 ? null : `the dry run promised no change, but ${events[0]?.kind} followed`;
  if (!first.startsWith("Would ")) return `the dry run does not say what would happen: ${out}`;
  return /undefined|\[object|NaN| {2}| $| [\da-f]{8}-[\da-f]{4}-/.test(first) ? `the dry run has a gap or a raw ID: ${first}` : null;
}
