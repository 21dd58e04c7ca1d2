/** Checksums of images. A program of the host makes them, because this process would be busy with a large file for seconds. */
import { invalid } from "../base/errors.ts";
import { runProgram } from "../base/process/run.ts";
import type { CallOptions } from "./pool.ts";

const CHECKSUM_TIMEOUT_MS = 3_600_000;

/** @returns in hex */
export async function computeChecksum(
  path: string,
  kind: "sha256" | "sha512",
  what: string,
  options: CallOptions | undefined,
): Promise<string> {
  const { stdout } = await runProgram(`${kind}sum`, ["--", path], { what, timeoutMs: CHECKSUM_TIMEOUT_MS, signal: options?.signal });
  return stdout.split(" ", 1)[0] ?? "";
}

/**
 * Throws `invalid` if the file has another checksum.
 * @param name of the file, for people
 * @param checksum sha256 or sha512 in hex, which its length says
 */
export async function verifyChecksum(
  path: string,
  { name, checksum, hint }: { name: string; checksum: string; hint: string },
  options: CallOptions | undefined,
): Promise<void> {
  const kind = checksum.length === 128 ? "sha512" : "sha256";
  const actual = await computeChecksum(path, kind, `checking ${name}`, options);
  if (actual !== checksum) throw invalid("checksum", `${name} has the ${kind} checksum ${actual}, not ${checksum}`, hint);
}
