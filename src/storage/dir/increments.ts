/**
 * Changes to a volume that are first stored beside it, in a qcow2 file, and merged later (docs/design/volumes.md). QEMU's tools move all
 * of the data, so none passes through the agent.
 */
import { syncFile } from "../../base/files/no-follow.ts";
import { runTool } from "../confine.ts";
import { formatNbdUri } from "../../model/volume/disk.ts";
import { toQemuImage } from "../../model/volume/qemu-image.ts";
import { measureVolume } from "../copy/copy-volume.ts";
import { NbdClient } from "../copy/nbd-client.ts";
import { ALLOCATION_CONTEXT, DIRTY, type Extent } from "../copy/nbd-protocol.ts";
import type { ChangedExport, Increments, PoolLimits, StoragePool } from "../pool.ts";
import { copyHoles, type CreateFile } from "./backed-volumes.ts";
import type { PoolDir } from "./downloads.ts";

/** qemu-io allocates a buffer of this size. */
const MAX_READ_BYTES = 8 * 2 ** 20;
const REFRESH_BYTES = 2 ** 20;
/** Bounds the memory that another node can make this one use. With more changes, the disks are compared. */
const MAX_READS = 2 ** 19;
/** Below this, finding out how many of the changed blocks are holes is not worth a scan of the disk. */
const MEASURE_ABOVE_BYTES = 2 ** 30;

/** Only two can exist at a time: that of the last sync, and that of the next. */
function incrementName(name: string, number: number): string {
  return `${name}.sync${number % 2}`;
}

export function createIncrements(pool: StoragePool, dir: PoolDir, createFile: CreateFile, limits: PoolLimits): Increments {
  const discard: Increments["discard"] = async (name, number) => {
    // Deleting checks the file's lock, which takes a process.
    if ((await pool.files?.version(incrementName(name, number))) !== null) await pool.delete(incrementName(name, number));
  };
  const openReplica = (name: string) => pool.attach(name, { format: null, exclusive: false });
  return {
    discard,

    async stage(name, number, source, { signal }) {
      const { address } = source;
      const what = `replicating to ${name}`;
      const run = { what, timeoutMs: limits.copyMs, signal };
      const volume = await openReplica(name);
      const { sizeBytes, changed } = await listChanges(source, signal);
      if (changed?.length === 0) return;
      const changedBytes = changed?.reduce((sum, { length }) => sum + length, 0) ?? Infinity;
      const dataBytes = changedBytes > MEASURE_ABOVE_BYTES ? (await measureVolume({ ...address, format: "raw" }, run)).dataBytes : Infinity;
      // Merging may need as much again. A comparison usually stores a small part of what it reads.
      await dir.requireSpace(changed === null ? dataBytes : 2 * Math.min(changedBytes, dataBytes), what);
      await createFile(incrementName(name, number), what, { signal, confirm: null }, async (temp) => {
        const files = { ...run, read: [address, volume], write: [temp] };
        const backing = ["-u", "-b", formatNbdUri(address), "-F", "raw"];
        await runTool(["qemu-img", "create", "-q", "-f", "qcow2", ...backing, temp, String(sizeBytes)], files);
        if (changed !== null) {
          // With copy-on-read, reading a block fetches it into the file.
          const input = `${changed.map(({ offset, length }) => `read -q ${offset} ${length}\n`).join("")}flush\n`;
          await runTool(["qemu-io", "-C", "-f", "qcow2", "-t", "unsafe", temp], { ...files, input, maxBytes: Infinity });
          return;
        }
        await copyHoles(address, temp, run);
        // A rebase stores the blocks in which the old and the new backing file differ.
        await runTool(
          ["qemu-img", "rebase", "-q", "-t", "writeback", "-f", "qcow2", "-b", await pool.file(name), "-F", volume.format, temp],
          files,
        );
      });
    },

    async merge(name, number) {
      const what = `updating ${name}`;
      if ((await pool.files?.version(incrementName(name, number))) === null) return;
      const volume = await openReplica(name);
      const file = { driver: "file", filename: await pool.file(incrementName(name, number)) };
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

/** `changed` is null if the export does not say which blocks have changed, or if they are too many. */
export async function listChanges(
  { address, changedContext: context, changedRanges, refresh }: ChangedExport,
  signal?: AbortSignal,
): Promise<{ sizeBytes: number; changed: Extent[] | null }> {
  using client = await NbdClient.connect(address, context ?? ALLOCATION_CONTEXT, signal);
  const { sizeBytes } = client;
  if (changedRanges === undefined && (context === null || !client.hasContext)) return { sizeBytes, changed: null };
  const changed: Extent[] = [];
  for await (const { offset, length, flags } of changedRanges?.map((range) => ({ ...range, flags: DIRTY })) ??
    client.listExtents(0, sizeBytes)) {
    if (offset < 0 || offset + length > sizeBytes || length > MAX_READS * MAX_READ_BYTES) return { sizeBytes, changed: null };
    if ((flags & DIRTY) === 0) continue;
    for (let done = 0; done < length; done += MAX_READ_BYTES)
      changed.push({ offset: offset + done, length: Math.min(MAX_READ_BYTES, length - done), flags });
    if (changed.length > MAX_READS) return { sizeBytes, changed: null };
  }
  return { sizeBytes, changed: [...changed, ...listRefreshed(sizeBytes, refresh)] };
}

/** Both ends are rounded down, so that consecutive parts leave no gap. */
function listRefreshed(sizeBytes: number, { from, to } = { from: 0, to: 0 }): Extent[] {
  const blocks = Math.ceil(sizeBytes / REFRESH_BYTES);
  const first = Math.floor(from * blocks);
  return Array.from({ length: Math.min(blocks, Math.floor(to * blocks) - first) }, (_, i) => {
    const offset = ((first + i) % blocks) * REFRESH_BYTES;
    return { offset, length: Math.min(REFRESH_BYTES, sizeBytes - offset), flags: DIRTY };
  });
}
