import { createHash } from "node:crypto";
import { truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PRIVILEGES } from "../../../base/process/privileges.ts";
import { runProgram } from "../../../base/process/run.ts";
import type { DiskDefinition } from "../../../model/vm/vm.ts";
import { createTempDir } from "../../../base/files/runtime-dirs.ts";

/** Formats a swap disk in a temporary file. Its UUID follows from its target, so the guest's fstab still fits after a restore and in a template's VMs. */
export async function withNewSwap<T>(disk: DiskDefinition, signal: AbortSignal | undefined, use: (path: string) => Promise<T>): Promise<T> {
  const hash = createHash("sha256").update(`roost swap ${disk.target}`).digest("hex");
  const uuid = hash.replace(/^(.{8})(.{4}).(.{3}).(.{3})(.{12}).*/, "$1-$2-8$3-8$4-$5");
  await using dir = await createTempDir(join(tmpdir(), "roost-swap-"));
  // The file is sparse, so it takes one page.
  const path = join(dir.path, "swap.raw");
  await writeFile(path, "", { mode: 0o600 });
  await truncate(path, disk.sizeBytes ?? 0);
  const limits = { what: "creating a swap disk", timeoutMs: 30_000, signal, package: "util-linux" };
  await runProgram("mkswap", ["--label", "swap", "--uuid", uuid, path], {
    ...limits,
    privileges: PRIVILEGES.fileTool,
    files: { trusted: [path] },
  });
  return await use(path);
}
