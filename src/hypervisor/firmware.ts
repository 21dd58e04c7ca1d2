/** The UEFI firmware for VMs, from Debian's package `ovmf`. */
import { existsSync } from "node:fs";
import type { Firmware } from "../model/vm/vm.ts";

/** `code`: the program, which all VMs share. `settings`: what each VM's own settings are copied from. With secure boot they have Microsoft's keys. */
export const FIRMWARE_FILES: Readonly<Record<Firmware, { code: string; settings: string }>> = {
  uefi: { code: "/usr/share/OVMF/OVMF_CODE_4M.fd", settings: "/usr/share/OVMF/OVMF_VARS_4M.fd" },
  "uefi-secure": { code: "/usr/share/OVMF/OVMF_CODE_4M.ms.fd", settings: "/usr/share/OVMF/OVMF_VARS_4M.ms.fd" },
};

/** What VMs can have on this host, sorted. */
export function installedFirmwares(): Firmware[] {
  const all = Object.entries(FIRMWARE_FILES) as [Firmware, { code: string; settings: string }][];
  return all.flatMap(([firmware, { code, settings }]) => (existsSync(code) && existsSync(settings) ? [firmware] : []));
}
