/**
 * Finds out whether another process has an image open, by QEMU's own image locks. `qemu-img info` is not enough, because it does not notice
 * writers of a raw image. The check takes some ms, changes no byte, and breaks no lock.
 */
import { ProgramError } from "../../base/process/run.ts";
import { conflict } from "../../base/errors.ts";
import { isLockMessage } from "./errors.ts";
import { runTool } from "../confine.ts";

/** `writers`: fails if another process writes to the image. `anyone`: also if it only reads. */
export type LockScope = "writers" | "anyone";

/** Throws `conflict` while another process uses the image, and the error of a check that fails. */
export async function requireUnlocked(
  path: string,
  users: LockScope,
  options: { work: string; timeoutMs: number; signal?: AbortSignal | undefined },
): Promise<void> {
  // QEMU's option syntax: a comma in a value is written twice.
  const filename = path.replaceAll(",", ",,");
  // To notice readers, ask to write. To notice writers, refuse to share writing, for which only the debug filter has an option.
  const args =
    users === "anyone"
      ? ["--image-opts", `driver=raw,file.driver=file,file.filename=${filename}`, "-c", "length"]
      : ["-r", "--image-opts", `driver=blkdebug,unshare-child-perms.0=write,image.driver=file,image.filename=${filename}`, "-c", "length"];
  try {
    await runTool(["qemu-io", ...args], {
      [users === "anyone" ? "write" : "read"]: [path],
      what: `${options.work}: checking the image lock`,
      timeoutMs: options.timeoutMs,
      signal: options.signal,
    });
  } catch (error) {
    if (error instanceof ProgramError && error.exit !== null) {
      if (error.exit === 1 && /No such file or directory/.test(error.stderr)) return;
      // Nobody can open it for writing, and readers lose nothing.
      if (users === "anyone" && /Read-only file system|Permission denied/.test(error.stderr))
        return await requireUnlocked(path, "writers", options);
      if (!isLockMessage(error.stderr)) throw error;
      throw conflict(
        "disk-locked",
        `${options.work}: ${path} is locked because another process ${users === "writers" ? "is writing to it" : "has it open"}`,
        "stop the process that is using the file; the lock is released when that process exits, and roost never breaks locks",
        { cause: error },
      );
    }
    throw error;
  }
}
