/** Describes the differences between the pools and the state, and what finishing the review does with each. */
import { formatList } from "../../base/text/words.ts";
import type { RecoveryDifference__Output } from "../../gen/roost/v1/recovery.ts";
import { listVmFirewalls } from "../../model/network/firewall.ts";
import { type Aspect, listAspects, listChangedFields, listOpenDifferences, type NewerRecord } from "../../model/recovery/compare.ts";
import { deriveRecord } from "../../model/recovery/derive.ts";
import { describePlace } from "../../model/recovery/holds.ts";
import { findVmOrTrashed } from "../../model/recovery/places.ts";
import { parseRecordName, type PoolRecord, toRecordName, type VmRecord } from "../../model/recovery/records.ts";
import type { Absence, Difference } from "../../model/recovery/review.ts";
import { planTakeOver, type TakeOverPlan, type TakeOverRequest } from "../../model/recovery/take-over.ts";
import type { View } from "../../model/view.ts";
import { invalid, notFound } from "../../base/errors.ts";

const KIND_ORDER = ["vm", "volume", "image", "template", "snapshot"];

const ABSENCES: Readonly<Record<Absence, string>> = {
  unrecorded: "unknown, because its pool has no record of it",
  left: "deleted or moved",
  gone: "deleted or moved, with its file",
  replaced: "may have got another file (see `roost doctor`)",
};

export function describeDifferences(view: View, request: TakeOverRequest, nowMs: number): RecoveryDifference__Output[] {
  const plan = planTakeOver(view, request, { atMs: nowMs, revision: view.index });
  const open = listOpenDifferences(view).filter(({ revision }) => revision <= request.seenAt);
  const rows = open.flatMap((difference) => {
    const record = difference.is === "newer" ? difference.stored.record : deriveRecord(view, parseRecordName(difference.name)!);
    if (record === null || isPartOfAnother(view, difference, record)) return [];
    const changes = difference.is === "newer" ? describeChanges(view, difference) : [ABSENCES[difference.absence]];
    const obstacle = plan.obstacles.get(difference.name) ?? "";
    const outcome = obstacle === "" ? findOutcome(plan, difference, record) : "blocked";
    return { ...identify(view, record), id: record.id, vdc: record.vdc, changes, outcome, lacks: listLacks(view, plan, record), obstacle };
  });
  return rows.toSorted((a, b) => KIND_ORDER.indexOf(a.kind) - KIND_ORDER.indexOf(b.kind) || a.name.localeCompare(b.name));
}

/** Returns the names of the records. */
export function resolveSkipped(view: View, words: readonly string[]): string[] {
  const records = words.length === 0 ? [] : listOpenDifferences(view).flatMap((one) => (one.is === "newer" ? one.stored.record : []));
  return words.map((word) => {
    const [record, other] = records.filter((one) => one.id === word || identify(view, one).name === word);
    if (record === undefined) throw notFound("record", word, "see the names with `roost recovery show`");
    if (other !== undefined) throw invalid("skip", `several records are named ${word}`, "use an ID from `roost recovery show -o json`");
    return toRecordName(record);
  });
}

/** The disks of a snapshot, or of a VM that has come or gone, would only repeat their owner's line. So would every volume of a pool without records. */
function isPartOfAnother(view: View, difference: Difference, record: PoolRecord): boolean {
  if (difference.is === "missing" && difference.absence === "unrecorded") return record.kind !== "vm";
  if (record.kind !== "volume" || (record.role.kind !== "snapshot" && record.role.kind !== "disk")) return false;
  const owner =
    record.role.kind === "snapshot"
      ? ({ kind: "snapshot", id: record.role.ownerId } as const)
      : ({ kind: "vm", id: record.vmId ?? "" } as const);
  const row = view.differences.get(toRecordName(owner));
  return row?.is === "newer" ? deriveRecord(view, owner) === null : row?.is === "missing" && difference.is === "missing";
}

