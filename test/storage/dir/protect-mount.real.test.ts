/** The kernel refuses links in a shared pool, whichever program opens them. */
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { protectMount, readMount } from "../../../src/storage/dir/mount.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { poolRow } from "../support.ts";

const skip = process.getuid?.() === 0 ? false : "only root can mount";

for (const place of ["pool", "."])
  await t.test(place === "." ? "a pool that is a mount point" : "a pool in a directory of a local file system", { skip }, async (t) => {
    const disk = mkdtempSync(join(tmpdir(), "roost-disk-"));
    execFileSync("mount", ["-t", "tmpfs", "-o", "noexec", "disk", disk]);
    t.teardown(() => {
      execFileSync("umount", ["--recursive", disk]);
      rmSync(disk, { recursive: true });
    });
    const path = join(disk, place);
    mkdirSync(path, { recursive: true });
    writeFileSync(join(path, "disk.raw"), "data");
    symlinkSync("/etc/passwd", join(path, "outside.raw"));
    symlinkSync("disk.raw", join(path, "latest.raw"));
    execFileSync("mknod", [join(path, "device.raw"), "c", "1", "3"]);
    const listMounts = (): string[] =>
      readFileSync("/proc/self/mountinfo", "utf8")
        .split("\n")
        .filter((line) => line.includes(disk));
    const pool = await openPool(poolRow(path), { nodeId: "a", mayInitialise: true, protectsMounts: true });
    t.doesNotThrow(() => readFileSync(join(path, "outside.raw")), "an unused pool is left alone, because its share may still be missing");

    // libvirt gives each QEMU its own mounts.
    const qemu = spawn("unshare", [
      "--mount",
      "--propagation=slave",
      "qemu-system-x86_64",
      "-machine",
      "none",
      "-nographic",
      "-monitor",
      "stdio",
      "-serial",
      "none",
    ]);
    t.teardown(() => void qemu.kill("SIGKILL"));
    await once(qemu.stdout, "data");

    const [attached] = await Promise.all([pool.attach("latest.raw", { format: "raw", exclusive: true }), pool.file("disk.raw")]);
    t.match(attached, { path: join(path, "disk.raw") }, "a link within the pool is resolved for the hypervisor");
    t.throws(() => readFileSync(join(path, "outside.raw")), { code: "ELOOP" });
    t.throws(() => readFileSync(join(path, "device.raw")), { code: "EACCES" });
    t.throws(() => readFileSync(`/proc/${qemu.pid}/root${path}/outside.raw`), { code: "ELOOP" }, "also for a running QEMU");
    t.equal(listMounts().length, place === "." ? 1 : 2);
    t.match(listMounts().at(-1), /noexec.*nosymfollow/, "the other options stay");
    t.match(await readMount(path), { at: disk });
    await pool.forget?.();
    t.equal(listMounts().length, 1, "only the added mount is removed");
  });

await t.test("a file system that was mounted inside the pool earlier, as an NFS server can make the kernel do", { skip }, async (t) => {
  const path = mkdtempSync(join(tmpdir(), "roost-disk-"));
  const inner = join(path, "inner");
  execFileSync("mount", ["-t", "tmpfs", "disk", path]);
  t.teardown(() => {
    execFileSync("umount", ["--recursive", path]);
    rmSync(path, { recursive: true });
  });
  const pool = await openPool(poolRow(path), { nodeId: "a", mayInitialise: true, protectsMounts: true });
  execFileSync("mount", ["--mkdir", "-t", "tmpfs", "inner", inner]);
  writeFileSync(join(inner, "disk.raw"), "data");
  symlinkSync("/etc/passwd", join(inner, "outside.raw"));
  await pool.file("inner/disk.raw");
  t.throws(() => readFileSync(join(inner, "outside.raw")), { code: "ELOOP" });
});

const skipUsers = skip || (spawnSync("unshare", ["--map-root-user", "true"]).status !== 0 && "needs user namespaces");

await t.test("a process that poses as QEMU cannot have its own `mount` run as root", { skip: skipUsers }, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "roost-decoy-"));
  const path = join(dir, "pool");
  execFileSync("mount", ["--mkdir", "-t", "tmpfs", "disk", path]);
  const { PATH = "" } = process.env;
  t.teardown(() => {
    process.env["PATH"] = PATH;
    execFileSync("umount", [path]);
    rmSync(dir, { recursive: true });
  });
  const writeScript = (name: string, text: string): void =>
    writeFileSync(join(dir, name), `#!/bin/sh\ncd ${dir}\n${text}\n`, { mode: 0o755 });
  execFileSync("mkfifo", ["cue", "moved"], { cwd: dir });
  writeScript("evil", "touch owned");
  writeScript("move", "mount --bind evil /usr/bin/mount && echo > moved && exec sleep 600");
  // The decoy moves to a namespace of its own after it has been checked, and before it is entered.
  writeScript(
    "nsenter",
    'case $1 in */self/ns/*) ;; *) [ -p cue ] && echo > cue && rm cue && cat moved;; esac\nexec /usr/bin/nsenter "$@"',
  );
  copyFileSync("/bin/sh", join(dir, "qemu-kvm"));
  const script = "echo; read _ < cue; exec unshare --map-root-user --mount ./move";
  const decoy = spawn("unshare", ["--mount", "--propagation=private", "./qemu-kvm", "-c", script], { cwd: dir });
  t.teardown(() => void decoy.kill("SIGKILL"));
  await once(decoy.stdout, "data");
  process.env["PATH"] = `${dir}:${PATH}`;

  await protectMount(path, true);
  t.same([existsSync(join(dir, "cue")), existsSync(join(dir, "owned"))], [false, false]);
});
