/** Verifies images by checksum or by comparison. Host programs do the work, because a large file would block this process. */
import { invalid, RoostError } from "../../base/errors.ts";
import { runProgram } from "../../base/process/run.ts";
import type { CallOptions } from "../pool.ts";

// Image checksums. A host program computes them, because a large file would block this process for seconds.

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
 * Throws `invalid` on a checksum mismatch.
 * @param name the file's name in messages
 * @param checksum SHA-256 or SHA-512 in hex, told apart by length
 */
export async function verifyChecksum(
  path: string,
  { name, checksum, hint }: { name: string; checksum: string; hint: string },
  options: CallOptions | undefined,
): Promise<void> {
  const kind = checksum.length === 128 ? "sha512" : "sha256";
  const actual = await computeChecksum(path, kind, `verifying ${name}`, options);
  if (actual !== checksum) throw invalid("checksum", `${kind} mismatch for ${name}: got ${actual}, expected ${checksum}`, hint);
}

// Compares a copy with its source. Host programs do this, because large files would block this process for minutes.

/** Throws `unavailable` if any byte differs. The copy is synced and read back from storage. Holes are skipped. */
export async function requireEqual(
  source: string,
  copy: string,
  limit: { what: string; timeoutMs: number; signal: AbortSignal | undefined },
  copyFormat = "raw",
): Promise<void> {
  await runProgram("sync", ["--", copy], limit);
  // This drops the file from the kernel's cache. Otherwise the comparison would only see what was meant to be written.
  await runProgram("dd", [`if=${copy}`, "iflag=nocache", "count=0", "status=none"], limit);
  const args = ["compare", "-f", "raw", "-F", copyFormat, source, copy];
  const { code, stdout } = await runProgram("qemu-img", args, { ...limit, okExitCodes: [0, 1], package: "qemu-utils" });
  if (code === 0) return;
  throw new RoostError(
    { kind: "unavailable", reason: `${limit.what}: the copy differs from its source: ${stdout.trim()}` },
    "check `dmesg` on the node; either the source changed during the copy, or the storage is losing data",
  );
}
