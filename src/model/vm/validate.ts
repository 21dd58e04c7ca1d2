/**
 * Validates a VM definition and fills in its defaults, or returns every violation by field. Pure. References to pools and
 * nodes are checked in validate-in-cluster.ts.
 */
import { toStoragePolicy } from "../storage/storage-policy.ts";
import { LEVEL_5 } from "../cluster/feature-level.ts";
import type { ReceivedDefinition } from "./definition-format.ts";
import { precondition, type Violation } from "../../base/errors.ts";
import { isPrintable } from "../../base/text/sanitize.ts";
import { toYamlKey } from "../../base/text/input-shape.ts";
import { KNOWN_IMAGES } from "../storage/image-catalog.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { formatBytes } from "../../base/units.ts";
import { chooseFormat, DEFAULT_POOL, type Pool } from "../storage/pool.ts";
import { checkRank, checkRequirements, formatExpressionError } from "../expression/check.ts";
import { generateMac, isUnicastMac } from "../network/mac.ts";
import { isPcMachineType, isQ35, LATEST_MACHINE_TYPE } from "./machine-layout.ts";
import { validateGuestContext, contextOrDefault } from "./cloud-init.ts";
import { parseIp } from "../network/ipv4.ts";
import { isBridgeName, isNetworkBridge } from "../network/network.ts";
import { listNvramDisks } from "../storage/nvram.ts";
import type { Volume } from "../storage/volume.ts";
import { applyAllowedAddresses, DEFAULT_VDC, VM_CHOICES, VM_LIMITS } from "./vm.ts";
import type { BootDefinition, ContextDefinition, CpuDefinition, DiskDefinition, HaDefinition, NicDefinition, VmDefinition } from "./vm.ts";
import { normalizeMaxLoss } from "./max-loss.ts";

export interface DefinitionContext {
  /** Id of the new VM, from which unspecified MAC addresses are derived. */
  vmId: string;
  /** Used if the definition names no architecture. */
  arch: string;
  /** The default network for NICs, if there is one. */
  network?: string | null;
  /** The default pool for disks. Without one, each disk must specify its pool. */
  pool?: string | null;
  /** Finds a pool by name. Absent: disks keep the format that they ask for. */
  findPool?: (name: string) => Pool | undefined;
  /** Image name → `POOL/FILE` to copy disks from. */
  images?: ReadonlyMap<string, string>;
  /** Targets of removed disks whose data still exists. They are not assigned to new disks. */
  existingTargets?: readonly string[];
  /** Finds a volume by its id or `POOL/FILE`. Absent: the disks that name one are complete already. */
  findVolume?: (text: string) => Volume | undefined;
}

/** `partial` has the valid fields and placeholders for the rest. Use it only to find more violations. */
export type DefinitionResult = { ok: true; definition: VmDefinition } | { ok: false; violations: Violation[]; partial: VmDefinition };

const ARCHS = ["x86_64", "aarch64", "riscv64", "ppc64le", "s390x"] as const;

/** Such as `Skylake-Server-noTSX-IBRS`, `sse4.1`, `xsaveerptr`. */
const CPU_NAME_PATTERN = /^[A-Za-z0-9][A-Za-z0-9._+-]{0,63}$/;
const MIN_MEMORY_MIB = 16;
const MAX_CMDLINE = 2_048;
export const MAX_DISK_BYTES = 2 ** 50;
const MAX_PRIORITY = 1_000;
const TARGET_PREFIX: Record<DiskDefinition["bus"], string> = { virtio: "vd", sata: "sd", scsi: "sd", ide: "hd" };

/** How one field is validated and updated. */
interface FieldRule<Field extends keyof VmDefinition> {
  /**
   * Validates the value and returns what the row stores: a default if it is unset, or undefined to omit the field, so that older definitions
   * serialize to the same bytes. `key` is the field's manifest key.
   */
  check: (value: ReceivedDefinition[Field], key: string, errors: Validator, context: DefinitionContext) => VmDefinition[Field];
  /**
   * True if a change applies to a running VM immediately, false if it needs a restart. If only part of the field can change live, a function that
   * returns the value in effect until the restart.
   */
  live: boolean | ((running: VmDefinition[Field], wanted: VmDefinition[Field]) => VmDefinition[Field]);
  /** The feature level that introduced the field. Below it some nodes would ignore the field, so no VM may set it. */
  level?: number;
}

