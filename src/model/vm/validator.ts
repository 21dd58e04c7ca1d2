/** The checks that all parts of a VM definition share. */
import { addViolation, type Violation } from "../../base/errors.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { type checkRank, formatExpressionError } from "../expression/check.ts";
import type { Pool } from "../pool/pool.ts";
import type { Volume } from "../volume/volume.ts";
import { VM_LIMITS } from "./vm.ts";
import { formatDurationExact, parseDuration } from "../../base/units.ts";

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
  /** The VM is for a compute plugin, which gets only raw disks from shared pools. Set by `validateDefinition`. */
  isForPlugin?: boolean;
  /** The definition only describes disks to copy, and no VM gets it. So its fields need not suit each other. */
  isDiskList?: boolean;
  /** Image name → `POOL/FILE` to copy disks from. */
  images?: ReadonlyMap<string, string>;
  /** Targets of removed disks whose data still exists. They are not assigned to new disks. */
  existingTargets?: readonly string[];
  /** Finds a volume by its id or `POOL/FILE`. Absent: the disks that name one are complete already. */
  findVolume?: (text: string) => Volume | undefined;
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

export class Validator {
  readonly all: Violation[] = [];

  /** @throws RoostError `invalid` once there are many violations */
  add(field: string, message: string): void {
    addViolation(this.all, { field, message });
  }

  /** Returns the entries within the limit. The others are not worth checking. */
  list<T>(field: string, entries: readonly T[], max: number, what: string): readonly T[] {
    if (entries.length > max) this.add(field, `expected at most ${max} ${what}, not ${entries.length}`);
    return entries.slice(0, max);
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

  uuid(field: string, value: string): string {
    if (!isUuid(value.toLowerCase())) this.add(field, `expected a UUID such as 564d1a2b-3c4d-5e6f-7a8b-9c0d1e2f3a4b, not ${quote(value)}`);
    return value.toLowerCase();
  }

  /** Returns its usual spelling. Undefined if it is zero or invalid. */
  duration(field: string, value: string, maxMs: number): string | undefined {
    const parsed = parseDuration(value);
    if (parsed.ok && parsed.value <= maxMs) return parsed.value === 0 ? undefined : formatDurationExact(parsed.value);
    this.add(field, `expected a duration of at most ${formatDurationExact(maxMs)}, such as 30s`);
    return undefined;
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

export function quote(value: string): string {
  return JSON.stringify(value.length > 80 ? `${value.slice(0, 77)}…` : value);
}
