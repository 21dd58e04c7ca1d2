/** A tool's failure is reported, also if its exit code hides it. */
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { runTool } from "../../src/storage/confine.ts";

t.test("a copy fails if qemu-img cannot write a qcow2 image's tables as it closes it", async (t) => {
  const dir = t.testdir();
  const source = join(dir, "source.raw");
  const target = join(dir, "target.qcow2");
  writeFileSync(source, Buffer.alloc(2 ** 20, 7));
  execFileSync("qemu-img", ["create", "-q", "-f", "qcow2", target, "1M"]);
  // A new table is written at once, but a change to an existing one is cached.
  execFileSync("qemu-io", ["-f", "qcow2", "-c", "write 0 512", target]);
  const copy = (faults: object): Promise<unknown> => {
    const image = { driver: "qcow2", file: { driver: "blkdebug", image: { driver: "file", filename: target }, ...faults } };
    const args = ["convert", "-n", "-f", "raw", "-O", "qcow2", source, `json:${JSON.stringify(image)}`];
    return runTool(["qemu-img", ...args], { read: [source], write: [target], timeoutMs: 60_000 });
  };
  await t.rejects(copy({ "inject-error": [{ event: "l2_update", errno: 28 }] }), /not written completely.*No space left on device/);
  await t.resolves(copy({}));
});