/** Every field of a definition. The compiler requires an entry for each field of the API message. */
const FIELDS: { readonly [Field in Exclude<keyof ReceivedDefinition, "noNics">]: FieldRule<Field> } = {
  name: { live: true, check: (value, key, errors) => errors.name(key, value) },
  description: { live: true, check: validateDescription },
  cpus: { live: false, check: (value, key, errors) => errors.integer(key, value, 1, VM_LIMITS.cpus, "a number of CPUs") },
  sockets: {
    live: false,
    level: LEVEL_5,
    check: (value, key, errors) => (value === 0 ? undefined : errors.integer(key, value, 1, VM_LIMITS.cpus, "a number of sockets")),
  },
  memoryMib: {
    live: false,
    check: (value, key, errors) => errors.integer(key, value, MIN_MEMORY_MIB, VM_LIMITS.memoryMib, "an amount of memory in MiB"),
  },
  arch: { live: false, check: (value, key, errors, context) => errors.choice(key, value, ARCHS, context.arch) },
  boot: { live: false, check: validateBoot },
  disks: { live: false, check: validateDisks },
  nics: { live: applyAllowedAddresses, check: validateNics },
  context: { live: false, check: validateContext },
  labels: { live: true, check: validateLabelsField },
  vdc: { live: true, check: (value, key, errors) => (value === "" || value === DEFAULT_VDC ? undefined : errors.name(key, value)) },
  partition: { live: true, check: (value, key, errors) => (value === "" ? undefined : errors.name(key, value)) },
  clouds: { live: true, level: LEVEL_5, check: (value) => (value.length === 0 ? undefined : [...new Set(value)]) },
  requirements: { live: true, check: (value, key, errors) => errors.expression(key, value, checkRequirements) },
  rank: { live: true, check: (value, key, errors) => errors.expression(key, value, checkRank) },
  cpuPinning: {
    live: false,
    check: (value, key, errors) =>
      value === null ? undefined : { numa: errors.choice(`${key}.numa`, value.numa, VM_CHOICES.numa, "any") },
  },
  cpu: { live: false, check: validateCpu },
  bootOrder: { live: false, check: (value) => (value.length === 0 ? undefined : [...new Set(value)]) },
  clock: {
    live: false,
    check: (value, key, errors) => (errors.choice(key, value, VM_CHOICES.clock, "utc") === "local" ? "local" : undefined),
  },
  firmware: {
    live: false,
    check: (value, key, errors) => {
      const firmware = errors.choice(key, value, VM_CHOICES.firmware, "bios");
      return firmware === "bios" ? undefined : firmware;
    },
  },
  machineType: { live: false, level: LEVEL_5, check: (value) => (value === "" ? undefined : value) },
  tpm: { live: false, check: (value) => value || undefined },
  os: {
    live: false,
    check: (value, key, errors) => (errors.choice(key, value, VM_CHOICES.os, "other") === "windows" ? "windows" : undefined),
  },
  watchdog: { live: false, check: (value) => value || undefined },
  restart: { live: true, check: (value, key, errors) => errors.choice(key, value, VM_CHOICES.restart, "on-failure") },
  // The node's keeper relies on whether the VM has a deadline, so that is fixed until the VM stops there.
  ha: { live: ({ enabled, onQuorumLoss }, wanted) => ({ ...wanted, enabled, onQuorumLoss }), check: validateHa },
  protected: { live: true, check: (value) => value || undefined },
};

interface AnyRule {
  check: (...value: never[]) => unknown;
  live: boolean | ((...values: never[]) => unknown);
  level?: number;
}

const RULES: readonly (readonly [field: string, rule: AnyRule])[] = Object.entries(FIELDS);

