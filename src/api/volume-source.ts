/** Where the data of a new volume come from, as callers say it: a file of a node, an address or an upload. */
import { RoostError, type Violation } from "../base/errors.ts";
import { isPlain } from "../base/plain-text.ts";
import { isAddress, uploadOf, type Volume } from "../model/storage/volume.ts";
import { DEFAULT_VDC } from "../model/vm.ts";
import { requireProof } from "./auth.ts";
import type { CallContext } from "./context.ts";

const MAX_SOURCE = 4_096;

/** Throws `invalid` with all faults, or `denied` if an old session wants a file of a node. */
export function newSource(
  { identity }: CallContext,
  { path, checksum }: { path: string; checksum: string },
): Pick<Volume, "source" | "checksum" | "vdc"> {
  checkSource(path, checksum);
  // A copy of the node's keys could be downloaded as an image.
  if (isFile(path) && identity.kind === "user") requireProof(identity, "copying a file of a node", "recent");
  return { source: path, vdc: DEFAULT_VDC, ...(checksum === "" ? {} : { checksum: checksum.toLowerCase().replace(/^.*:/, "") }) };
}

function isFile(source: string): boolean {
  return !isAddress(source) && uploadOf(source) === null;
}

function checkSource(source: string, checksum: string): void {
  const faults = isAddress(source) ? addressFaults(source, checksum) : [];
  if (isFile(source) && (!source.startsWith("/") || source.length > MAX_SOURCE || !isPlain(source)))
    faults.push({
      field: "path",
      message: "expected the absolute path of an image on the node, such as /srv/debian-12.qcow2, or its address, https://...",
    });
  if (isFile(source) && checksum !== "") faults.push({ field: "checksum", message: "expected none: a file of a node is copied as it is" });
  faults.push(...checksumFaults(checksum));
  if (faults.length > 0) throw new RoostError({ kind: "invalid", violations: faults });
}

export function checksumFaults(checksum: string): Violation[] {
  if (checksum === "" || /^(?:(?:sha256:)?[0-9a-f]{64}|(?:sha512:)?[0-9a-f]{128})$/i.test(checksum)) return [];
  return [{ field: "checksum", message: "expected a sha256 (64 hexadecimal digits) or a sha512 (128)" }];
}

function addressFaults(address: string, checksum: string): Violation[] {
  if (address.length > MAX_SOURCE || !isPlain(address) || !URL.canParse(address))
    return [{ field: "path", message: "expected an address such as https://example.org/debian-13.qcow2" }];
  const { protocol, username, password } = new URL(address);
  const faults: Violation[] = [];
  if (username !== "" || password !== "")
    faults.push({ field: "path", message: "expected an address without a password: everybody who may list volumes sees it" });
  if (protocol === "http:" && checksum === "")
    faults.push({
      field: "checksum",
      message: "expected one for an http:// address: anybody on the way can change the image. Or use https://",
    });
  return faults;
}
