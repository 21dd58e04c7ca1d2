/** The UEFI firmware for VMs, from Debian's package `ovmf`. */
import { existsSync } from "node:fs";
import type { Firmware } from "../model/vm/vm.ts";

/** `code`: the firmware image that all VMs share. `settings`: the NVRAM template, which has Microsoft's keys for Secure Boot. */
export const FIRMWARE_FILES: Readonly<Record<Firmware, { code: string; settings: string }>> = {
  uefi: { code: "/usr/share/OVMF/OVMF_CODE_4M.fd", settings: "/usr/share/OVMF/OVMF_VARS_4M.fd" },
  "uefi-secure": { code: "/usr/share/OVMF/OVMF_CODE_4M.ms.fd", settings: "/usr/share/OVMF/OVMF_VARS_4M.ms.fd" },
};

/** The size of each `settings` file. */
export const FIRMWARE_SETTINGS_BYTES = 528 * 1_024;

/** The firmware types available on this host, sorted. */
export function installedFirmwares(): Firmware[] {
  const all = Object.entries(FIRMWARE_FILES) as [Firmware, { code: string; settings: string }][];
  return all.flatMap(([firmware, { code, settings }]) => (existsSync(code) && existsSync(settings) ? [firmware] : []));
}