/** Collects all violations, so that the user sees them at once. Field names are manifest keys. */
export function validateDefinition(input: ReceivedDefinition, context: DefinitionContext): DefinitionResult {
  const errors = new Validator();
  const row: Record<string, unknown> = {};
  const value = { ...input, nics: nicsOrDefault(input, context), context: contextOrDefault(input) };
  for (const [field, { check }] of RULES) {
    const kept = check(...([value[field as keyof ReceivedDefinition], toYamlKey(field), errors, context] as never[]));
    if (kept !== undefined) row[field] = kept;
  }
  // FIELDS has a rule for each field, which returns what the row has there.
  const definition = row as unknown as VmDefinition;
  validateMachine(definition, errors);
  const bytes = definitionBytes(definition);
  if (errors.all.length === 0 && bytes > VM_LIMITS.definitionBytes)
    errors.add(
      "",
      `the definition is too large (${formatBytes(bytes)}; the limit is ${formatBytes(VM_LIMITS.definitionBytes)}); shorten its labels, expressions or cmdline`,
    );
  return errors.all.length === 0 ? { ok: true, definition } : { ok: false, violations: errors.all, partial: definition };
}

/** The manifest keys of the definition's fields that need a feature level above the minimum. */
export function listGatedFields(definition: VmDefinition): { key: string; level: number }[] {
  return [
    ...RULES.flatMap(([field, { level }]) =>
      level !== undefined && Object.hasOwn(definition, field) ? [{ key: toYamlKey(field), level }] : [],
    ),
    ...(definition.disks.some(({ volumeId }) => volumeId !== undefined) ? [{ key: "disks.volume-id", level: 5 }] : []),
    ...((definition.ha.maxLoss ?? definition.ha.replicaNode) === undefined ? [] : [{ key: "ha.max-loss", level: 5 }]),
    ...(definition.nics.some((nic) => nic.allowedAddresses !== undefined) ? [{ key: "nics.allowed-addresses", level: 5 }] : []),
  ];
}

/** The running VM's definition after a change: new values for live fields, and old ones for fields that need a restart. */
export function applyLiveFields(running: VmDefinition, wanted: VmDefinition): VmDefinition {
  const row: Record<string, unknown> = {};
  for (const [name, { live }] of RULES) {
    const field = name as keyof VmDefinition;
    const value = typeof live === "function" ? live(...([running[field], wanted[field]] as never[])) : (live ? wanted : running)[field];
    if (value !== undefined) row[field] = value;
  }
  // RULES has every field, and each value is from one of the two definitions.
  return row as unknown as VmDefinition;
}

/** The manifest keys of the fields that differ. */
export function diffDefinitions(before: VmDefinition, after: VmDefinition): string[] {
  const has = (definition: VmDefinition, field: string): unknown => definition[field as keyof VmDefinition] ?? null;
  return RULES.filter(([field]) => !isDeepEqual(has(before, field), has(after, field))).map(([field]) => toYamlKey(field));
}

/** Deep equality, ignoring key order. */
export function isDeepEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true;
  const sorted = (_key: string, part: unknown): unknown =>
    typeof part === "object" && part !== null && !Array.isArray(part)
      ? Object.fromEntries(Object.entries(part).toSorted(([one], [other]) => (one < other ? -1 : 1)))
      : part;
  return JSON.stringify(a, sorted) === JSON.stringify(b, sorted);
}

/** The definition's approximate size in the state. */
export function definitionBytes(definition: VmDefinition | undefined): number {
  return definition === undefined ? 0 : JSON.stringify(definition).length;
}

/**
 * True for a valid DNS label (RFC 1123) that does not look like an id. Ids are used as names in node certificates, and a row named like another
 * row's id could never be found.
 */
export function isValidName(text: string): boolean {
  return text.length <= VM_LIMITS.nameLength && /^[a-z0-9](?:[a-z0-9-]*[a-z0-9])?$/.test(text) && !isUuid(text);
}

function isUuid(text: string): boolean {
  return /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(text);
}

export const NAME_RULE = `1 to ${VM_LIMITS.nameLength} lowercase letters, digits or dashes, not starting or ending with a dash`;

/** `POOL/FILE` where FILE stays inside its pool; null if it is anything else. */
export function splitReference(reference: string): { pool: string; file: string } | null {
  const slash = reference.indexOf("/");
  if (slash < 1) return null;
  const pool = reference.slice(0, slash);
  const file = reference.slice(slash + 1);
  const parts = file.split("/");
  // The same rule as in the storage drivers: no leading dot, and nothing that QEMU reads as a protocol or an option.
  const good = parts.length <= 4 && parts.every((part) => /^[A-Za-z0-9_][A-Za-z0-9._+@=-]{0,199}$/.test(part));
  return isValidName(pool) && good ? { pool, file } : null;
}

