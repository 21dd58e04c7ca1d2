/**
 * Reads the format and size of a file in a directory pool. A guest controls every byte of a raw disk and can forge any header, so a file that is known
 * to be raw, by its name or from the cluster's records, is never probed.
 */
import { join } from "node:path";
import { lstatExact, open, resolveLinks } from "../../base/files/no-follow.ts";
import { notFound, nullIfMissing } from "../../base/errors.ts";
import { errorCode } from "./errors.ts";
import { foreignFormatError, type ImageHeader, rawHeader, readImageHeader } from "../images/header.ts";
import type { VolumeInfo } from "../pool.ts";

/** A regular file inside the pool, links resolved. */
export interface VolumeFile {
  path: string;
  header: ImageHeader;
  allocatedBytes: number;
}

/** Returns the real paths of those files, so that a symbolic link cannot give a raw disk a second, unrecorded name. */
export async function resolveFiles(directory: string, names: readonly string[]): Promise<Set<string>> {
  const paths = new Set<string>();
  for (const name of names) {
    try {
      paths.add(await resolveLinks(join(directory, name)));
    } catch (error) {
      if (!["ENOTDIR", "ELOOP", "ENAMETOOLONG", "EACCES"].includes(errorCode(error))) throw error;
    }
  }
  return paths;
}

/** @param name for messages */
export async function inspectVolumeFile(path: string, name: string, isRaw: boolean): Promise<VolumeFile> {
  await using handle = await nullIfMissing(open(path, "r"));
  if (handle === null) throw notFound("file", name);
  const { blocks, size } = await handle.stat();
  const header = isRaw || path.endsWith(".raw") ? rawHeader(size) : await readImageHeader(handle, size);
  return { path, header, allocatedBytes: blocks * 512 };
}

export function toVolumeInfo(name: string, found: VolumeFile): VolumeInfo {
  const { header, allocatedBytes } = found;
  if (header.format === "foreign") throw foreignFormatError(name, header.name);
  return {
    name,
    format: header.format,
    sizeBytes: header.sizeBytes,
    allocatedBytes,
    ...(header.hasBitmaps === true && { hasBitmaps: true }),
  };
}

/** Identifies the file and its last modification. */
export async function fileStamp(path: string): Promise<string> {
  const { ino, mtimeNs, size } = await lstatExact(path);
  return `${ino} ${mtimeNs} ${size}`;
}
