/** What a storage node must make up for in tgtd. */
import { spawn } from "node:child_process";
import { statfsSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { waitFor } from "../../../scripts/lab/lab.ts";
import { toQemuImage } from "../../../src/model/volume/qemu-image.ts";
import { connectWriter, openIscsiNodes, tgtMissing } from "../../support/real/iscsi.ts";
import { runUnconfined } from "../../support/real/programs.ts";
import { faultOf } from "../support.ts";

const MIB = 2 ** 20;
const TIB = 2 ** 40;
const LIMIT = { timeoutMs: 30_000 };
const OPTIONS = { skip: tgtMissing, timeout: 90_000 };
const forVm = (owner: string) => ({ format: "raw", exclusive: true, holder: { owner, generation: 1 } }) as const;

t.setTimeout(200_000);
await t.test("no volume is so large that its extents crash QEMU", OPTIONS, async (t) => {
  const { pool } = (await openIscsiNodes(t)).b;
  await pool.create("x.raw", { format: "raw", sizeBytes: 2 * TIB - 512 }, { confirm: null });
  const at = await pool.attach("x.raw", forVm("vm-1"));
  const { objects, filename } = toQemuImage(at);
  await t.resolves(runUnconfined("qemu-img", ["map", ...objects, "--output=json", filename], LIMIT));
  const large = { format: "raw", sizeBytes: 2 * TIB } as const;
  t.match(await faultOf(pool.create("y.raw", large, { confirm: null })), { kind: "invalid" });
  t.match(await faultOf(pool.clone(at, "z.raw", large, { confirm: null })), { kind: "invalid" });
  t.match(await faultOf(pool.growInUse!("x.raw", large.sizeBytes)), { kind: "invalid" });
});

await t.test("a guest that dies while it zeroes its disk can be fenced", OPTIONS, async (t) => {
  const { a, b, dir } = await openIscsiNodes(t);
  for (const name of ["x.raw", "y.raw"]) await b.pool.create(name, { format: "raw", sizeBytes: 1000 * MIB }, { confirm: null });
  const bystander = await connectWriter(t, await b.pool.attach("y.raw", forVm("vm-2")));
  const { objects, filename } = toQemuImage(await b.pool.attach("x.raw", forVm("vm-1")));
  const guest = spawn("qemu-io", [...objects, "-c", "write -z 0 1000M", filename], { stdio: "ignore" });
  const file = join(dir, "a/data/lun+luns+x.raw.raw");
  await waitFor("the first zeros", () => statSync(file).blocks > 32, LIMIT.timeoutMs).finally(() => guest.kill("SIGKILL"));

  await b.pool.fence!({ owner: "vm-1", generation: 2 }, new AbortController().signal);
  const { mtimeMs } = statSync(file);
  t.match(await faultOf(b.pool.attach("y.raw", forVm("vm-3"))), { code: "disk-locked" }, "a guest keeps its disk while it reconnects");
  t.same(await a.restore(), []);
  t.ok(await bystander(LIMIT.timeoutMs), "other guests reconnect");
  t.equal(statSync(file).mtimeMs, mtimeMs, "nothing is written after the fence");
});

const skip = tgtMissing || (statfsSync(tmpdir()).type !== 0xef_53 && "needs ext4");
await t.test("ext4 is asked to make discards durable", { ...OPTIONS, skip }, async (t) => {
  const { b, dir } = await openIscsiNodes(t);
  await b.pool.create("x.raw", { format: "raw", sizeBytes: MIB }, { confirm: null });
  await b.pool.attach("x.raw", forVm("vm-1"));
  t.match((await runUnconfined("lsattr", ["-l", join(dir, "a/data/lun+luns+x.raw.raw")], LIMIT)).stdout, /Synchronous_Updates/);
});
