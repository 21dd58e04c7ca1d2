/** The state of the Create VM form, and the request that it produces. */
import type { CreateVmRequest, Nic, VmDefinition, VmDefinition__Output } from "../../gen/roost/v1/vm.ts";
import { invalid } from "../../base/errors.ts";
import { ignoring } from "../../base/failures.ts";
import { WINDOWS_PRESET } from "../../model/vm/hardware.ts";
import type { ApiError } from "../client/api.ts";
import { parsePairs } from "../forms/pairs.ts";
import type { Template__Output } from "../../gen/roost/v1/snapshot.ts";
import { joinCpus, splitCpus } from "../../model/vm/cpu-share.ts";
import { parseKeyLines } from "../../base/crypto/authorized-keys.ts";
import { listNumberedNames } from "../../model/vm/numbered-names.ts";
import { BRIDGE_PREFIX, readVlans } from "./host-bridges.ts";

/** An empty string leaves the choice to the cluster, or omits the setting. */
export interface Draft {
  name: string;
  /** Empty for one VM, whose name has no number. */
  count: string;
  /** Instead of an image. */
  template: string;
  templateVdc?: string;
  /** The template's definition. */
  inherited: VmDefinition__Output | null;
  /** Empty for a blank disk. */
  image: string;
  pool: string;
  /** The image in each CD drive. */
  cds: readonly string[];
  isWindows: boolean;
  firmware: string;
  tpm: boolean;
  /** Empty for QEMU. */
  hypervisor: string;
  cpus: number;
  cpuModel: string;
  memoryGib: number;
  diskGib: number;
  /** Empty for the networks of the template. A host bridge has `BRIDGE_PREFIX`. */
  network: string;
  ip: string;
  vlan: string;
  trunks: string;
  vdc: string;
  node: string;
  /** A cloud's name, or `any`. Empty: only hosts. */
  cloud: string;
  /** A cloud's name. Empty: the hosts. */
  target: string;
  /** See ../forms/pairs.ts. */
  labels: string;
  user: string;
  password: string;
  /** One public key per line. */
  sshKeys: string;
  userData: string;
  /** null until the user decides. See `wantsHa`. */
  ha: boolean | null;
  /** A duration such as `5m`, which turns on replication. */
  maxLoss: string;
  /** Empty, or `off`. */
  backup: string;
  quiesceTimeout: string;
}

/** Returns the values that change along with the guest OS. */
export function osDefaults(draft: Draft, isWindows: boolean): Partial<Draft> {
  if (!isWindows) return { isWindows, firmware: "bios", tpm: false };
  const { machine, least } = WINDOWS_PRESET;
  return {
    isWindows,
    firmware: machine.firmware,
    tpm: machine.tpm,
    memoryGib: Math.max(draft.memoryGib, least.memoryMib / 1024),
    diskGib: Math.max(draft.diskGib, least.diskBytes / 2 ** 30),
  };
}

/** Returns the values that change when a template is picked. */
export function templateDefaults({ name, vdc, definition, disks }: Template__Output): Partial<Draft> {
  const size = {
    cpus: joinCpus(definition ?? { cpus: 1 }),
    memoryGib: (definition?.memoryMib ?? 0) / 1024,
    diskGib: (disks[0]?.sizeBytes ?? 0) / 2 ** 30,
  };
  return { template: name, templateVdc: vdc, inherited: definition, image: "", network: "", vdc, ...size };
}

/** Returns the values that change when an image is picked. An empty name stands for a blank disk. */
export function imageDefaults({ network }: Draft, image: string): Partial<Draft> {
  return { template: "", inherited: null, image, network: network || "default" };
}

/** The names count too, because the content of some images is unknown, and some installers have only a UDF file system. */
export function isInstaller({ name, source, isIso = false }: { name: string; source: string; isIso?: boolean }): boolean {
  return isIso || /\.iso(\.(gz|xz|zst))?(\?|$)/i.test(source) || /(^|[-.])iso$/.test(name);
}

export function hasCloudInit({ image, template }: Draft): boolean {
  return image !== "" || template !== "";
}

export function wantsHa({ ha, inherited }: Draft): boolean {
  return ha ?? inherited?.ha?.enabled ?? true;
}

/** The template turns HA on or off, instead of leaving that to the VM's storage. */
export function inheritsHa({ inherited }: Draft): boolean {
  return typeof inherited?.ha?.enabled === "boolean";
}

