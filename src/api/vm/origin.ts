/** Resolves the template, snapshot or VM that new VMs are created from. */
import { invalid, precondition } from "../../base/errors.ts";
import { withDefaults } from "../../base/rpc/rpc.ts";
import { formatBytesExact } from "../../base/units.ts";
import type { CreateVmRequest__Output } from "../../gen/roost/v1/vm.ts";
import { findHostDependencies } from "../../hypervisor/libvirt/xml/guest-hardware.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { Snapshot } from "../../model/snapshot/snapshot.ts";
import { findAttachedVolume, toDiskSize, type Volume, volumeReference, findVolumes } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { View } from "../../model/view.ts";
import type { ReceivedDefinition } from "../../model/vm/definition-format.ts";
import { type Derivation, deriveDefinition, describeWithheld } from "../../model/vm/inheritance.ts";
import { inheritDefinition } from "../../model/vm/overrides.ts";
import { DEFAULT_VDC, type DiskDefinition, type VmDefinition } from "../../model/vm/vm.ts";
import { requireRole } from "../auth/authorize.ts";
import type { CallContext } from "../context.ts";
import { findVm } from "../lookup.ts";
import { findSnapshot, warnFullCopy } from "../snapshot/snapshot.ts";
import { findTemplate } from "../snapshot/template.ts";
import { requireOnHost } from "../../model/cloud/cloud.ts";
import { expandUserData } from "../../model/vm/stored-user-data.ts";
import { toDefinition } from "../../model/vm/definition-message.ts";
import { listSourceRows, mapSources } from "../../model/volume/sources.ts";
import { Ownership } from "../../model/volume/owners.ts";
import { isKnownToExist } from "../../model/volume/users.ts";
import { unfiltered, withCallerVdc } from "../auth/vdc-scope.ts";
import type { KnownContexts } from "./first-boot.ts";

interface Origin {
  kind: "template" | "snapshot" | "vm";
  id: string;
  definition: VmDefinition;
  /** The libvirt XML of an adopted VM. */
  hardware: string | undefined;
  /** The volumes of its disks, by target. */
  volumes: ReadonlyMap<string, Volume | undefined>;
  isDefinition?: true | undefined;
}

export interface ResolvedOrigin {
  /** The request's definitions, with what they inherit. */
  definitions: ReceivedDefinition[];
  /** Set if a task must copy the disks now. Otherwise each VM creates its disks when it first starts. */
  copyFrom: { kind: "snapshot" | "vm"; id: string } | null;
  known: KnownContexts;
  warnings: string[];
}

export function resolveOrigin(context: CallContext, view: View, request: CreateVmRequest__Output): ResolvedOrigin {
  const origin = findOrigin(view, request);
  if (origin === null)
    return { definitions: request.definitions.map((one) => withCallerVdc(one, context.identity)), copyFrom: null, known: [], warnings: [] };
  const { kind, id, volumes } = origin;
  // The new VMs inherit secrets, which validation errors and dry runs could reveal.
  requireRole(context.identity, view, {
    right: "operator",
    scope: getVdcName(origin.definition),
    what: `copying a ${kind === "vm" ? "VM" : kind}`,
  });
  if (kind === "template") requireIntendedTemplate(context, findTemplate(view, request.template), request);
  const warnings = new Set<string>();
  const definitions = request.definitions.map((overrides) => {
    const derivation = toDerivation(view, origin, overrides);
    const base = buildBase(unfiltered(view), origin, derivation);
    const withheld = derivation.purpose === "clone" ? describeWithheld(view, origin.definition, base.definition) : [];
    for (const warning of [...base.warnings, ...withheld]) warnings.add(warning);
    const received = withDefaults<ReceivedDefinition>("VmDefinition", toDefinition(expandUserData(view, base.definition), true));
    return inheritDefinition(received, overrides);
  });
  for (const [i, { disks }] of definitions.entries())
    for (const [k, disk] of disks.entries())
      requireCopyable(origin, disk, `${definitions.length === 1 ? "" : `definitions[${i}].`}disks[${k}]`);
  const known = [expandUserData(view, origin.definition).context];
  if (kind === "template") return { definitions, copyFrom: null, known, warnings: [...warnings] };
  if (origin.hardware !== undefined && findHostDependencies(origin.hardware).length > 0)
    throw precondition(
      "uses-host-resources",
      `VM ${origin.definition.name} was adopted and uses resources of its host, which a copy must not share`,
      "copy its disks with `roost volume clone` instead",
    );
  if (request.hold) throw invalid("hold", "is not supported for a copy of a VM or snapshot", "create the VM stopped instead");
  const copied = [...volumes.values()].filter((volume) => volume !== undefined);
  return { definitions, copyFrom: { kind, id }, known, warnings: [...warnings, ...warnFullCopy(view, copied)] };
}

