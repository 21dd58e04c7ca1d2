/** An upload is one file, so a vmdk that consists of several travels as a tar archive, with its descriptor first. */
import { basename, dirname } from "node:path";
import type { Writable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { pack } from "tar-stream";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { resolveLinks } from "../../base/files/no-follow.ts";
import { detectForeignFormat } from "../images/validate-content.ts";
import { findFile, listDirectory, readBytes, streamRange } from "./source.ts";
import { readVmdkChain, rejectStaleBase } from "./vmdk.ts";
import { rejectHyperVExport, rejectUnusableHyperVDisk } from "./hyper-v.ts";

/** Checks a local image before it is uploaded. Returns an archive of its files, or null if it is a single file. */
export async function packVmdk(path: string): Promise<AsyncIterable<Uint8Array> | null> {
  await rejectHyperVExport(path);
  const file = await findFile(await resolveLinks(path).catch(ignore(ANY_ERRNO, path)));
  if (file === null) return null;
  const name = basename(file.path);
  const siblings = listDirectory(dirname(file.path));
  await rejectStaleBase(name, siblings);
  await rejectUnusableHyperVDisk({ name, file, siblings });
  const start = await readBytes(file, 0, 512);
  if (detectForeignFormat(start, start) !== "vmdk") return null;
  const chain = await readVmdkChain({ name, file, siblings });
  const names = new Set(chain.flatMap((layer) => [layer.name, ...layer.extents.map((extent) => basename(extent.file.path))]));
  if (names.size === 1) return null;
  const archive = pack();
  const fill = async (): Promise<void> => {
    for (const one of names) {
      const range = (await siblings.find(one))!;
      // The first name marks the archive, and must fit into a plain tar header.
      await pipeline(streamRange(range), archive.entry({ name: one === name ? "_.vmdk" : one, size: range.length }) as unknown as Writable);
    }
    archive.finalize();
  };
  fill().catch((error: Error) => archive.destroy(error));
  return archive as AsyncIterable<Uint8Array>;
}