class Validator {
  readonly all: Violation[] = [];

  add(field: string, message: string): void {
    this.all.push({ field, message });
  }

  name(field: string, value: string): string {
    if (!isValidName(value)) this.add(field, `expected ${NAME_RULE}${value === "" ? "" : `, not ${quote(value)}`}`);
    return value;
  }

  integer(field: string, value: number, min: number, max: number, what: string): number {
    if (value === 0 || !Number.isSafeInteger(value) || value < min || value > max) {
      const got = value === 0 ? "" : `, not ${value}`;
      this.add(field, `expected ${what} from ${min} to ${max}${got}`);
      return min;
    }
    return value;
  }

  choice<const T extends string>(field: string, value: string, choices: readonly T[], initial: string): T {
    if (value === "") return initial as T;
    const found = choices.find((choice) => choice === value);
    if (found === undefined) this.add(field, `expected one of ${choices.join(", ")}, not ${quote(value)}${didYouMean(value, choices)}`);
    return found ?? (initial as T);
  }

  reference(field: string, value: string): string {
    if (splitReference(value) === null) {
      this.add(field, `expected POOL/FILE, with a path inside the pool and no \`..\`, not ${quote(value)}`);
    }
    return value;
  }

  /** Undefined if it is unset or invalid. */
  expression(field: string, value: string, check: typeof checkRank): string | undefined {
    if (value === "") return undefined;
    const checked = check(value);
    if (checked.ok) return value;
    this.add(field, formatExpressionError(value, checked.fault));
    return undefined;
  }
}

function quote(value: string): string {
  return JSON.stringify(value.length > 80 ? `${value.slice(0, 77)}…` : value);
}

/** Invisible characters are already rejected, for all strings in a request. */
function validateDescription(value: string, key: string, errors: Validator): string | undefined {
  const { descriptionLength } = VM_LIMITS;
  if (value.length > descriptionLength) errors.add(key, `expected at most ${descriptionLength} characters, not ${value.length}`);
  return value === "" ? undefined : value;
}

function validateCpu(cpu: ReceivedDefinition["cpu"], key: string, errors: Validator): CpuDefinition | undefined {
  if (cpu === null) return undefined;
  const { model, features } = cpu;
  if (model !== "" && !CPU_NAME_PATTERN.test(model))
    errors.add(`${key}.model`, `expected a libvirt CPU model or host, not ${quote(model)}`);
  if (features.length > VM_LIMITS.cpuFeatures)
    errors.add(`${key}.features`, `expected at most ${VM_LIMITS.cpuFeatures} features, not ${features.length}`);
  features.forEach((feature, i) => {
    if (!CPU_NAME_PATTERN.test(feature))
      errors.add(`${key}.features[${i}]`, `expected a libvirt CPU feature such as avx2, not ${quote(feature)}`);
  });
  if (model === "" && features.length === 0) return undefined;
  return { model: model === "" ? null : model, features: [...new Set(features)].toSorted() };
}

function validateBoot(boot: ReceivedDefinition["boot"], key: string, errors: Validator): BootDefinition | null {
  if (boot === null) return null;
  const { kernel, initrd, cmdline } = boot;
  if (kernel === "") errors.add(`${key}.kernel`, "expected a kernel as POOL/FILE; omit `boot` to boot from the first disk");
  else errors.reference(`${key}.kernel`, kernel);
  if (initrd !== "") errors.reference(`${key}.initrd`, initrd);
  if (cmdline.length > MAX_CMDLINE) errors.add(`${key}.cmdline`, `expected at most ${MAX_CMDLINE} characters, not ${cmdline.length}`);
  if (!isPrintable(cmdline)) errors.add(`${key}.cmdline`, "expected one line without control characters");
  return { kernel, initrd: initrd === "" ? null : initrd, cmdline };
}

