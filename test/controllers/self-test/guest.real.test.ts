/** The canary's guest in QEMU: it must notice wrong data, or every self-test would pass. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { open, writeFile } from "node:fs/promises";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import t, { type Test } from "tap";
import { buildGuestDisk, encodeRequest, findAnswer, type GuestRequest, KVM_SIGNATURE } from "../../../src/controllers/self-test/guest.ts";

async function boot(t: Test, ...devices: string[]) {
  const path = join(t.testdir(), "canary.raw");
  await writeFile(path, buildGuestDisk());
  const words = ["-accel", "tcg", "-m", "32", "-nodefaults", "-display", "none", "-serial", "stdio"];
  const qemu = spawn("qemu-system-x86_64", [...words, ...devices, "-drive", `file=${path},format=raw,if=virtio`], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  t.teardown(() => void qemu.kill("SIGKILL"));
  let output = "";
  let tag = 0;
  qemu.stdout.on("data", (bytes: Buffer) => (output += bytes.toString("latin1")));
  const ask = async (request: GuestRequest): Promise<number | undefined> => {
    // The firmware swallows what is typed before the guest runs.
    const text = encodeRequest(request, ++tag);
    const timer = setInterval(() => qemu.stdin.write(text), 200).unref();
    while (findAnswer(output, tag) === undefined) await once(qemu.stdout, "data");
    clearInterval(timer);
    return findAnswer(output, tag);
  };
  return { path, ask };
}

t.test("the guest writes, verifies and remembers", async (t) => {
  const { path, ask } = await boot(t);
  t.not(await ask({ operation: "identify" }), KVM_SIGNATURE, "it is emulated");
  t.equal(await ask({ operation: "write", seed: 7 }), 0);
  t.equal(await ask({ operation: "recall" }), 7);
  t.equal(await ask({ operation: "verify", seed: 7 }), 0);
  t.equal(await ask({ operation: "verify", seed: 8 }), 1, "older or newer data");
  await using disk = await open(path, "r+");
  await disk.write("!", 2 ** 20 - 1);
  t.equal(await ask({ operation: "verify", seed: 7 }), 1, "the last byte is damaged");
});

// The device chooses the size. Debian 13's QEMU has a longer queue for sending than Debian 12's.
for (const size of [256, 512, 1024])
  t.test(`frames come back through a queue of ${size}`, { timeout: 60_000 }, async (t) => {
    const loop = createServer((socket) => socket.on("error", () => {}).pipe(socket)).listen(0, "127.0.0.1");
    t.teardown(() => void loop.close());
    await once(loop, "listening");
    const self = { mac: "02:00:0a:00:00:01", ip: "10.0.0.1" };
    const backend = `socket,id=loop,connect=127.0.0.1:${(loop.address() as AddressInfo).port}`;
    const nic = `virtio-net-pci,netdev=loop,romfile=,mac=${self.mac},rx_queue_size=${size}`;
    const { ask } = await boot(t, "-netdev", backend, "-device", nic);
    for (const bytes of [100, 1450]) t.equal(await ask({ operation: "send", packet: { from: self, to: self, bytes } }), 0);
  });
