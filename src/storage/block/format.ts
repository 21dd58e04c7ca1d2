/**
 * Lets at most one node format a local pool's disk. Several may see it, as in a SAS enclosure, and without a WWID nothing shows that beforehand.
 *
 * The nodes decide on the disk itself, with a splitter (Lamport, "A Fast Mutual Exclusion Algorithm", 1987), which needs no clock. Each writes its
 * name as the candidate, gives up if the door is closed, closes it, and wins if it is still the candidate. All of them may lose.
 */
import { hash } from "node:crypto";
import { unavailable } from "../../base/errors.ts";
import { MIB } from "../../base/units.ts";
import type { StorageOwner } from "../ownership.ts";
import { requireEmptyDisk, TOOL_TIMEOUT_MS } from "./host.ts";
import { BLOCK_BYTES, openRawDevice, type RawDevice } from "./raw-device.ts";

/**
 * A slow node may write these blocks after another has formatted the disk. LVM has them at the end of its ring of metadata, which it reaches after
 * hundreds of changes. ZFS has them before its partition, or in its unused boot area.
 */
const CANDIDATE_OFFSET = MIB - 2 * BLOCK_BYTES;
const DOOR_OFFSET = MIB - BLOCK_BYTES;

/** Calls `format` only if the disk is empty, and no other node is about to format it for this pool. It can be repeated after a crash. */
export async function formatLocalDisk(path: string, owner: StorageOwner, format: () => Promise<unknown>): Promise<void> {
  await requireEmptyDisk(path);
  const device = openRawDevice(path, TOOL_TIMEOUT_MS);
  if (!(await claimDisk(device, owner))) {
    const hint = "delete the pool, and create it again with `--nodes` and one node";
    throw unavailable("pool-unavailable", `another node also sees ${path}, and has tried to format it`, hint);
  }
  // An earlier winner may have finished since the first look.
  await requireEmptyDisk(path);
  await format();
  // Otherwise no other node could use the disk once it has been erased.
  await device.write(CANDIDATE_OFFSET, Buffer.alloc(2 * BLOCK_BYTES));
}

async function claimDisk(device: RawDevice, { poolId, nodeId = "" }: StorageOwner): Promise<boolean> {
  const pool = hash("sha256", poolId);
  const name = pool + hash("sha256", nodeId);
  const read = async (offset: number): Promise<string> => (await device.read(offset, name.length)).toString("latin1");
  // What an earlier pool has left there does not count.
  const isDoorOpen = async (): Promise<boolean> => !(await read(DOOR_OFFSET)).startsWith(pool);
  // A node that tries again must not become the candidate a second time.
  if (await isDoorOpen()) {
    await device.write(CANDIDATE_OFFSET, Buffer.from(name));
    if (!(await isDoorOpen())) return false;
    await device.write(DOOR_OFFSET, Buffer.from(name));
  }
  return (await read(DOOR_OFFSET)) === name && (await read(CANDIDATE_OFFSET)) === name;
}