/** Checks that the boot order, firmware and TPM are compatible with the rest of the definition. */
function validateMachine(definition: VmDefinition, errors: Validator): void {
  const { arch, boot, bootOrder, disks, firmware, cpus, sockets = 1, machineType = LATEST_MACHINE_TYPE } = definition;
  if (cpus % sockets !== 0) errors.add("sockets", `expected a number that divides evenly into cpus (${cpus}), not ${sockets}`);
  if (machineType !== LATEST_MACHINE_TYPE) {
    if (!isPcMachineType(machineType) || arch !== "x86_64")
      errors.add("machine-type", `expected latest or, for x86_64, a versioned type such as pc-i440fx-7.2, not ${quote(machineType)}`);
    else if (firmware !== undefined && !isQ35(machineType))
      errors.add("machine-type", `expected a q35 type such as pc-q35-7.2, because the firmware is ${firmware}`);
    else if (isQ35(machineType) && disks.some(({ bus }) => bus === "ide"))
      errors.add("machine-type", "expected an i440fx type such as pc-i440fx-7.2, because q35 has no IDE bus");
  }
  const bootable = [...disks.map(({ target }) => target), "cdrom"];
  const unknown = bootOrder?.find((name) => !bootable.includes(name));
  if (unknown !== undefined) errors.add("boot-order", `expected one or more of ${bootable.join(", ")}, not ${quote(unknown)}`);
  if (bootOrder !== undefined && boot !== null) errors.add("boot-order", "cannot be combined with `boot`, which boots a kernel directly");
  for (const field of ["firmware", "tpm"] as const) {
    if (definition[field] === undefined) continue;
    if (arch !== "x86_64") errors.add(field, `only supported on x86_64, not on ${arch}`);
    if (listNvramDisks(definition).length === 0)
      errors.add(field, "requires a disk owned by the VM, because firmware and TPM state is stored in that disk's pool");
  }
  if (firmware === undefined) return;
  if (boot !== null) errors.add("firmware", "cannot be combined with `boot`, which boots a kernel without firmware");
  disks.forEach(({ bus }, i) => {
    if (bus === "ide") errors.add(`disks[${i}].bus`, `IDE is not available with ${firmware} firmware; use sata`);
  });
}

function validateDisks(disks: ReceivedDefinition["disks"], key: string, errors: Validator, context: DefinitionContext): DiskDefinition[] {
  if (disks.length > VM_LIMITS.disks) errors.add(key, `expected at most ${VM_LIMITS.disks} disks, not ${disks.length}`);
  const taken = new Map<string, number>();
  disks.forEach((disk, i) => {
    if (disk.target === "") return;
    const bus = VM_CHOICES.diskBus.find((one) => one === disk.bus) ?? (disk.device === "cdrom" ? "sata" : "virtio");
    for (const name of new Set([disk.target, targetOnBus(bus, disk.target)])) {
      const other = taken.get(name);
      if (other === undefined) taken.set(name, i);
      else if (disks[other]?.target === disk.target)
        errors.add(`${key}[${i}].target`, `${quote(disk.target)} is already used by ${key}[${other}]`);
      else errors.add(`${key}[${i}].target`, `${key}[${other}] already uses this position on the ${bus} bus; choose another letter`);
    }
  });
  for (const target of context.existingTargets ?? []) if (!taken.has(target)) taken.set(target, -1);
  return disks.map((disk, i) => {
    const from = resolveDiskSource(resolveDiskVolume(disk, `${key}[${i}]`, errors, context), `${key}[${i}]`, errors, context);
    // A clone stays in its image's pool, unless a shared pool is available for HA.
    const takesUsual = from.source === "" || (isImageCopy(disk) && context.pool !== DEFAULT_POOL);
    const pool = from.pool === "" && takesUsual ? (context.pool ?? "") : from.pool;
    const storedIn = pool === "" || !(from.clone ?? from.device !== "cdrom") ? (splitReference(from.source)?.pool ?? "") : pool;
    const format = ["", "qcow2"].includes(from.format) ? chooseFormat(context.findPool?.(storedIn), from.format) : from.format;
    return validateDisk({ ...from, pool, format }, `${key}[${i}]`, taken, errors);
  });
}

export function isImageCopy({ image, device, clone }: DiskInput): boolean {
  return image !== "" && device !== "cdrom" && clone !== false;
}

