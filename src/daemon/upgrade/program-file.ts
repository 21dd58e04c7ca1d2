/** A roost release file: either the binary itself, or the Debian package that contains it. */
import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { link, mkdtemp, open, realpath, symlink } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { invalid, notFound } from "../../base/errors.ts";
import { tryParseJson } from "../../base/failures.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";
import type { ProgramVersion, Release } from "../../model/upgrade/release.ts";

export interface ProgramFile extends ProgramVersion, AsyncDisposable {
  /** Path of the binary, unpacked if it came in a package. */
  program: string;
  /** Path of the package for apt-get; null for a standalone binary. */
  package: string | null;
}

export interface FileToSend {
  /** In hex. */
  sha256: string;
  size: number;
  read(offset: number, length: number): Promise<Uint8Array>;
  close(): Promise<void>;
}

const VERSION_TIMEOUT_MS = 20_000;
const UNPACK_TIMEOUT_MS = 120_000;
const DEB_MAGIC = "!<arch>\n";
/** Name prefix of the directories that packages are unpacked into. */
export const UNPACK_PREFIX = "unpacked-";
const PATH_IN_PACKAGE = "usr/bin/roost";

/** @param dir where a package is unpacked; the unpacked files are deleted when the result is disposed */
export async function openProgramFile(path: string, dir: string): Promise<ProgramFile> {
  const isBinary = !(await isPackage(path));
  const realPath = await realpath(path);
  if (isBinary && dirname(realPath) !== (await realpath(dir)))
    return { program: path, package: null, ...(await readProgramVersion(path)), [Symbol.asyncDispose]: () => Promise.resolve() };
  const unpacked = await mkdtemp(join(dir, UNPACK_PREFIX));
  const dispose = (): Promise<void> => removeTree(unpacked);
  try {
    if (isBinary) {
      // Upgrades replace the files in their own directory, such as the previous binary, which this one may be about to install.
      const program = join(unpacked, "roost");
      await link(realPath, program);
      return { program, package: null, ...(await readProgramVersion(path)), [Symbol.asyncDispose]: dispose };
    }
    await runProgram("dpkg-deb", ["--extract", path, unpacked], {
      privileges: PRIVILEGES.release,
      what: `unpacking ${path}`,
      timeoutMs: UNPACK_TIMEOUT_MS,
      package: "dpkg",
    });
    const program = join(unpacked, PATH_IN_PACKAGE);
    // apt-get requires the .deb extension, but an uploaded file is named after its checksum.
    const named = join(unpacked, "roost.deb");
    await symlink(resolve(path), named);
    return { program, package: named, ...(await readProgramVersion(program)), [Symbol.asyncDispose]: dispose };
  } catch (thrown) {
    await dispose();
    throw thrown;
  }
}

/** Runs the file, so it must be trusted. */
export async function inspectRelease(path: string): Promise<Release> {
  await using file = await openProgramFile(path, tmpdir());
  return { text: file.text, level: file.level, sha256: await sha256File(file.program) };
}

/** Runs a binary to get its version. @throws RoostError `invalid` if it is not a roost binary for this machine */
export async function readProgramVersion(program: string): Promise<ProgramVersion> {
  const options = { privileges: PRIVILEGES.release, timeoutMs: VERSION_TIMEOUT_MS };
  const { stdout } = await runProgram(program, ["version", "-o", "json"], options).catch((thrown: unknown) => {
    throw invalid(program, `is not a roost binary that runs on this machine: ${(thrown as Error).message}`);
  });
  const reported = tryParseJson(stdout) as { version: string; commit: string; level: number } | null | undefined;
  if (reported && Number.isInteger(reported.level)) return { text: `${reported.version} (${reported.commit})`, level: reported.level };
  throw invalid(program, "is not a roost binary, or is too old to report its feature level");
}

export async function sha256File(path: string): Promise<string> {
  const hash = createHash("sha256");
  for await (const part of createReadStream(path, { highWaterMark: 2 ** 20 })) hash.update(part as Buffer);
  return hash.digest("hex");
}

async function isPackage(path: string): Promise<boolean> {
  await using file = await open(path, "r").catch((thrown: unknown) => {
    throw notFound("file", path, undefined, { cause: thrown });
  });
  const { buffer } = await file.read(Buffer.alloc(DEB_MAGIC.length), 0, DEB_MAGIC.length, 0);
  return buffer.toString("latin1") === DEB_MAGIC;
}

/** Opens a file for a chunked upload. The caller must close it. */
export async function openToSend(path: string): Promise<FileToSend> {
  const sha256 = await sha256File(path).catch((thrown: unknown) => {
    throw notFound("file", path, undefined, { cause: thrown });
  });
  const file = await open(path, "r");
  const { size } = await file.stat();
  return {
    sha256,
    size,
    async read(offset, length) {
      const { bytesRead, buffer } = await file.read(Buffer.alloc(length), 0, length, offset);
      return buffer.subarray(0, bytesRead);
    },
    close: () => file.close(),
  };
}
