/**
 * Which folders of this host users of the API may reach (SEC-10). The host's owner decides this with the node's own options. If every folder could
 * become a pool, a guest could read and write the host's own files.
 */
import { realpath } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { RoostError } from "../base/errors.ts";
import { errorCode } from "./faults.ts";
import { isWithin } from "./mount.ts";

export interface HostFolders {
  /** The option `pool-folders`. */
  allowed: readonly string[];
  /** The node's data folder, links resolved. Its keys, state and logs are there. */
  data: string;
}

/** The part of the data folder in which pools may be. */
const VOLUMES = "volumes";
const DISKS = "disks";
/** All parts of the data folder that hold disks of VMs. */
export const POOL_FOLDERS: readonly string[] = [VOLUMES, DISKS];

/** The folder of the pool `default`. Users cannot name it, so no other pool can lie in it or around it. */
export function ownPoolOf({ data }: Pick<HostFolders, "data">): string {
  return join(data, DISKS);
}

/** Why the API may not reach the path, for people; null if it may. Links are resolved first, so that none leads out. */
export async function whyOutOfReach(path: string, { allowed, data }: HostFolders): Promise<string | null> {
  const real = await realPathOf(path);
  const volumes = join(data, VOLUMES);
  if (isWithin(real, volumes)) return null;
  const named = real === path ? path : `${path}, which is ${real},`;
  if (isWithin(real, data) || isWithin(data, real))
    return `${named} is where this node keeps its own keys and state (${data}); inside of it only ${volumes} is for pools`;
  if (allowed.some((folder) => isWithin(real, folder))) return null;
  return `${named} is in none of the folders that this node allows for pools: ${allowed.join(", ")}`;
}

/** The command that allows one more folder on the node. */
export function howToAllow(path: string, { allowed }: HostFolders): string {
  return `if the folder is the right one, allow it on each node: roost down && roost up --pool-folders ${[...allowed, path].join(",")}`;
}

/** The error if the API may not make a pool there; null if it may. */
export async function whyNoPool(path: string, folders: HostFolders): Promise<RoostError | null> {
  const message = await whyOutOfReach(path, folders);
  return message === null ? null : new RoostError({ kind: "invalid", violations: [{ field: "path", message }] }, howToAllow(path, folders));
}

/** @throws RoostError `denied` with what to do */
export async function refuseOutOfReach(path: string, folders: HostFolders): Promise<void> {
  const why = await whyOutOfReach(path, folders);
  if (why === null) return;
  const volumes = join(folders.data, VOLUMES);
  throw new RoostError(
    { kind: "denied", reason: why },
    `on this node, copy the file into ${volumes} (make the folder if there is none), and import the copy; or use roost image import without --node: it sends a file from the machine where you type`,
  );
}

/** The path with links resolved, as far as it exists. */
async function realPathOf(path: string): Promise<string> {
  try {
    return await realpath(path);
  } catch (error) {
    if (errorCode(error) !== "ENOENT" || dirname(path) === path) throw error;
    return join(await realPathOf(dirname(path)), basename(path));
  }
}