/** Any tenant can take a free name. Its template then decides the VM's content, and its vdc unless the request does. */
function requireIntendedTemplate(
  { identity }: CallContext,
  { name, vdc }: Snapshot,
  { template, definitions }: CreateVmRequest__Output,
): void {
  const isOwn = vdc === DEFAULT_VDC || (identity.kind === "user" && Object.hasOwn(identity.grants.vdcs ?? {}, vdc));
  if (template !== name || isOwn || definitions.every((definition) => definition.vdc === vdc)) return;
  throw precondition("template-of-tenant", `template ${name} belongs to vdc ${vdc}`, `if you mean that one, name it as ${vdc}/${name}`);
}

function toDerivation(view: View, { kind, id, definition }: Origin, { name, vdc, labels }: ReceivedDefinition): Derivation {
  if (kind === "template") return { purpose: "template" };
  // Under the last name of an original that is gone, it takes that one's place.
  const original = view.snapshots.get(id)?.source ?? { id, name: definition.name };
  const isBeside = view.vms.has(original.id) || name !== original.name;
  return { purpose: "clone", newcomer: { view, name, vdc: vdc || getVdcName(definition), labels, isBeside } };
}

function findOrigin(view: View, { template, fromSnapshot, fromVm }: CreateVmRequest__Output): Origin | null {
  if ([template, fromSnapshot, fromVm].filter((text) => text !== "").length > 1)
    throw invalid("template", "expected at most one of a template, a snapshot and a VM");
  if (template !== "") return toSnapshotOrigin(view, findTemplate(view, template));
  if (fromSnapshot !== "") return toSnapshotOrigin(view, findSnapshot(view, fromSnapshot));
  if (fromVm === "") return null;
  const vm = findVm(view, fromVm);
  requireOnHost(view, vm, "clone it");
  const { id, definition, hardware } = vm;
  const own = definition.disks.filter(isOwnDisk);
  return { kind: "vm", id, definition, hardware, volumes: new Map(own.map((disk) => [disk.target, findAttachedVolume(view, id, disk)])) };
}

function toSnapshotOrigin(view: View, { id, name, kind, state, config, disks, isDefinition, inCloud }: Snapshot): Origin {
  const what = kind === "template" ? "template" : "snapshot";
  if (inCloud !== undefined) throw precondition("vm-in-cloud", `snapshot ${name} is stored in a cloud, where roost cannot copy it`);
  if (config === null) throw precondition("not-a-vm-snapshot", `${name} is the snapshot of a volume, so it has no VM configuration`);
  if (state !== "ready")
    throw precondition("snapshot-not-ready", `${what} ${name} is still being created`, "follow its task with `roost task list --open`");
  const volumes = new Map(disks.map(({ target, volumeId }) => [target, view.volumes.get(volumeId)]));
  return { kind: what, id, definition: config.definition, hardware: config.hardware, volumes, isDefinition };
}

