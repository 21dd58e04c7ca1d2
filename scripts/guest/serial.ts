/** Derives from a test guest's serial output when it ran, by this machine's clock. */
import { readFile, stat } from "node:fs/promises";

export interface GuestMark {
  name: string;
  generation: string;
  /** The counter, which continues from the value on the disk. */
  n: number;
  /** Seconds since the guest's kernel started. */
  upS: number;
}

/** Returns the marks of the last run in a serial log, ignoring a truncated last line. */
export function lastRunMarks(serial: string): GuestMark[] {
  const run = serial.slice(Math.max(serial.lastIndexOf("ROOST-GUEST ready "), 0));
  return [...run.matchAll(/^ROOST-GUEST mark name=(\S+) generation=(\S+) n=(\d+) up=([\d.]+) time=\S+\r?$/gm)].map((found) => ({
    name: found[1] ?? "",
    generation: found[2] ?? "",
    n: Number(found[3]),
    upS: Number(found[4]),
  }));
}

/**
 * Returns when the last run printed its first and last marks, by this machine's clock. The last is the file's modification time, and the
 * first is derived from the difference in uptime, which assumes that the guest was not paused. One VM's intervals on two nodes must not overlap.
 */
export async function runInterval(serialPath: string): Promise<{ firstMs: number; lastMs: number } | null> {
  for (let attempt = 0; attempt < 20; attempt += 1) {
    const { mtimeMs } = await stat(serialPath);
    const marks = lastRunMarks(await readFile(serialPath, "latin1"));
    const first = marks[0];
    const last = marks.at(-1);
    if (first === undefined || last === undefined) return null;
    // Retry if the guest printed more while the file was being read.
    if ((await stat(serialPath)).mtimeMs === mtimeMs) return { firstMs: mtimeMs - (last.upS - first.upS) * 1000, lastMs: mtimeMs };
  }
  throw new Error(`${serialPath} changes faster than it can be read`);
}
