/** Changes to a volume that are first stored beside it, in a qcow2 file, and merged later (docs/design/volumes.md). */
import { deferAsync } from "../../base/defer.ts";
import { syncFile } from "../../base/files/no-follow.ts";
import { runTool } from "../confine.ts";
import { formatNbdUri } from "../../model/volume/disk.ts";
import { formatIncrementName } from "../../model/volume/names.ts";
import { toQemuImage } from "../../model/volume/qemu-image.ts";
import { BLOCK_BYTES, type Changes, listChanges, listDifferences } from "../copy/changes.ts";
import { exportVolume } from "../copy/export.ts";
import { NbdClient } from "../copy/nbd-client.ts";
import { ALLOCATION_CONTEXT } from "../copy/nbd-protocol.ts";
import { countRangeBytes, intersectRanges, listDataRanges, splitRanges } from "../copy/ranges.ts";
import type { ByteRange, Increments, PoolLimits, StoragePool, VolumeLocation } from "../pool.ts";
import { type CreateFile, formatZeroWrites } from "./backed-volumes.ts";
import type { PoolDir } from "./downloads.ts";

/** qemu-io allocates a buffer of this size. */
const MAX_READ_BYTES = 8 * 2 ** 20;

export function createIncrements(pool: StoragePool, dir: PoolDir, createFile: CreateFile, limits: PoolLimits): Increments {
  const discard: Increments["discard"] = async (name, number) => {
    // Deleting checks the file's lock, which takes a process.
    if ((await pool.files?.version(formatIncrementName(name, number))) !== null) await pool.delete(formatIncrementName(name, number));
  };
  const openReplica = (name: string) => pool.attach(name, { format: null, exclusive: false });
  return {
    discard,

    async stage(name, number, source, { signal }) {
      const { address } = source;
      const what = `replicating to ${name}`;
      const run = { what, timeoutMs: limits.copyMs, signal };
      const volume = await openReplica(name);
      using client = await NbdClient.connect(address, ALLOCATION_CONTEXT, signal);
      const changes = await listChanges(client, source, signal);
      const { fetched, zeroed } = await planIncrement(client, changes, volume, signal);
      // Otherwise the disk may have grown.
      if (changes.isKnown && fetched.length + zeroed.length === 0) return;
      // Merging may need as much again.
      await dir.requireSpace(2 * countRangeBytes(fetched), what);
      await createFile(formatIncrementName(name, number), what, { signal, confirm: null }, async (temp) => {
        const files = { ...run, read: [address], write: [temp] };
        const backing = ["-u", "-b", formatNbdUri(address), "-F", "raw"];
        await runTool(["qemu-img", "create", "-q", "-f", "qcow2", ...backing, temp, String(client.sizeBytes)], files);
        // With copy-on-read, reading a block fetches it into the file.
        const reads = Array.from(splitRanges(fetched, MAX_READ_BYTES), ({ offset, length }) => `read -q ${offset} ${length}\n`);
        const input = `${reads.join("")}${formatZeroWrites(zeroed)}flush\n`;
        await runTool(["qemu-io", "-C", "-f", "qcow2", "-t", "unsafe", temp], { ...files, input, maxBytes: Infinity });
      });
    },

    async merge(name, number) {
      const what = `updating ${name}`;
      if ((await pool.files?.version(formatIncrementName(name, number))) === null) return;
      const volume = await openReplica(name);
      const file = { driver: "file", filename: await pool.file(formatIncrementName(name, number)) };
      const image = JSON.stringify({ driver: "qcow2", file, backing: { ...toQemuImage(volume).blockdev, discard: "unmap" } });
      // `-d` leaves the increment as it is, so that a merge that was interrupted can be repeated.
      await runTool(["qemu-img", "commit", "-q", "-d", "-t", "writeback", `json:${image}`], {
        what,
        timeoutMs: limits.copyMs,
        write: [volume, file.filename],
      });
      await syncFile(await pool.file(name));
      await discard(name, number);
    },
  };
}

/** `fetched` must come from the source. `zeroed` is where the source has holes, and the replica may have data. */
async function planIncrement(
  source: NbdClient,
  { isKnown, data, holes }: Changes,
  volume: VolumeLocation,
  signal: AbortSignal | undefined,
): Promise<Record<"fetched" | "zeroed", ByteRange[]>> {
  if (isKnown && holes.length === 0) return { fetched: data, zeroed: [] };
  const served = await exportVolume(volume, { signal });
  await using _ = deferAsync(() => served.close());
  using replica = await NbdClient.connect(served.address, ALLOCATION_CONTEXT, signal);
  const held = await listDataRanges(replica, BLOCK_BYTES, intersectRanges(holes, [{ offset: 0, length: replica.sizeBytes }]));
  return { fetched: isKnown ? data : await listDifferences(source, replica, data), zeroed: intersectRanges(held, holes) };
}
