/** Pools and backup stores that mount their own NFS export. A tmpfs stands in for the kernel's NFS client; `npm run nfs` uses the real one. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { open as openFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import type { Pool } from "../../../src/model/pool/pool.ts";
import { validateExport } from "../../../src/model/pool/nfs.ts";
import { ensureNfsMount, MOUNT_TIMEOUT_MS } from "../../../src/storage/dir/nfs.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { BackupStores } from "../../../src/agent/backup/stores.ts";
import { StoreMonitor } from "../../../src/agent/backup/monitor.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { openBackupStore } from "../../../src/storage/backup/store.ts";
import { CommandLog } from "../../state/log.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";

const dir = t.testdir({ bin: {} });
const log = join(dir, "calls");
// A tmpfs can have any source name, which is all that the pool can see of an NFS mount.
const script = `#!/bin/sh
echo "$@" >> ${log}
case $1 in down:*) echo "mount.nfs4: Connection refused" >&2; exit 32;; slow:*) read _ < ${dir}/gate;; esac
exec mount -i -t tmpfs -o size=1G "$1" "$2"
`;
writeFileSync(join(dir, "bin", "mount.nfs4"), script, { mode: 0o755 });
process.env["PATH"] = `${join(dir, "bin")}:${process.env["PATH"] ?? ""}`;

function open(name: string, nfs: string): ReturnType<typeof openPool> {
  const pool: Pool = { id: name, name, kind: "dir", path: join(dir, name), settings: { nfs }, shared: true, createdAtMs: 0, revision: 1 };
  return openPool(pool, { nodeId: "n1", mayInitialise: true });
}

const countCalls = (source: string): number => readFileSync(log, "utf8").split(source).length - 1;
const options = { skip: process.getuid?.() !== 0 && "needs root" };

await t.test("the export is mounted once, again after it was unmounted, and never written around", options, async (t) => {
  const pool = await open("vms", "nas:/vms/");
  t.match(await pool.status(), { available: true, mount: { source: "nas:/vms/" } });
  t.match(readFileSync(log, "utf8"), /-o hard,.*nosuid,nodev/);
  t.equal(countCalls("nas:/vms/"), 1);

  execFileSync("umount", [join(dir, "vms")]);
  t.match(await pool.status(), { available: false, problem: /no marker file/ }, "the stand-in has lost its files");
  t.equal(countCalls("nas:/vms/"), 2);
  t.match((await (await open("vms", "nas:/other")).status()).problem, /already has nas:\/vms\/ mounted/);

  await pool.forget?.();
  t.same(readdirSync(join(dir, "vms")), []);
  t.notMatch(readFileSync("/proc/self/mountinfo", "utf8"), "nas:/vms");
});

await t.test("a failed mount says why, and leaves the mount point empty", options, async (t) => {
  await open("gone", "down:/vms");
  const pool = await open("gone", "down:/vms");
  t.match((await pool.status()).problem, /cannot mount down:\/vms: .*Connection refused; check that the server exports it/);
  await t.rejects(pool.create("a.raw", { format: "raw", sizeBytes: 512 }, { confirm: null }), /Connection refused/);
  t.same(readdirSync(join(dir, "gone")), []);
  t.equal(countCalls("down:/vms"), 1, "it waits before it tries again");
});

await t.test("a mount never hides existing files", options, async (t) => {
  mkdirSync(join(dir, "used", "data"), { recursive: true });
  t.match((await (await open("used", "nas:/used")).status()).problem, /would hide the files/);
  t.ok(existsSync(join(dir, "used", "data")));
});

await t.test("nothing is mounted where a server could replace the mount point with a link", options, async (t) => {
  const outer = join(dir, "outer");
  execFileSync("mkfifo", [join(dir, "gate")]);
  const mounting = ensureNfsMount("slow:/outer", outer, MOUNT_TIMEOUT_MS);
  t.teardown(() => void execFileSync("umount", ["--recursive", outer]));
  await using gate = await openFile(join(dir, "gate"), "w");
  t.match(await ensureNfsMount("evil:/early", join(outer, "early")), /is waiting for the mount at .*outer/);
  await gate.write("\n");
  t.equal(await mounting, null);
  t.match(
    await ensureNfsMount("evil:/late", join(outer, "late"), MOUNT_TIMEOUT_MS),
    /other machines can change .*outer; choose a mount point/,
  );
  t.equal(countCalls("evil:"), 0);
});

await t.test("a backup store is mounted for as long as it exists, and reports its free space", options, async (t) => {
  const { state } = CommandLog.withNodes(1);
  const view = () => state;
  const hostDirs = { allowed: [dir], data: "/nonexistent" };
  const unused = () => Promise.reject(new Error("not needed"));
  const effects = { open: openBackupStore, readSecrets: unused, report: unused, newSocketPath: unused, log: silentLogger };
  const stores = new BackupStores({ nodeId: "n1", view, hostDirs, ...effects });
  const monitor = new StoreMonitor({ store: { view }, hostDirs, onChange: () => {} });
  const address = { kind: "dir", path: join(dir, "stores", "nas"), nfs: "nas:/backups" } as const;
  const row = { id: "s", name: "nas", address, secrets: {}, vdcs: [], markerId: "", createdAtMs: 0, revision: 1 };
  const isMounted = (): boolean => readFileSync("/proc/self/mountinfo", "utf8").includes(address.nfs);

  await t.rejects(stores.check(row, { key: "too short" }));
  await stores.probe(row, {});
  t.notOk(isMounted(), "not after a failed creation or a dry run");
  state.write({ table: "backupStores", key: "s", row: { ...row, markerId: await stores.check(row, {}) } });
  await reconcileAll(monitor, 1);
  t.equal(Math.round(monitor.statuses()[0]!.freeBytes! / 2 ** 20), 1_023); // less the store's reserve
  execFileSync("umount", [address.path]);
  await reconcileAll(monitor, 1);
  t.ok(isMounted());
  state.write({ table: "backupStores", key: "s", row: null });
  await reconcileAll(monitor, 1);
  t.notOk(isMounted());
});

await t.test("an export cannot smuggle in options or escape its path", async (t) => {
  for (const good of ["nas:/", "10.0.0.5:/export/vms", "[fd00::5]:/vms"]) t.equal(validateExport(good), null, good);
  for (const bad of ["nas", "-o:/x", "nas:vms", "nas:/a b", "nas:/a,soft", "nas:/a/../b"]) t.not(validateExport(bad), null, bad);
});
