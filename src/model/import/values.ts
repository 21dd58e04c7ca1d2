/** Parses the values that all description formats have in common. Anything malformed becomes null. */
import type { ForeignVm } from "./foreign-vm.ts";

export function parseCount(text: string | undefined): number | null {
  return /^\d{1,16}$/.test(text ?? "") && Number.isSafeInteger(Number(text)) ? Number(text) : null;
}

/** Accepts any separators, or none. */
export function parseMac(text: string | undefined): string | null {
  const hex = (text ?? "").toLowerCase().replaceAll(/[:.-]/g, "");
  return /^[0-9a-f]{12}$/.test(hex) ? hex.replaceAll(/..(?!$)/g, "$&:") : null;
}

export function parseUuid(text: string | undefined): string | null {
  const hex = (text ?? "").toLowerCase().replaceAll(/[\s{}-]/g, "");
  // SMBIOS reserves all zeros and all ones for "not set".
  if (!/^[0-9a-f]{32}$/.test(hex) || /^(?:0+|f+)$/.test(hex)) return null;
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** Decodes escapes such as `%C3%A9`. Text that is not valid in this encoding is returned as it is. */
export function decodePercent(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

const LINUX =
  /linux|ubuntu|debian|rhel|red ?hat|cent ?os|fedora|sles|suse|alma|rocky|coreos|flatcar|asianux|mandr|gentoo|^oracle(?!.*solaris)/i;

/** Takes a guest type such as `rhel9_64Guest`, or a description such as "Microsoft Windows Server 2019". */
export function classifyOs(guestType: string): ForeignVm["os"] {
  const text = guestType.slice(0, 200);
  if (/\bwin|windows|longhorn/i.test(text)) return "windows";
  // Photon OS has a kernel for VMware that lacks the virtio drivers, so it must keep its hardware.
  return LINUX.test(text) && !/photon/i.test(text) ? "linux" : "other";
}
