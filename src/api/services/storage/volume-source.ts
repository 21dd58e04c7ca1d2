/** Where the data of a new volume come from, as callers say it: a file of a node, an address or an upload. */
import { RoostError, type Violation } from "../../../base/errors.ts";
import { isPrintable } from "../../../base/text/sanitize.ts";
import { isUrlSource, parseUploadSource, type Volume } from "../../../model/storage/volume.ts";
import { DEFAULT_VDC } from "../../../model/vm/vm.ts";
import { requireStrongAuth } from "../../auth/authorize.ts";
import type { CallContext } from "../../context.ts";

const MAX_SOURCE_LENGTH = 4_096;

/** Throws `invalid` with all faults, or `denied` if an old session wants a file of a node. */
export function parseVolumeSource(
  { identity }: CallContext,
  { path, checksum }: { path: string; checksum: string },
): Pick<Volume, "source" | "checksum" | "vdc"> {
  validateSource(path, checksum);
  // A copy of the node's keys could be downloaded as an image.
  if (isFile(path) && identity.kind === "user") requireStrongAuth(identity, "copying a file of a node", "recent");
  return { source: path, vdc: DEFAULT_VDC, ...(checksum === "" ? {} : { checksum: checksum.toLowerCase().replace(/^.*:/, "") }) };
}

function isFile(source: string): boolean {
  return !isUrlSource(source) && parseUploadSource(source) === null;
}

function validateSource(source: string, checksum: string): void {
  const violations = isUrlSource(source) ? validateUrl(source, checksum) : [];
  if (isFile(source) && (!source.startsWith("/") || source.length > MAX_SOURCE_LENGTH || !isPrintable(source)))
    violations.push({
      field: "path",
      message: "expected the absolute path of an image on the node, such as /srv/debian-12.qcow2, or its address, https://...",
    });
  if (isFile(source) && checksum !== "")
    violations.push({ field: "checksum", message: "expected none: a file of a node is copied as it is" });
  violations.push(...validateChecksum(checksum));
  if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
}

export function validateChecksum(checksum: string): Violation[] {
  if (checksum === "" || /^(?:(?:sha256:)?[0-9a-f]{64}|(?:sha512:)?[0-9a-f]{128})$/i.test(checksum)) return [];
  return [{ field: "checksum", message: "expected a sha256 (64 hexadecimal digits) or a sha512 (128)" }];
}

function validateUrl(address: string, checksum: string): Violation[] {
  if (address.length > MAX_SOURCE_LENGTH || !isPrintable(address) || !URL.canParse(address))
    return [{ field: "path", message: "expected an address such as https://example.org/debian-13.qcow2" }];
  const { protocol, username, password } = new URL(address);
  const violations: Violation[] = [];
  if (username !== "" || password !== "")
    violations.push({ field: "path", message: "expected an address without a password: everybody who may list volumes sees it" });
  if (protocol === "http:" && checksum === "")
    violations.push({
      field: "checksum",
      message: "expected one for an http:// address: anybody on the way can change the image. Or use https://",
    });
  return violations;
}
