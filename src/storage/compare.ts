/** Compares a copy with its source. Programs of the host do it, because this process would be busy with large files for minutes. */
import { RoostError } from "../base/errors.ts";
import { runProgram } from "../base/process/run.ts";

/** Throws `unavailable` if a byte differs. The copy is synced and read anew from its storage. Holes are not read. */
export async function requireEqual(
  source: string,
  copy: string,
  limit: { what: string; timeoutMs: number; signal: AbortSignal | undefined },
): Promise<void> {
  await runProgram("sync", ["--", copy], limit);
  // This drops the file from the kernel's cache. Otherwise the comparison would only see what was meant to be written.
  await runProgram("dd", [`if=${copy}`, "iflag=nocache", "count=0", "status=none"], limit);
  const args = ["compare", "-f", "raw", "-F", "raw", source, copy];
  const { code, stdout } = await runProgram("qemu-img", args, { ...limit, okExitCodes: [0, 1], package: "qemu-utils" });
  if (code === 0) return;
  throw new RoostError(
    { kind: "unavailable", reason: `${limit.what}: the copy differs from its source: ${stdout.trim()}` },
    "something has written to the source meanwhile, or the storage loses data: look into the node's dmesg",
  );
}