export function isOnBridge({ network }: Draft): boolean {
  return network.startsWith(BRIDGE_PREFIX);
}

/** @throws RoostError `invalid` */
export function listNames(draft: Draft): string[] {
  return listNumberedNames(draft.name, draft.count.trim() || undefined, { ip: toNic(draft).ip ?? undefined });
}

/** `web`, or `web-1 to web-20`. */
export function describeNames(draft: Draft): string {
  const names = ignoring("invalid", () => listNames(draft)) ?? [draft.name];
  return names.length === 1 ? names[0]! : `${names[0]} to ${names.at(-1)}`;
}

export const SIZES: readonly { cpus: number; memoryGib: number }[] = [
  { cpus: 1, memoryGib: 1 },
  { cpus: 2, memoryGib: 2 },
  { cpus: 2, memoryGib: 4 },
  { cpus: 4, memoryGib: 8 },
];

/** Leaves out the fields that the draft's other choices hide. @throws RoostError `invalid` */
export function toRequest(draft: Draft): CreateVmRequest {
  // The API takes zero to mean its default.
  if (draft.cpus <= 0) throw invalid("cpus", "expected more than 0 CPUs");
  if (Math.round(draft.memoryGib * 1024) <= 0) throw invalid("memory", "expected more than 0 GiB of memory");
  return {
    definitions: toDefinitions(draft),
    ...(draft.node !== "" && draft.target === "" && { node: draft.node }),
    ...(draft.template !== "" && { template: nameTemplate(draft) }),
    ...(hasCloudInit(draft) && draft.password !== "" && { password: draft.password }),
  };
}

/** In another vdc, the API accepts a tenant's template only if its owner is named. */
function nameTemplate({ template, templateVdc = "default", vdc }: Draft): string {
  return templateVdc === "default" || templateVdc === vdc ? template : `${templateVdc}/${template}`;
}

function toContext({ user, sshKeys, userData }: Draft): NonNullable<VmDefinition["context"]> {
  const keys = parseKeyLines(sshKeys);
  return {
    ...(user.trim() !== "" && { user: user.trim() }),
    ...(keys.length > 0 && { sshKeys: keys }),
    ...(userData.trim() !== "" && { userData }),
  };
}

function toLocation({ target, cloud }: Draft): Pick<VmDefinition, "target" | "clouds"> {
  return target === "" ? { ...(cloud !== "" && { clouds: [cloud] }) } : { target };
}

function toHa(draft: Draft): Pick<VmDefinition, "ha"> {
  const maxLoss = draft.maxLoss.trim();
  const enabled = wantsHa(draft);
  const ha = { ...((!enabled || inheritsHa(draft)) && { enabled }), ...(maxLoss !== "" && { maxLoss }) };
  return Object.keys(ha).length === 0 ? {} : { ha };
}

/** @throws RoostError `invalid` */
function toNic(draft: Draft): Nic {
  const { network } = draft;
  const ip = draft.ip.trim();
  if (!isOnBridge(draft)) return { ...(network !== "" && { network }), ...(ip !== "" && { ip }) };
  const { vlan, trunks } = readVlans({ vlan: draft.vlan.trim(), trunks: draft.trunks });
  return { bridge: network.slice(BRIDGE_PREFIX.length), ...(vlan !== 0 && { vlan }), ...(trunks.length > 0 && { trunks }) };
}

function toBackup({ backup, quiesceTimeout }: Draft): Pick<VmDefinition, "backup" | "quiesceTimeout"> {
  return { ...(backup !== "" && { backup }), ...(quiesceTimeout.trim() !== "" && { quiesceTimeout: quiesceTimeout.trim() }) };
}

/** The fields that override those of the template. */
function toOverrides(draft: Draft): VmDefinition {
  const { name, cpus, pool, vdc } = draft;
  const nic = toNic(draft);
  // The list replaces the template's, and an empty entry keeps the NIC at its position.
  const otherNics = draft.inherited?.nics.slice(1).map((): Nic => ({})) ?? [];
  const context = toContext(draft);
  return {
    name,
    ...splitCpus(cpus),
    memoryMib: Math.round(draft.memoryGib * 1024),
    disks: [{ ...(pool !== "" && { pool }), sizeBytes: Math.round(draft.diskGib * 2 ** 30) }],
    ...(Object.keys(nic).length > 0 && { nics: [nic, ...otherNics] }),
    ...(Object.keys(context).length > 0 && { context }),
    ...(draft.labels !== "" && { labels: parsePairs("labels", draft.labels) }),
    vdc,
    ...toLocation(draft),
    ...toHa(draft),
    ...toBackup(draft),
  };
}

