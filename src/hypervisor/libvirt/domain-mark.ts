/**
 * Names and marks that connect a libvirt domain with one VM and generation. The name contains the generation, because a keeper can read it without
 * parsing XML, from a domain lookup or from QEMU's command line (`-name guest=NAME,…`). A migration can rename the domain on its target, so the name
 * can have the new generation.
 */
import type { DomainRef } from "../driver.ts";

/** The last group of the UUID is random in every UUID version that is in use. The first is not. */
function suffix(ref: DomainRef): string {
  return `-${ref.vmId.slice(-12)}-g${ref.generation}`;
}

/** `roost-<name>-<last 12 id digits>-g<generation>`. The name is truncated so that migration socket paths stay below 107 bytes. */
export function domainName(ref: DomainRef, vmName: string): string {
  const readable = vmName.replaceAll(/[^A-Za-z0-9._-]/g, "_").slice(0, 28);
  return `roost-${readable}${suffix(ref)}`;
}

/** A string that is unique to the command line of this domain's QEMU: the end of `guest=NAME`, and the option that follows it. */
export function processMark(ref: DomainRef): string {
  return `${suffix(ref)},debug-threads=on`;
}

/** True if `mark` was made for a domain of this name. */
export function nameHasMark(name: string, mark: string): boolean {
  return `${name},debug-threads=on`.endsWith(mark);
}

/** Finds the domain, with its name, to which a QEMU command line belongs. Null if it does not belong to roost. */
export function parseQemuArgv(argv: readonly string[]): (DomainRef & { name: string }) | null {
  const vmId = argv[argv.indexOf("-uuid") + 1];
  for (const argument of argv) {
    const found = /^guest=(roost-.*-([0-9a-f]{12})-g(\d+)),debug-threads=on/.exec(argument);
    if (found?.[1] !== undefined && found[2] === vmId?.slice(-12))
      return { vmId: vmId ?? "", generation: Number(found[3]), name: found[1] };
  }
  return null;
}

export function uuidBytes(uuid: string): Uint8Array {
  return Uint8Array.from(uuid.replaceAll("-", "").match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));
}

export function formatUuid(bytes: Uint8Array): string {
  const hex = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
  return [hex.slice(0, 8), hex.slice(8, 12), hex.slice(12, 16), hex.slice(16, 20), hex.slice(20)].join("-");
}
