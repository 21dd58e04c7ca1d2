import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, readdirSync, renameSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { setImmediate } from "node:timers/promises";
import t from "tap";
import { connectSocket, createTempDir, removeTree } from "../../../src/base/files/runtime-dirs.ts";
import { openScreen, openSerial } from "../../../src/hypervisor/libvirt/consoles.ts";

const toXml = (device: string): string => `<domain><devices>${device}</devices></domain>`;

t.test("a link to a socket is refused, but not one to its directory", async (t) => {
  await using dir = await createTempDir(join(tmpdir(), "roost-"));
  const socket = join(dir.path, "admin.sock");
  const link = join(dir.path, "vnc.sock");
  await using server = createServer((client) => client.end("root", () => client.destroy())).listen(socket);
  await once(server, "listening");
  symlinkSync(socket, link);
  symlinkSync(dir.path, join(dir.path, "run"));

  t.equal(await text(connectSocket(join(dir.path, "run", "admin.sock"))), "root");
  await t.rejects(text(connectSocket(link)), /vnc.sock is a symbolic link/);
  await t.rejects(text(connectSocket(join(dir.path, "none"))), { code: "ENOENT" });
  await t.rejects(text(connectSocket(dir.path)), { code: "ECONNREFUSED", message: dir.path });
  await t.rejects(text(connectSocket(dir.path).destroy(AbortSignal.abort().reason as Error)), { name: "AbortError" });
  const screen = toXml(`<graphics type="vnc"><listen type="socket" socket="${link}"/></graphics>`);
  await t.rejects(openScreen(screen).then(text), /is a symbolic link/, "also as a VM's console");
});

t.test("a serial console is a pseudo terminal of the VM's own QEMU, whatever that says", async (t) => {
  const owner = spawn("script", ["--quiet", "--command", "tty; exec cat", "/dev/null"]);
  t.teardown(() => void owner.kill("SIGKILL"));
  const [terminal] = (await once(createInterface(owner.stdout), "line")) as [string];
  const open = async (path: string, pid: number): Promise<void> =>
    void (await openSerial(toXml(`<serial type="pty"><source path="${path}"/></serial>`), pid)).destroy();
  await open(terminal, owner.pid!);
  await t.rejects(open(terminal, process.pid), /has closed its serial console/);
  await t.rejects(open("/dev/pts/../null", owner.pid!), /has no serial console/);
});

t.test("removing a tree does not depend on its names being text", async (t) => {
  const dir = t.testdir();
  writeFileSync(Buffer.concat([Buffer.from(`${dir}/`), Buffer.of(0xff)]), "");
  await removeTree(dir);
  t.notOk(existsSync(dir));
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
    const tree = join(dir.path, `tree${turns}`);
    const bait = join(dir.path, `tree${turns}`, "bait");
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
