/** The overlays of a live restore, the only volumes that are not complete by themselves (docs/design/036-restores.md). */
import { runProgram } from "../../base/process/run.ts";
import { checkSize, type CreateVolumeOptions, type Overlays, type PoolLimits, type VolumeInfo } from "../pool.ts";
import { type FileAddress, formatNbdUri } from "../../model/storage/disk.ts";
import { syncPath } from "./atomic-files.ts";
import type { PoolDir } from "./downloads.ts";
import { measureExport } from "../copy/export.ts";

interface Files {
  attach(name: string, want: { format: "qcow2"; exclusive: true; hasBacking: true }, options: CreateVolumeOptions): Promise<FileAddress>;
}

type CreateFile = (
  name: string,
  work: string,
  options: CreateVolumeOptions | undefined,
  fill: (temp: string) => Promise<void>,
) => Promise<VolumeInfo>;

/** Matches `(42.00/100%)`. */
const PROGRESS = /\((\d+)\.\d+\/100%\)\s*$/;

export function createOverlays(files: Files, dir: PoolDir, createFile: CreateFile, limits: PoolLimits): Overlays {
  return {
    async create(name, { sizeBytes, label, spaceFor }, options) {
      const what = `creating ${name}`;
      checkSize(sizeBytes);
      const run = { what, timeoutMs: limits.toolMs, signal: options?.signal, package: "qemu-utils" };
      await dir.requireSpace(spaceFor === null ? 0 : (await measureExport(spaceFor, run)).dataBytes, what);
      return await createFile(name, what, options, async (temp) => {
        // QEMU knows no such protocol, so no program can mistake the file for a complete disk. roost names the real backing at each start.
        const args = ["create", "-q", "-f", "qcow2", "-u", "-b", `roost-backup:${label}`, "-F", "raw", temp, String(sizeBytes)];
        await runProgram("qemu-img", args, run);
      });
    },

    async fill(name, backing, options) {
      const what = `restoring ${name}`;
      const { path } = await files.attach(name, { format: "qcow2", exclusive: true, hasBacking: true }, options);
      const run = { what, timeoutMs: limits.copyMs, signal: options.signal, package: "qemu-utils" };
      // qemu-img finds the old backing only through the header.
      await runProgram("qemu-img", ["rebase", "-u", "-f", "qcow2", "-b", formatNbdUri(backing), "-F", "raw", path], run);
      await runProgram("qemu-img", ["rebase", "-p", "-f", "qcow2", "-b", "", path], {
        ...run,
        onOutput(text) {
          const [, percent] = PROGRESS.exec(text) ?? [];
          if (percent !== undefined) options.progress?.(Number(percent), 100);
        },
      });
      await dir.withPool(what, () => syncPath(path));
    },
  };
}