/** A disk that attaches an existing volume takes what it leaves out from the volume's row. */
function resolveDiskVolume(disk: DiskInput, field: string, errors: Validator, { vmId, findVolume }: DefinitionContext): DiskInput {
  if (disk.volumeId === "" || findVolume === undefined) return disk;
  const volume = findVolume(disk.volumeId);
  if (volume === undefined) {
    errors.add(`${field}.volume-id`, `volume ${quote(disk.volumeId)} not found; list volumes with \`roost volume list\``);
    return disk;
  }
  const { id, pool, format, sizeBytes, standalone = false } = volume;
  if (volume.vmId === vmId && !standalone) return { ...disk, volumeId: id };
  const known = { pool: disk.pool || pool, format: disk.format || (format ?? ""), sizeBytes: disk.sizeBytes || (sizeBytes ?? 0) };
  return { ...disk, ...known, volumeId: id };
}

/** An image is another name for the source. */
function resolveDiskSource(disk: DiskInput, field: string, errors: Validator, { images = new Map() }: DefinitionContext): DiskInput {
  if (disk.image === "") return disk;
  if (disk.source !== "") errors.add(`${field}.image`, "expected either an image or a source, not both");
  const source = images.get(disk.image);
  if (source !== undefined) return { ...disk, source };
  const known =
    images.size === 0 ? "import one with `roost image import`" : `available: ${[...images.keys()].toSorted().slice(0, 20).join(", ")}`;
  const way = KNOWN_IMAGES.has(disk.image)
    ? `; import it first with \`roost image import ${disk.image}\``
    : `${didYouMean(disk.image, [...images.keys()])}; ${known}`;
  errors.add(`${field}.image`, `image ${quote(disk.image)} not found${way}`);
  // A valid placeholder, to avoid follow-up errors about a missing source.
  return { ...disk, source: [...images.values()][0] ?? "default/unknown" };
}

function validateDisk(disk: DiskInput, field: string, taken: Map<string, number>, errors: Validator): DiskDefinition {
  const device = errors.choice(`${field}.device`, disk.device, VM_CHOICES.diskDevice, "disk");
  const cdrom = device === "cdrom";
  const { source, sizeBytes: size } = disk;
  if (source !== "") errors.reference(`${field}.source`, source);
  const pool = disk.pool !== "" ? disk.pool : (splitReference(source)?.pool ?? "");
  if (pool === "") errors.add(`${field}.pool`, "expected a pool name");
  else if (!isValidName(pool)) errors.add(`${field}.pool`, `expected a pool name, not ${quote(pool)}`);
  // A read-only medium needs no copy of its own.
  const clone = disk.clone ?? !cdrom;
  if (source === "" && cdrom) errors.add(`${field}.source`, "expected an image as POOL/FILE; a CD-ROM drive cannot be empty");
  if (source === "" && !cdrom && disk.clone === false) errors.add(`${field}.source`, "expected POOL/FILE, because clone is false");
  if (source === "" && !cdrom && size === 0 && disk.volumeId === "")
    errors.add(`${field}.size`, "expected a size, because the disk has no source");
  if (source !== "" && !clone && size !== 0)
    errors.add(`${field}.size`, "cannot be set for a source that is used in place (`clone: false`)");
  if (size < 0 || size > MAX_DISK_BYTES || !Number.isSafeInteger(size)) errors.add(`${field}.size`, "expected a size of at most 1024 TiB");
  else if (size % 512 !== 0)
    errors.add(
      `${field}.size`,
      `expected a multiple of 512 bytes, not ${size}B; use a binary unit, such as ${Math.ceil(size / 2 ** 20)}MiB`,
    );
  const bus = errors.choice(`${field}.bus`, disk.bus, VM_CHOICES.diskBus, cdrom ? "sata" : "virtio");
  if (cdrom && bus === "virtio") errors.add(`${field}.bus`, "expected sata, scsi or ide for a CD-ROM drive");
  const format = errors.choice(`${field}.format`, disk.format, VM_CHOICES.diskFormat, cdrom ? "raw" : "qcow2");
  if (!clone && disk.policy !== null) errors.add(`${field}.policy`, "cannot be set for a source that is used in place");
  for (const zone of disk.policy?.zones ?? []) errors.name(`${field}.policy.zones`, zone);
  if (disk.shareable) {
    if (clone || source === "")
      errors.add(`${field}.shareable`, "requires a source with `clone: false`, because a disk owned by one VM cannot be shared");
    if (format !== "raw") errors.add(`${field}.shareable`, "requires `format: raw`, because two writers would corrupt a qcow2 file");
    if (cdrom || disk.readonly) errors.add(`${field}.shareable`, "only applies to writable disks; read-only disks can always be shared");
  }
  return {
    ...(disk.volumeId === "" ? {} : { volumeId: disk.volumeId }),
    pool,
    source: source === "" ? null : source,
    sizeBytes: size === 0 ? null : size,
    clone,
    format,
    target: validateTarget(disk.target, bus, `${field}.target`, taken, errors),
    bus,
    device,
    readonly: cdrom || disk.readonly,
    ...(disk.shareable ? { shareable: true as const } : {}),
    cache: errors.choice(`${field}.cache`, disk.cache, VM_CHOICES.diskCache, "default"),
    ...toStoragePolicy(disk.policy),
  };
}

