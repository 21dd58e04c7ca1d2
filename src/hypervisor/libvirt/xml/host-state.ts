/** Where libvirt keeps the UEFI variables and the TPM state of an adopted VM. They are files of its host, outside any pool. */
import { ANY_ERROR, ignoring } from "../../../base/failures.ts";
import type { Firmware } from "../../../model/vm/vm.ts";
import { childElements, type Element, findChild, getAttributes, parseDomain, tagName, textContent } from "./elements.ts";

export interface HostState {
  /** `path` is null if the variables are not in a raw or qcow2 file. */
  uefi?: { firmware: Firmware; path: string | null; format: "raw" | "qcow2" };
  /** `path` is swtpm's permanent state. It is null for a physical TPM, an encrypted one, or version 1.2. */
  tpm?: { path: string | null };
}

/** libvirt's default (libvirt.org/formatdomain.html, "TPM device"). */
const TPM_DIR = "/var/lib/libvirt/swtpm";

/** @param uuid that of the domain */
export function findHostState(hardware: string | undefined, uuid: string): HostState {
  const domain = hardware === undefined ? undefined : ignoring(ANY_ERROR, () => parseDomain(hardware));
  if (!domain) return {};
  const os = findChild(domain, "os");
  const tpm = childElements(findChild(domain, "devices")).find((device) => tagName(device) === "tpm");
  return { ...(os !== undefined && isUefi(os) && { uefi: findVariables(os) }), ...(tpm !== undefined && { tpm: findTpmState(tpm, uuid) }) };
}

export function isUefi(os: Element): boolean {
  return getAttributes(os)["@_firmware"] === "efi" || getAttributes(findChild(os, "loader"))["@_type"] === "pflash";
}

function findVariables(os: Element): NonNullable<HostState["uefi"]> {
  const nvram = findChild(os, "nvram");
  const path = textContent(nvram) || (getAttributes(nvram && findChild(nvram, "source"))["@_file"] ?? "");
  return {
    firmware: getAttributes(findChild(os, "loader"))["@_secure"] === "yes" ? "uefi-secure" : "uefi",
    path: path.startsWith("/") ? path : null,
    format: getAttributes(nvram)["@_format"] === "qcow2" ? "qcow2" : "raw",
  };
}

function findTpmState(tpm: Element, uuid: string): NonNullable<HostState["tpm"]> {
  const backend = findChild(tpm, "backend");
  const { "@_type": type, "@_version": version = "2.0" } = getAttributes(backend);
  if (backend === undefined || type !== "emulator" || version !== "2.0" || findChild(backend, "encryption") !== undefined)
    return { path: null };
  const { "@_type": layout, "@_path": path = `${TPM_DIR}/${uuid}/tpm2` } = getAttributes(findChild(backend, "source"));
  return { path: layout === "file" ? path : `${path}/tpm2-00.permall` };
}
