/** Hostile descriptions must not keep the agent busy. */
import { createHash } from "node:crypto";
import t from "tap";
import { describeHead } from "../../../src/storage/import/vm/bundle.ts";
import { parseManifest } from "../../../src/storage/import/vm/manifest.ts";
import { extractVma } from "../../../src/storage/import/vm/vma.ts";
import { formatOvf, formatVma } from "../../support/real/foreign-vms.ts";

t.test("the event loop runs while a large description is parsed", async (t) => {
  const ovf = formatOvf([{ name: "web", disks: [] }]) + `<!--${"x".repeat(2 ** 15)}-->`;
  let hasRun = false;
  setImmediate(() => (hasRun = true));
  t.match(await describeHead("a.ovf", Buffer.from(ovf), ""), { format: "ovf", vms: [{ vm: { name: "web" } }] });
  t.ok(hasRun);
  await t.rejects(describeHead("a.ovf", Buffer.from(ovf), "large"), { fault: { kind: "invalid" }, message: /has none/ });
});

t.test("a description with thousands of devices is refused", async (t) => {
  const nics = Array.from({ length: 2_001 }, (_, i) => `ethernet${i}.present = "TRUE"\n`);
  await t.rejects(describeHead("a.vmx", Buffer.from(`config.version = "8"\n${nics.join("")}`), ""), /more than 2000 devices/);
  t.throws(() => parseManifest("a.mf", "\n".repeat(2 ** 20)), /more than 10000 lines/);
});

t.test("a backup cannot declare a huge device that is not imported", async (t) => {
  const header = formatVma("memory: 1\nscsi0: a\n", { scsi0: Buffer.alloc(512), efidisk0: Buffer.alloc(512) })[0]!;
  header.writeBigUInt64BE(2n ** 50n, 4_104 + 64);
  createHash("md5")
    .update(header.fill(0, 32, 48))
    .digest()
    .copy(header, 32);
  const parser = extractVma("a.vma", new Map([["scsi0", { sizeBytes: 512, write: () => {} }]]));
  parser.next();
  parser.next(header.subarray(0, 12_288));
  t.throws(() => parser.next(header.subarray(12_288)), /a large disk that is not in its configuration/);
});
