/**
 * A real QEMU that is slow to exit (docs/design/never-twice.md, rule 35). Instead of a terabyte of memory it has a file whose FUSE server is
 * stopped. That holds it in the kernel's exit path, with its image lock, for as long as the test wants.
 */
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, existsSync, mkdtempSync, openSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import t from "tap";
import { sleep } from "../../../src/base/async/timeout.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { domainName, processMark } from "../../../src/hypervisor/libvirt/domain-mark.ts";
import { isGone, kill, waitForExit } from "../../../src/hypervisor/process/kill.ts";
import { ProcessTable } from "../../../src/hypervisor/process/processes.ts";

const ref = { vmId: "0a0b0c0d-0000-4000-8000-00000000510e", generation: 3 };
const mark = { uuid: ref.vmId, processMark: processMark(ref) };

t.test("a QEMU that is still exiting counts as killed, and keeps its image lock until it has exited", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "roost-slow-exit-"));
  const inDir = (name: string): string => join(dir, name);
  for (const name of ["disk.raw", "backing.raw", "slow"]) writeFileSync(inDir(name), Buffer.alloc(4_096));
  const server = spawn("qemu-storage-daemon", [
    `--pidfile=${inDir("pid")}`,
    `--blockdev=driver=file,node-name=f,filename=${inDir("backing.raw")}`,
    `--export=type=fuse,id=f,node-name=f,mountpoint=${inDir("slow")},writable=on,allow-other=off`,
  ]);
  const serverExited = once(server, "exit");
  t.teardown(async () => {
    server.kill("SIGCONT");
    server.kill();
    await serverExited;
    rmSync(dir, { recursive: true, force: true });
  });
  while (!existsSync(inDir("pid")) && server.exitCode === null) await sleep(10);
  const slow = openSync(inDir("slow"), "r+");
  const args = ["-name", `guest=${domainName(ref, "web")},debug-threads=on`, "-uuid", ref.vmId, "-m", "32", "-smp", "2", "-S"];
  args.push("-nodefaults", "-display", "none", "-qmp", "stdio", "-drive", `file=${inDir("disk.raw")},format=raw,if=virtio`);
  const qemu = spawn("qemu-system-x86_64", args, { stdio: ["pipe", "pipe", "inherit", slow] });
  t.teardown(() => qemu.kill("SIGKILL"));
  closeSync(slow);
  await once(qemu.stdout!, "data");
  qemu.stdin!.write('{"execute":"qmp_capabilities"}\n');
  await once(qemu.stdout!, "data");
  const write = (): Promise<unknown> => promisify(execFile)("qemu-io", ["-f", "raw", "-c", "write 0 512", inDir("disk.raw")]);
  const recipe = { kind: "libvirt", socketPath: "/nonexistent", uri: "qemu:///system", ...mark, disks: [inDir("disk.raw")] } as const;
  t.notOk(await isGone(recipe));
  await waitForExit(mark, 0);

  server.kill("SIGSTOP");
  const options = { libvirtTimeoutMs: 200, timeoutMs: 10_000, log: silentLogger };
  t.equal((await kill(recipe, options)).by, "signal");
  t.ok(await isGone(recipe), "the keeper's later checks agree");
  t.equal(qemu.signalCode, null, "it has not exited");
  await t.rejects(write(), /Failed to get "write" lock/, "a start on any node would find the image locked");
  await t.rejects(waitForExit(mark, 50), /return its memory/, "and its own node waits");
  const stranger = new ProcessTable();
  const unknown = (await stranger.scan()).unclear.find(({ pid }) => pid === qemu.pid);
  t.ok(unknown !== undefined && stranger.isExiting(unknown), "a new keeper cannot identify it, but sees that it is exiting");

  server.kill("SIGCONT");
  await waitForExit(mark, 10_000);
  await t.resolves(write());
});