/** @throws RoostError `invalid` */
export function toDefinitions(draft: Draft): VmDefinition[] {
  const definition = toDefinition(draft);
  return listNames(draft).map((name) => ({ ...definition, name }));
}

/** Omits defaults, to keep the definition short. */
function toDefinition(draft: Draft): VmDefinition {
  if (draft.template !== "") return toOverrides(draft);
  const { machine, disk, nic } = WINDOWS_PRESET;
  const first = {
    ...(draft.pool === "" ? {} : { pool: draft.pool }),
    ...(draft.image === "" ? {} : { image: draft.image }),
    sizeBytes: Math.round(draft.diskGib * 2 ** 30),
    ...(draft.isWindows ? disk : {}),
  };
  const cds = draft.cds.filter((image) => image !== "" && !hasCloudInit(draft)).map((image) => ({ image, device: "cdrom" }));
  const hasDefaultNic = draft.network === "default" && draft.ip.trim() === "" && !draft.isWindows;
  return {
    name: draft.name,
    ...splitCpus(draft.cpus),
    ...(draft.cpuModel.trim() !== "" && { cpu: { model: draft.cpuModel.trim() } }),
    memoryMib: Math.round(draft.memoryGib * 1024),
    disks: [first, ...cds],
    ...(hasDefaultNic ? {} : { nics: [{ ...toNic(draft), ...(draft.isWindows ? nic : {}) }] }),
    ...(draft.isWindows ? { os: machine.os, clock: machine.clock } : {}),
    ...(draft.firmware === "bios" ? {} : { firmware: draft.firmware }),
    ...(draft.tpm ? { tpm: true } : {}),
    ...(draft.hypervisor.trim() === "" ? {} : { hypervisor: draft.hypervisor.trim() }),
    ...(draft.image === "" ? {} : { context: toContext(draft) }),
    ...(draft.labels === "" ? {} : { labels: parsePairs("labels", draft.labels) }),
    ...(draft.vdc === "default" ? {} : { vdc: draft.vdc }),
    ...toLocation(draft),
    ...toHa(draft),
    ...toBackup(draft),
  };
}

/** Maps the field of a validation error to an input. The first match wins. */
const FIELD_PATTERNS: readonly [key: RegExp, place: DraftField][] = [
  [/^name/, "name"],
  [/^count/, "count"],
  [/^(cpus|cpu-share|memory)/, "size"],
  [/^cpu\./, "cpuModel"],
  [/^disks\[0\]\.(image|source)/, "image"],
  [/^disks\[0\]\.pool/, "pool"],
  [/^disks\[[1-9]/, "cd"],
  [/^(firmware|tpm|os|hypervisor)/, "machine"],
  [/^disks/, "disk"],
  [/^(nics\[0\]\.)?ip/, "ip"],
  [/^(nics\[0\]\.)?vlan/, "vlan"],
  [/^(nics\[0\]\.)?trunks/, "trunks"],
  [/^nics/, "network"],
  [/^node/, "node"],
  [/^clouds/, "cloud"],
  [/^target/, "target"],
  [/^ha\.max-loss/, "maxLoss"],
  [/^quiesce/, "quiesceTimeout"],
  [/^labels/, "labels"],
  [/^(context\.)?password/, "password"],
  [/^context\.user-data/, "userData"],
  [/^context\.user/, "user"],
  [/^context\.ssh-keys/, "sshKeys"],
];
export type DraftField = keyof Draft | "size" | "disk" | "cd" | "machine" | "other";

/** Each of several VMs can have its own. */
const MAX_ERRORS_PER_FIELD = 3;

export function fieldErrors(refusal: ApiError | null): ReadonlyMap<DraftField, string> {
  const errors = new Map<DraftField, Set<string>>();
  for (const { field, message } of refusal?.fields ?? []) {
    const key = field.replace(/^definitions\[\d+\]\.?/, "");
    const place = FIELD_PATTERNS.find(([pattern]) => pattern.test(key))?.[1] ?? "other";
    const text = place === "other" && key !== "" ? `${key}: ${message}` : message;
    errors.set(place, (errors.get(place) ?? new Set()).add(text));
  }
  return new Map([...errors].map(([place, texts]) => [place, [...texts].slice(0, MAX_ERRORS_PER_FIELD).join("; ")]));
}
