import { once } from "node:events";
import { existsSync, mkdirSync, readdirSync, renameSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setImmediate } from "node:timers/promises";
import t from "tap";
import { connectSocket, createTempDir, removeTree } from "../../../src/base/files/runtime-dirs.ts";
import { openScreen, openSerial } from "../../../src/hypervisor/libvirt/consoles.ts";

const toXml = (device: string): string => `<domain><devices>${device}</devices></domain>`;

t.test("a link to a socket is refused, but not one to its directory", async (t) => {
  await using dir = await createTempDir(join(tmpdir(), "roost-"));
  const [socket, link] = [join(dir.path, "admin.sock"), join(dir.path, "vnc.sock")];
  await using server = createServer((client) => client.end("root", () => client.destroy())).listen(socket);
  await once(server, "listening");
  symlinkSync(socket, link);
  symlinkSync(dir.path, join(dir.path, "run"));

  t.equal(await text(connectSocket(join(dir.path, "run", "admin.sock"))), "root");
  await t.rejects(text(connectSocket(link)), /vnc.sock is a symbolic link/);
  await t.rejects(text(connectSocket(join(dir.path, "none"))), { code: "ENOENT" });
  await t.rejects(text(connectSocket(dir.path)), { code: "ECONNREFUSED", message: dir.path });
  const screen = toXml(`<graphics type="vnc"><listen type="socket" socket="${link}"/></graphics>`);
  await t.rejects(openScreen(screen).then(text), /is a symbolic link/, "also as a VM's console");
});

t.test("a serial console is a pseudo terminal, whatever QEMU says", async (t) => {
  await t.rejects(openSerial(toXml('<serial type="pty"><source path="/dev/pts/../null"/></serial>')), /has no serial console/);
});

t.test("removing a tree spares the target of a link that replaces a subdirectory meanwhile", async (t) => {
  await using dir = await createTempDir(join(tmpdir(), "roost-"));
  const state = join(dir.path, "state");
  const names = Array.from({ length: 5 }, (_, i) => `file${i}`);
  const fill = (path: string): void => {
    mkdirSync(path, { recursive: true });
    for (const name of names) writeFileSync(join(path, name), "");
  };
  fill(state);
  for (let turns = 0; turns < 100; turns++) {
    const [tree, bait] = [join(dir.path, `tree${turns}`), join(dir.path, `tree${turns}`, "bait")];
    fill(bait);
    const removal = Promise.allSettled([removeTree(tree)]);
    for (let turn = 0; turn < turns; turn++) await setImmediate();
    try {
      renameSync(bait, `${bait}.old`);
      symlinkSync(state, bait);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
    }
    await removal;
    await removeTree(tree);
    if (existsSync(tree)) t.fail(`${tree} is still there`);
  }
  t.same(readdirSync(state), names);
});
