/** ZFS reveals which blocks differ between two snapshots only in a replication stream. */
import { unavailable } from "../../base/errors.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { subtractRanges } from "../copy/ranges.ts";
import type { ByteRange } from "../pool.ts";

/** Object 1 is a zvol's data. */
const RECORD = /^(FREE|WRITE\w*) object = 1 .*?\boffset = (\d+) (?:length|logical_size) = (-1|\d+)/;

interface StreamRanges {
  written: ByteRange[];
  holes: ByteRange[];
}

/** `holes` is in ascending order, and also has most of the holes that have not changed. */
export function compareSnapshots(from: string, to: string, timeoutMs: number): Promise<StreamRanges> {
  return readStream(["-i", from, to], timeoutMs);
}

/** Reads all of the snapshot's data. Only what the stream frees counts as a hole, so a record that is overlooked costs time, and not data. */
export async function scanSnapshotHoles(snapshot: string, timeoutMs: number): Promise<ByteRange[]> {
  const { written, holes } = await readStream([snapshot], timeoutMs);
  return [
    ...subtractRanges(
      holes,
      written.toSorted((a, b) => a.offset - b.offset),
    ),
  ];
}

async function readStream(sendArgs: readonly string[], timeoutMs: number): Promise<StreamRanges> {
  const written: ByteRange[] = [];
  const holes: ByteRange[] = [];
  let rest = "";
  const onData = (chunk: Buffer): void => {
    const lines = (rest + chunk.toString("latin1")).split("\n");
    rest = lines.pop()!;
    for (const line of lines.filter((one) => /^(?:FREE|WRITE\w*) object = 1 /.test(one))) {
      const [, kind, start, size] = RECORD.exec(line) ?? [];
      if (kind === undefined) throw unavailable("program-failed", `zstream printed an unknown record: ${line}`);
      const ranges = kind === "FREE" ? holes : written;
      const offset = Number(start);
      const last = ranges.at(-1);
      const length = size === "-1" ? Number.MAX_SAFE_INTEGER - offset : Number(size);
      if (last !== undefined && last.offset + last.length === offset) last.length += length;
      else ranges.push({ offset, length });
    }
  };
  const script = 'zfs send --raw "$@" | zstream dump -v';
  await runProgram("bash", ["-o", "pipefail", "-c", script, "bash", ...sendArgs], { privileges: PRIVILEGES.zfsChanges, timeoutMs, onData });
  return { written, holes: holes.toSorted((a, b) => a.offset - b.offset) };
}
