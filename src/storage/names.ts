/** Names of volumes, and the references to them that users write. This is the first defense against path traversal. The second is `realpath` in the driver. */
import { invalid } from "../base/errors.ts";

// No leading dot, so that `.`, `..` and the pool's own files (marker, unfinished copies) cannot be named. No colon or comma, because QEMU reads them
// as protocols and options.
const SEGMENT = /^[A-Za-z0-9_][A-Za-z0-9._+@=-]{0,199}$/;
const MAX_DEPTH = 4;

/** True for a relative path of plain segments, `alpine.qcow2` or `images/alpine.qcow2`. */
export function isFileName(name: string): boolean {
  const segments = name.split("/");
  return segments.length <= MAX_DEPTH && segments.every((segment) => SEGMENT.test(segment));
}

/** Throws `invalid` on `name` unless `isFileName`. */
export function checkFileName(name: string): void {
  if (!isFileName(name)) {
    throw invalid(
      "name",
      `${JSON.stringify(name)} is not a valid file name in a pool`,
      `use letters, digits and . _ + @ = -, with no leading dots and at most ${MAX_DEPTH - 1} directory levels, such as images/alpine.qcow2`,
    );
  }
}

/** Volumes that roost makes are directly in the pool's directory. Throws `invalid`. */
export function checkVolumeName(name: string): void {
  checkFileName(name);
  if (name.includes("/"))
    throw invalid("name", `${JSON.stringify(name)}: volumes must be created at the top level of a pool, not in a subdirectory`);
}

/** Divides `POOL/FILE` into its parts. Throws `invalid` on `name`. */
export function parseVolumeReference(reference: string): { pool: string; file: string } {
  const slash = reference.indexOf("/");
  if (slash <= 0 || slash === reference.length - 1) {
    throw invalid("name", `${JSON.stringify(reference)} is not a valid volume reference`, "use POOL/FILE, such as default/alpine.qcow2");
  }
  const file = reference.slice(slash + 1);
  checkFileName(file);
  return { pool: reference.slice(0, slash), file };
}
