/** The canary's guest in QEMU: it must notice wrong data, or every self-test would pass. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { open, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { buildGuestDisk, encodeRequest, findAnswer, type GuestRequest, KVM_SIGNATURE } from "../../../src/controllers/self-test/guest.ts";

t.test("the guest writes, verifies and remembers", async (t) => {
  const path = join(t.testdir(), "canary.raw");
  await writeFile(path, buildGuestDisk());
  const words = ["-accel", "tcg", "-m", "32", "-nodefaults", "-display", "none", "-serial", "stdio"];
  const qemu = spawn("qemu-system-x86_64", [...words, "-drive", `file=${path},format=raw,if=virtio`], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  t.teardown(() => void qemu.kill("SIGKILL"));
  let output = "";
  let tag = 0;
  qemu.stdout.on("data", (bytes: Buffer) => (output += bytes.toString("latin1")));
  const ask = async (request: GuestRequest): Promise<number | undefined> => {
    // The firmware swallows what is typed before the guest runs.
    const text = encodeRequest(request, ++tag);
    const timer = setInterval(() => qemu.stdin.write(text), 200);
    while (findAnswer(output, tag) === undefined) await once(qemu.stdout, "data");
    clearInterval(timer);
    return findAnswer(output, tag);
  };
  t.not(await ask({ operation: "identify" }), KVM_SIGNATURE, "it is emulated");
  t.equal(await ask({ operation: "write", seed: 7 }), 0);
  t.equal(await ask({ operation: "recall" }), 7);
  t.equal(await ask({ operation: "verify", seed: 7 }), 0);
  t.equal(await ask({ operation: "verify", seed: 8 }), 1, "older or newer data");
  await using disk = await open(path, "r+");
  await disk.write("!", 2 ** 20 - 1);
  t.equal(await ask({ operation: "verify", seed: 7 }), 1, "the last byte is damaged");
});