/**
 * The disk's position on the bus, expressed as the target that it would have had there. A disk keeps its target when its bus changes, because the
 * target identifies its data.
 */
function targetOnBus(bus: DiskDefinition["bus"], target: string): string {
  return TARGET_PREFIX[bus] + target.slice(2);
}

/** A target for another disk, whose position is free on every bus. The last one is left for the cloud-init seed. */
export function findFreeTarget(disks: readonly DiskDefinition[], bus: DiskDefinition["bus"]): string {
  const letter = "abcdefghijklmnopqrstuvwxy".split("").find((one) => !disks.some(({ target }) => target.endsWith(one)));
  if (letter === undefined) throw precondition("the VM has no free position for another disk", "first detach one of its disks");
  return TARGET_PREFIX[bus] + letter;
}

function validateTarget(target: string, bus: DiskDefinition["bus"], field: string, taken: Map<string, number>, errors: Validator): string {
  const prefix = TARGET_PREFIX[bus];
  if (target !== "") {
    if (!/^(?:vd|sd|hd)[a-z]$/.test(target)) errors.add(field, `expected a name such as ${prefix}a, not ${quote(target)}`);
    return target;
  }
  for (let letter = 0; letter < 26; letter++) {
    const free = prefix + String.fromCharCode(97 + letter);
    if (taken.has(free)) continue;
    taken.set(free, -1);
    return free;
  }
  errors.add(field, `expected at most 26 disks on the ${bus} bus`);
  return `${prefix}a`;
}

function validateContext(value: ReceivedDefinition["context"], key: string, errors: Validator): ContextDefinition | undefined {
  if (value === null) return undefined;
  const checked = validateGuestContext(value);
  for (const { field, message } of checked.faults) errors.add(`${key}.${field}`, message);
  return checked.context;
}

type DiskInput = ReceivedDefinition["disks"][number];
type NicInput = ReceivedDefinition["nics"][number];

/** Defaults to one NIC, if there is a default network. */
function nicsOrDefault({ nics, noNics }: ReceivedDefinition, { network = null }: DefinitionContext): NicInput[] {
  return nics.length > 0 || noNics || network === null
    ? nics
    : [{ network, ip: "", bridge: "", mac: "", model: "", script: "", allowedAddresses: [] }];
}

function validateNics(nics: readonly NicInput[], key: string, errors: Validator, context: DefinitionContext): NicDefinition[] {
  if (nics.length > VM_LIMITS.nics) errors.add(key, `expected at most ${VM_LIMITS.nics} NICs, not ${nics.length}`);
  const seen = new Map<string, number>();
  return nics.map((nic, i) => {
    const place = {
      ...validateNicAttachment(nic, `${key}[${i}]`, errors, context),
      ...(nic.script === "" ? {} : { script: nic.script }),
      ...(nic.allowedAddresses.length > 0 && { allowedAddresses: [...new Set(nic.allowedAddresses)] }),
    };
    if (nic.script !== "" && !isScriptName(nic.script))
      errors.add(`${key}[${i}].script`, `expected the name of a file in the nodes' nic-scripts directory, not ${quote(nic.script)}`);
    const model = errors.choice(`${key}[${i}].model`, nic.model, VM_CHOICES.nicModel, "virtio");
    // On a network, the MAC address is derived from the IP address.
    if (nic.mac === "" && place.network !== undefined) return { ...place, mac: "", model };
    const mac = nic.mac === "" ? generateMac(context.vmId, i) : nic.mac.toLowerCase();
    if (!isUnicastMac(mac)) errors.add(`${key}[${i}].mac`, `expected a unicast MAC address such as 52:54:00:12:34:56, not ${quote(mac)}`);
    const other = seen.get(mac);
    if (other !== undefined) errors.add(`${key}[${i}].mac`, `${quote(mac)} is already used by ${key}[${other}]`);
    seen.set(mac, i);
    return { ...place, mac, model };
  });
}

