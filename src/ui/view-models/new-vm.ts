/** What the form for a new VM says, and the definition that says the same. */
import type { VmDefinition } from "../../gen/roost/v1/vm.ts";
import { WINDOWS_PRESET } from "../../model/vm/windows.ts";
import type { ApiError } from "../client/api.ts";

export interface Draft {
  name: string;
  /** Empty: an empty disk. */
  image: string;
  /** Where its disk is made. Empty: the API chooses. */
  pool: string;
  /** Images in its CD drives, without those that are empty texts. */
  cds: readonly string[];
  /** Windows needs other devices. */
  isWindows: boolean;
  firmware: "bios" | "uefi" | "uefi-secure";
  tpm: boolean;
  cpus: number;
  memoryGib: number;
  diskGib: number;
  network: string;
  vdc: string;
  /** A public key; empty: none. */
  sshKey: string;
  /** It runs again elsewhere if its node dies, if its disks allow it. */
  recovers: boolean;
}

/** What else the form says when somebody chooses Windows, or something else again. */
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

export const SIZES: readonly { cpus: number; memoryGib: number }[] = [
  { cpus: 1, memoryGib: 1 },
  { cpus: 2, memoryGib: 2 },
  { cpus: 2, memoryGib: 4 },
  { cpus: 4, memoryGib: 8 },
];

/** What is the default is not said, so that the definition stays short. */
export function toDefinition(draft: Draft): VmDefinition {
  const { machine, disk, nic } = WINDOWS_PRESET;
  const first = {
    ...(draft.pool === "" ? {} : { pool: draft.pool }),
    ...(draft.image === "" ? {} : { image: draft.image }),
    sizeBytes: Math.round(draft.diskGib * 2 ** 30),
    ...(draft.isWindows ? disk : {}),
  };
  const cds = draft.cds.filter((image) => image !== "").map((image) => ({ image, device: "cdrom" }));
  const isUsual = draft.network === "default" && !draft.isWindows;
  return {
    name: draft.name,
    cpus: draft.cpus,
    memoryMib: Math.round(draft.memoryGib * 1024),
    disks: [first, ...cds],
    ...(isUsual ? {} : { nics: [{ network: draft.network, ...(draft.isWindows ? nic : {}) }] }),
    ...(draft.isWindows ? { os: machine.os, clock: machine.clock } : {}),
    ...(draft.firmware === "bios" ? {} : { firmware: draft.firmware }),
    ...(draft.tpm ? { tpm: true } : {}),
    ...(draft.image === "" ? {} : { context: draft.sshKey.trim() === "" ? {} : { sshKeys: [draft.sshKey.trim()] } }),
    ...(draft.vdc === "default" ? {} : { vdc: draft.vdc }),
    ...(draft.recovers ? {} : { ha: { enabled: false } }),
  };
}

/** Where in the form the faults of a definition's key are shown. */
const FIELD_PATTERNS: readonly [key: RegExp, place: DraftField][] = [
  [/^name/, "name"],
  [/^(cpus|memory)/, "size"],
  [/^disks\[0\]\.(image|source)/, "image"],
  [/^disks\[0\]\.pool/, "pool"],
  [/^disks\[[1-9]/, "cd"],
  [/^(firmware|tpm|os)/, "machine"],
  [/^disks/, "disk"],
  [/^nics/, "network"],
  [/^context/, "key"],
];
export type DraftField = "name" | "image" | "size" | "disk" | "pool" | "cd" | "machine" | "network" | "key" | "other";

/** The faults that the API found, by their place in the form. */
export function fieldErrors(refusal: ApiError | null): ReadonlyMap<DraftField, string> {
  const errors = new Map<DraftField, string>();
  for (const { field, message } of refusal?.fields ?? []) {
    const key = field.replace(/^definitions\[0\]\.?/, "");
    const place = FIELD_PATTERNS.find(([pattern]) => pattern.test(key))?.[1] ?? "other";
    const text = place === "other" && key !== "" ? `${key}: ${message}` : message;
    errors.set(place, errors.has(place) ? `${errors.get(place)}; ${text}` : text);
  }
  return errors;
}
