/** Reads the files of `roost vm import` on the client's machine. */
import { dirname } from "node:path";
import type { DescribedVm } from "../model/import/request.ts";
import { openHostFile, readBundle } from "../storage/import/vm/bundle.ts";

export async function readImport(
  path: string,
  { disks, configuration }: { disks: Readonly<Record<string, string>>; configuration: string },
): Promise<{ vms: DescribedVm[]; files: { name: string; path: string; disk: string; directory: string }[] }> {
  const given = await Promise.all([openHostFile(path), ...Object.entries(disks).map(([address, file]) => openHostFile(file, address))]);
  const { vms, files } = await readBundle(given, configuration);
  // Numbers keep the paths of this machine out of the cluster state.
  const directories = [...new Set(files.map(({ file }) => dirname(file.path)))];
  return {
    vms: vms.map(({ disks: _, ...described }) => described),
    files: files.map(({ name, file, disk = "" }) => ({
      name,
      path: file.path,
      disk,
      directory: String(directories.indexOf(dirname(file.path))),
    })),
  };
}
