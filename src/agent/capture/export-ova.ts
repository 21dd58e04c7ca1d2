/** Packs a capture of a VM into an OVA. The disks are converted first, so a slow download does not prolong the capture. */
import { createHash } from "node:crypto";
import { pack } from "tar-stream";
import { lstat } from "../../base/files/no-follow.ts";
import { waitForDrain } from "../../base/async/drain.ts";
import { type ExportedDisk, writeOvf } from "../../model/import/write-ovf.ts";
import { isExportedDisk } from "../../model/volume/data-disks.ts";
import { getSystemUuid, type Vm } from "../../model/vm/vm.ts";
import { readParts } from "../../storage/dir/atomic-files.ts";
import { type ExportPart, exportDisk, runExport } from "../../storage/import/export.ts";
import { Workspace } from "../../storage/import/workspace.ts";
import { type Pools, requirePool } from "../vm/disks/disks.ts";
import type { CaptureVm } from "./contract.ts";

const BLOCK_BYTES = 512;

interface Member {
  name: string;
  size: number;
  read(): AsyncIterable<{ data: Uint8Array }> | Iterable<{ data: Uint8Array }>;
}

export async function* exportOva(vm: Vm, pools: Pools, captureVm: CaptureVm, signal: AbortSignal): AsyncGenerator<ExportPart> {
  const { name } = vm.definition;
  const pool = requirePool(pools, vm.definition.disks.find(isExportedDisk)?.pool ?? "", `VM ${name}`);
  await using space = new Workspace(pool, signal);
  const members = yield* runExport(pool, signal, async (progress) => {
    const targets = vm.definition.disks.filter(isExportedDisk).map(({ target }) => target);
    return await captureVm({ vmId: vm.id, targets, signal: space.signal, step: () => {} }, async (capture): Promise<Member[]> => {
      const disks: (ExportedDisk & { path: string })[] = [];
      for (const [i, { disk, location, sizeBytes }] of capture.disks.entries()) {
        const { path } = await space.createScratch();
        await exportDisk(
          location,
          { path, format: "vmdk" },
          { signal: capture.signal, progress: (percent) => progress((i * 100 + percent) / targets.length) },
        );
        disks.push({ ...disk, path, file: `${name}-disk${i + 1}.vmdk`, fileBytes: (await lstat(path)).size, sizeBytes });
      }
      const { definition } = capture.config;
      const data = Buffer.from(writeOvf(definition, getSystemUuid({ ...vm, definition }), disks));
      return [
        { name: `${name}.ovf`, size: data.length, read: () => [{ data }] },
        ...disks.map(({ file, fileBytes, path }) => ({ name: file, size: fileBytes, read: () => readParts(path, 0, space.signal) })),
      ];
    });
  });
  yield* packArchive(members, `${name}.mf`);
}

/** The manifest comes last, which the standard allows, so that each disk is read only once. */
async function* packArchive(files: readonly Member[], manifestName: string): AsyncGenerator<ExportPart> {
  const digests = new Map(files.map(({ name }) => [name, "0".repeat(64)]));
  const getManifest = (): Buffer => Buffer.from([...digests].map(([name, digest]) => `SHA256(${name})= ${digest}\n`).join(""));
  const members = [...files, { name: manifestName, size: getManifest().length, read: () => [{ data: getManifest() }] }];
  const blocks = members.reduce((sum, { size }) => sum + 1 + Math.ceil(size / BLOCK_BYTES), 2);
  const archive = pack();
  const fill = async (): Promise<void> => {
    for (const member of members) {
      const hash = createHash("sha256");
      const entry = archive.entry({ name: member.name, size: member.size, mode: 0o600 }).on("error", () => {}); // the archive fails with it
      for await (const { data } of member.read()) {
        if (archive.destroying) return;
        hash.update(data);
        if (!entry.write(data)) await waitForDrain(entry);
      }
      entry.end(undefined);
      digests.set(member.name, hash.digest("hex"));
    }
    archive.finalize();
  };
  fill().catch((error: Error) => archive.destroy(error));
  for await (const data of archive as AsyncIterable<Uint8Array>) yield { data, totalBytes: blocks * BLOCK_BYTES };
}