function buildBase(
  view: View,
  { kind, definition, volumes, isDefinition }: Origin,
  derivation: Derivation,
): { definition: VmDefinition; warnings: string[] } {
  const gone = new Set<string>();
  const derived = mapSources(isDefinition === true ? definition : deriveDefinition(definition, derivation), (source) => {
    const row = listSourceRows(view, source.id).find(
      ({ state, role }) => state !== "deleting" && (role.kind !== "in-place" || state === "ready"),
    );
    if (row !== undefined) return { reference: volumeReference(row), id: source.id };
    // A template without data of its own may get a newer file of that name.
    const isRenewed =
      (source.kind === "copy" || isDefinition === true) &&
      findVolumes(view, source.reference).every((one) => isOpenTo(view, one, getVdcName(definition)));
    if (source.id === undefined || source.kind === "save" || isRenewed) return source;
    if (source.kind === "in-place" && isDefinition !== true) gone.add(source.slot);
    else
      throw precondition(
        "volume-not-ready",
        `the ${kind} needs ${source.reference}, which has been deleted since`,
        "copy its disks with `roost snapshot copy`, or create it again",
      );
    return source;
  });
  if (isDefinition === true) return { definition: derived, warnings: [] };
  const warnings: string[] = [];
  const disks = derived.disks.flatMap((disk): DiskDefinition | [] => {
    const obstacle = isOwnDisk(disk)
      ? volumes.has(disk.target)
        ? null
        : `the ${kind} does not contain it`
      : checkShareable(view, kind, disk, gone.has(disk.target));
    if (obstacle !== null) {
      warnings.push(`disk ${disk.target} is left out, because ${obstacle}`);
      return [];
    }
    const volume = isOwnDisk(disk) ? volumes.get(disk.target) : undefined;
    if (volume === undefined) return disk;
    const source = kind === "template" && disk.type !== "swap" ? volumeReference(volume) : null;
    // A disk that was never created may have no size. The applier rejects it with a better message than the validation would.
    const sizeBytes = toDiskSize(volume.sizeBytes) ?? disk.sizeBytes ?? 512;
    // The template's VM may have been waiting for its next start to grow the disk.
    return { ...disk, pool: volume.pool, sizeBytes: kind === "template" ? Math.max(sizeBytes, disk.sizeBytes ?? 0) : sizeBytes, source };
  });
  const bootOrder = derived.bootOrder?.filter((entry) => entry === "cdrom" || disks.some(({ target }) => target === entry)) ?? [];
  return { definition: { ...derived, disks, bootOrder }, warnings };
}

/** Why a second VM cannot use this file in place, or null if it can. */
function checkShareable(view: View, kind: Origin["kind"], disk: DiskDefinition, isGone: boolean): string | null {
  const { source, sourceId, device, readonly, shareable } = disk;
  if (isGone || (device === "cdrom" && !listSourceRows(view, sourceId).some((row) => isKnownToExist(view, row))))
    return `${source ?? ""} no longer exists`;
  if (readonly) return null;
  if (shareable !== true) return `only one VM can write to ${source ?? ""}`;
  // Only a template's guest has been prepared to join a cluster file system as a new member.
  return kind === "template" ? null : `the copy would write to the original's data in ${source ?? ""}`;
}

function isOpenTo(view: View, volume: Volume, vdc: string): boolean {
  return new Ownership(view).listOwners(volume).every((owner) => owner === vdc);
}

function requireCopyable({ kind, volumes }: Origin, disk: ReceivedDefinition["disks"][number], field: string): void {
  const sizeBytes = toDiskSize(volumes.get(disk.target)?.sizeBytes ?? null) ?? disk.sizeBytes;
  if (disk.volumeId === "" && disk.clone === true && disk.sizeBytes < sizeBytes)
    throw invalid(`${field}.size`, `expected ${formatBytesExact(sizeBytes)} or more, because a disk cannot shrink`);
  if (kind === "template" || disk.device === "cdrom" || disk.clone === false) return;
  if (!volumes.has(disk.target) || disk.sizeBytes !== sizeBytes || disk.source + disk.image + disk.volumeId !== "")
    throw invalid(`${field}.size`, "disks cannot be added or resized during a copy", "change them afterward with `roost vm set`");
}
