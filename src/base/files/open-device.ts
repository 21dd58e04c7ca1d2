/** Opens a block device that nothing else has mounted or claimed. */
import { constants } from "node:fs";
import { type FileHandle, open } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { ignore } from "../failures.ts";

/** Such an open is also how roost and other tools test a disk, so it may be claimed for a moment although it is not in use. */
const RETRY_DELAYS_MS = [20, 50, 130];

/** @throws the system's error `EBUSY` if the device is in use */
export async function openExclusively(path: string, access: "read" | "write" = "read"): Promise<FileHandle> {
  const flags = (access === "read" ? constants.O_RDONLY : constants.O_WRONLY) | constants.O_EXCL;
  for (const delayMs of RETRY_DELAYS_MS) {
    const file = await open(path, flags).catch(ignore("EBUSY"));
    if (file !== undefined) return file;
    await sleep(delayMs);
  }
  return await open(path, flags);
}