function nameVm(view: View, id: string): string {
  const row = view.differences.get(toRecordName({ kind: "vm", id }));
  const recorded = row?.is === "newer" ? (row.stored.record as VmRecord).config : undefined;
  return (recorded ?? findVmOrTrashed(view, id))?.definition.name ?? id;
}

function identify(view: View, record: PoolRecord): Pick<RecoveryDifference__Output, "kind" | "name"> {
  if (record.kind === "vm") return { kind: "vm", name: record.config.definition.name };
  if (record.kind === "snapshot")
    return record.type === "template"
      ? { kind: "template", name: record.name }
      : { kind: "snapshot", name: `${record.source.name}/${record.name}` };
  if (record.image !== undefined) return { kind: "image", name: record.image };
  if (record.name !== undefined || record.vmId === null) return { kind: "volume", name: record.name ?? record.file };
  const disk = findVmOrTrashed(view, record.vmId)?.definition.disks.find(({ volumeId }) => volumeId === record.id);
  return { kind: "volume", name: `${nameVm(view, record.vmId)} ${disk?.target ?? record.file}` };
}

function describeChanges(view: View, difference: NewerRecord): string[] {
  const { record, stamp } = difference.stored;
  const own = deriveRecord(view, record);
  const isTrashed =
    record.kind === "vm" ? record.power === "trash" : record.kind === "volume" ? record.removedFrom !== undefined : record.inTrash === true;
  const phrases: Record<Aspect, () => string> = {
    existence: () => `${stamp.clusterId === view.cluster?.id ? "created" : "in another cluster"}${isTrashed ? ", and in the trash" : ""}`,
    trash: () => (isTrashed ? "moved to the trash" : "taken out of the trash"),
    power: () => (record.kind === "vm" && record.power === "on" ? "started" : "stopped"),
    definition: () => `changed (${formatList(listChangedFields(own as VmRecord, record as VmRecord), 6)})`,
    memory: () => "suspended or resumed",
    firewalls: () => "got a firewall",
    location: () => `got another file, in ${describePlace(view, difference)}`,
    owner() {
      if (own?.vdc !== record.vdc) return `moved to vdc ${record.vdc}`;
      if (record.kind !== "volume" || own.kind !== "volume" || own.vmId === record.vmId) return "got another owner";
      return record.vmId === null ? "detached" : `attached to ${nameVm(view, record.vmId)}`;
    },
    use: () => "used for the first time",
    details: () => "renamed, resized or otherwise changed",
  };
  return listAspects(view, difference, record).map((aspect) => phrases[aspect]());
}

function findOutcome(plan: TakeOverPlan, difference: Difference, record: PoolRecord): RecoveryDifference__Output["outcome"] {
  if (difference.is === "newer") return plan.skipped.has(difference.name) ? "keep" : "take-over";
  const volumeIds = record.kind === "snapshot" ? record.disks.map(({ volumeId }) => volumeId) : [record.id];
  if (plan.removedVmIds.includes(record.id) || volumeIds.every((id) => plan.removedVolumeIds.includes(id))) return "remove";
  return plan.stoppedVmIds.includes(record.kind === "volume" ? (record.vmId ?? "") : record.id) ? "stop" : "keep";
}

function listLacks(view: View, plan: TakeOverPlan, record: PoolRecord): string[] {
  const planned = plan.vms.find((vm) => vm.record.id === record.id);
  if (planned === undefined || planned.power === "trash") return [];
  // A firewall that names the VM follows it through a rename.
  const definitions = [planned.config.definition, findVmOrTrashed(view, record.id)?.definition ?? planned.config.definition];
  const applied = definitions.flatMap(({ name }) => listVmFirewalls(view, { ...planned.config.definition, name })).map(({ name }) => name);
  const firewalls = planned.record.firewalls.filter((name) => !applied.includes(name)).map((name) => `firewall ${name}`);
  return [...(plan.lacks.get(toRecordName(record)) ?? []), ...firewalls];
}
