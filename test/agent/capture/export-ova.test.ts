/** Exports a VM as an OVA, with real files and qemu-img. */
import { Readable } from "node:stream";
import type { ExportPart } from "../../../src/storage/import/export.ts";
import { createHash } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { exportOva } from "../../../src/agent/capture/export-ova.ts";
import { readDescription } from "../../../src/model/import/description.ts";
import { capturingNode, DISK_BYTES, MIB, writeToImage } from "./support.ts";
import { runUnconfined } from "../../support/real/programs.ts";

const LIMIT = { timeoutMs: 60_000 };
const dir = mkdtempSync(join(tmpdir(), "roost-ova-"));
const out = mkdtempSync(join(tmpdir(), "roost-ova-"));
t.teardown(() => [dir, out].forEach((path) => rmSync(path, { recursive: true })));
const node = await capturingNode(t, dir);
const vm = await node.createVm();
await vm.act("start");
await vm.act("force-shutdown");
await writeToImage(vm.path("vdb"), 3 * MIB, 7);
const download = () =>
  exportOva(vm.row(), new Map([["vms", node.pool]]), (...args) => node.captures.capture(...args), new AbortController().signal);

t.test("the archive of a running VM has its description, its disks and their checksums", async (t) => {
  await vm.act("start");
  const parts = (await Readable.from(download()).toArray()) as ExportPart[];
  await vm.act("force-shutdown");
  const archive = Buffer.concat(parts.map(({ data }) => data));
  t.equal(parts.at(-1)?.totalBytes, archive.length);
  writeFileSync(join(out, "vm.ova"), archive);
  const { stdout } = await runUnconfined("tar", ["-xvf", join(out, "vm.ova"), "-C", out], LIMIT);
  const files = ["vm1.ovf", "vm1-disk1.vmdk", "vm1-disk2.vmdk"];
  t.same(stdout.trim().split("\n"), [...files, "vm1.mf"]);
  const read = (name: string): Buffer => readFileSync(join(out, name));
  const digests = files.map((name) => `SHA256(${name})= ${createHash("sha256").update(read(name)).digest("hex")}\n`);
  t.equal(read("vm1.mf").toString(), digests.join(""));
  const { disks } = readDescription(read("vm1.ovf")).vms[0]!;
  for (const [i, target] of ["vda", "vdb"].entries()) {
    const file = files[i + 1]!;
    t.match(disks[i], { file, sizeBytes: DISK_BYTES, fileBytes: read(file).length });
    await t.resolves(runUnconfined("qemu-img", ["compare", vm.path(target), join(out, file)], LIMIT), target);
  }
  t.same(await node.listScratch(), []);
});

t.test("an abandoned download leaves nothing behind", async (t) => {
  for await (const { data } of download()) if (data.length > 0) break;
  t.same(await node.listScratch(), []);
});