/** A plain file name, which cannot escape its directory. */
export function isScriptName(name: string): boolean {
  return /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/.test(name);
}

/** A NIC attaches to a virtual network, optionally with an address, or to a host bridge. */
function validateNicAttachment(
  { network: value, ip, bridge }: NicInput,
  field: string,
  errors: Validator,
  context: DefinitionContext,
): Pick<NicDefinition, "network" | "ip" | "bridge"> {
  const network = value === "" && bridge === "" ? (context.network ?? "") : value;
  if (network !== "") {
    if (!isValidName(network)) errors.add(`${field}.network`, `expected a network name, not ${quote(network)}`);
    if (ip !== "" && parseIp(ip) === null) errors.add(`${field}.ip`, `expected an IPv4 address such as 10.0.0.7, not ${quote(ip)}`);
    return { network, ...(ip === "" ? {} : { ip }), bridge };
  }
  if (!isBridgeName(bridge))
    errors.add(`${field}.bridge`, `expected the name of a bridge on the node${bridge === "" ? "" : `, not ${quote(bridge)}`}`);
  if (isNetworkBridge(bridge))
    errors.add(
      `${field}.bridge`,
      `${bridge} belongs to a virtual network; set \`network\` instead (find its name with \`roost network list -o wide\`)`,
    );
  if (ip !== "")
    errors.add(
      `${field}.ip`,
      "requires `network`; to assign addresses on a host bridge, create a network with `roost network create --bridge`",
    );
  return { bridge };
}

/** Checks labels of VMs and of nodes: the same rules apply to both. */
export function validateLabels(labels: Record<string, string>, field: string): Violation[] {
  const violations: Violation[] = [];
  const entries = Object.entries(labels);
  if (entries.length > VM_LIMITS.labels)
    violations.push({ field, message: `expected at most ${VM_LIMITS.labels} labels, not ${entries.length}` });
  for (const [key, value] of entries) {
    if (!/^[a-z0-9](?:[a-z0-9._/-]{0,61}[a-z0-9])?$/.test(key)) {
      violations.push({
        field: `${field}.${key.slice(0, 80)}`,
        message: "expected a key of 1 to 63 lowercase letters, digits, dots, slashes or dashes",
      });
    }
    if (value.length > 255 || !isPrintable(value)) {
      violations.push({ field: `${field}.${key.slice(0, 80)}`, message: "expected a value of at most 255 characters on one line" });
    }
  }
  return violations;
}

function validateLabelsField(value: Record<string, string>, key: string, errors: Validator): Record<string, string> {
  errors.all.push(...validateLabels(value, key));
  // Sort them, so that the same labels give the same bytes in the replicated state.
  return Object.fromEntries(Object.entries(value).toSorted(([a], [b]) => (a < b ? -1 : 1)));
}

function validateHa(value: ReceivedDefinition["ha"], key: string, errors: Validator): HaDefinition {
  const priority = value?.priority ?? 0;
  if (!Number.isSafeInteger(priority) || priority < 0 || priority > MAX_PRIORITY) {
    errors.add(`${key}.priority`, `expected a whole number from 0 to ${MAX_PRIORITY}, not ${priority}`);
  }
  // Older manifests use `stop`.
  const loss = value?.onQuorumLoss === "stop" ? "" : (value?.onQuorumLoss ?? "");
  return {
    enabled: value?.enabled ?? null,
    priority,
    onQuorumLoss: loss === "" ? "stop" : errors.choice(`${key}.on-quorum-loss`, loss, VM_CHOICES.onQuorumLoss, "freeze"),
    ...(value?.maxLoss && { maxLoss: normalizeMaxLoss(value.maxLoss, (message) => errors.add(`${key}.max-loss`, message)) }),
    ...(value?.replicaNode && { replicaNode: errors.name(`${key}.replica-node`, value.replicaNode) }),
  };
}
