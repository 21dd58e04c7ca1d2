/**
 * Whoever can write to a pool attacks every kind of job on it, before the job and at its steps, and no file outside the pool is read or written.
 * The steps are the job's file operations and the starts of its tools. Each start is tried, and a random sample of the others; ROOST_SEED repeats it.
 */
import { createHook } from "node:async_hooks";
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import t from "tap";
import { chownForQemu } from "../../../src/hypervisor/libvirt/file-ownership.ts";
import type { DiskAttachment } from "../../../src/hypervisor/driver.ts";
import { DirBackend } from "../../../src/storage/backup/backends/dir.ts";
import { HEADER_KEY } from "../../../src/storage/backup/backends/backend.ts";
import { copyVolume } from "../../../src/storage/copy/copy-volume.ts";
import { exportUnlocked } from "../../../src/storage/copy/export.ts";
import { openDiskReader, readVolume } from "../../../src/storage/copy/read-volume.ts";
import type { DirPool } from "../../../src/storage/dir/pool.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { changeBitmaps } from "../../../src/storage/images/bitmaps.ts";
import { computeChecksum } from "../../../src/storage/images/checksum.ts";
import { openHostImage } from "../../../src/storage/images/header.ts";
import { importDisk } from "../../../src/storage/import/convert.ts";
import { readConverted } from "../../../src/storage/import/export.ts";
import { findFile, streamRange } from "../../../src/storage/import/source.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import { serveImage } from "../../support/fakes/image-server.ts";
import { poolRow } from "../support.ts";
import { expectNewFile } from "../../../src/model/volume/expected-file.ts";

const SEED = process.env["ROOST_SEED"] ?? String(Date.now());
const SAMPLED_STEPS = 3;
const SIZE = 2 ** 20;
t.comment(`seed ${SEED}`);

const root = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), "roost-links-")));
t.teardown(() => fs.rmSync(root, { recursive: true, force: true }));
const template = join(root, "template");
const share = join(root, "share");
const outside = join(root, "outside");
const dir = join(share, "pool");
const hostDirs = { allowed: [share], data: join(root, "data") };
const { signal } = new AbortController();

const openAt = (path: string): Promise<StoragePool> =>
  openPool(poolRow(path), { nodeId: "a", mayInitialise: true, ...(path === dir && { hostDirs }) });
const drain = (parts: AsyncIterable<unknown>): Promise<unknown> => Readable.from(parts).toArray();
const locate = (pool: StoragePool, name: string) => pool.attach(name, { format: null, exclusive: false });

fs.mkdirSync(join(template, "chunks"), { recursive: true });
await openAt(template);
for (const name of [HEADER_KEY, "chunks/one", "disk.raw"]) fs.writeFileSync(join(template, name), Buffer.alloc(SIZE, 1));
fs.writeFileSync(join(root, "source.raw"), Buffer.alloc(SIZE, 2));
execFileSync("qemu-img", ["convert", "-O", "qcow2", "disk.raw", "disk.qcow2"], { cwd: template });
execFileSync("qemu-img", ["create", "-q", "-f", "qcow2", "-u", "-F", "raw", "-b", join(outside, "disk.raw"), "forged", "1M"], {
  cwd: root,
});
const source = await exportUnlocked({ kind: "file", path: join(root, "source.raw"), format: "raw" }, undefined);
t.teardown(() => source.close());
const { url } = await serveImage(t);

type Job = (pool: StoragePool) => Promise<unknown>;

/** A new member of the pool does not compile until it has a job. */
const POOL_JOBS: Record<Exclude<keyof DirPool, "pool" | "detach" | "forget" | "ownerProblem">, Job> = {
  status: (pool) => pool.status(),
  list: (pool) => pool.list(),
  tag: (pool) => pool.tag!(new Map([["disk.raw", { role: "disk", vm: "web", disk: "vda", name: "-" }]])),
  stat: (pool) => pool.stat("disk.qcow2"),
  create: (pool) => pool.create("new.qcow2", { format: "qcow2", sizeBytes: SIZE }, { confirm: null }),
  clone: async (pool) =>
    pool.clone(await locate(pool, "disk.raw"), "new.raw", { format: "raw", sizeBytes: 2 * SIZE }, { confirm: null, compare: true }),
  createFile: async (pool) =>
    importDisk(pool, "new.raw", { name: "disk", file: (await findFile(await pool.file("disk.qcow2")))! }, { confirm: null }),
  resize: (pool) => pool.resize("disk.qcow2", 2 * SIZE),
  delete: (pool) => pool.delete("disk.raw"),
  file: (pool) => drain(readVolume(pool, expectNewFile("disk.raw", null), 0, signal)),
  async attach(pool) {
    const disk = { source: await pool.attach("disk.raw", { format: "raw", exclusive: true }), device: "disk" } as DiskAttachment;
    await chownForQemu({ uid: 1, gid: 1 }, { disks: [disk] });
  },
  async marks({ marks }) {
    await marks.add("vm", 1);
    await marks.record("vm", 1, { volumes: ["disk.raw"], making: {} });
    await marks.remove("vm", 1);
  },
  downloads: ({ downloads }) => downloads!.get("key", { url, checksum: null, isForeign: true }),
  async uploads({ uploads }) {
    await uploads!.add("key", { offset: 0, data: Buffer.alloc(512, 1) });
    await uploads!.add("key", { offset: await uploads!.add("key", { offset: 0, data: Buffer.alloc(0) }), data: Buffer.alloc(512, 1) });
    await uploads!.get("key", { bytes: 1_024, checksum: null });
  },
  async files(pool) {
    const files = pool.files!;
    const path = await pool.file("disk.raw");
    await files.hasReflink();
    await files.flush("disk.raw");
    const scratch = await files.reserveScratch();
    await scratch.createBlank(SIZE);
    await scratch.copyFrom(path, "copy");
    await scratch.equals(path);
  },
  async overlays({ overlays }) {
    await overlays!.create("new.qcow2", { sizeBytes: SIZE, label: "x", source: null }, { confirm: null });
    await overlays!.fill("new.qcow2", source.address, {});
  },
  async records({ records }) {
    await records!.write(new Map([["vm-a", "{}"]]));
    await records!.read(await records!.list());
    await records!.write(new Map([["vm-a", null]]));
  },
  async increments({ increments }) {
    await increments!.stage("disk.qcow2", 1, { address: source.address, changedContext: null }, {});
    await increments!.merge("disk.qcow2", 1);
  },
};

const JOBS: Record<string, Job> = {
  ...POOL_JOBS,
  convert: async (pool) => pool.clone(await locate(pool, "disk.qcow2"), "new.raw", { format: "raw", sizeBytes: null }, { confirm: null }),
  overwrite: async (pool) => copyVolume(await locate(pool, "disk.qcow2"), await locate(pool, "disk.raw"), { what: "x", timeoutMs: 60_000 }),
  checksum: async (pool) => computeChecksum(await pool.file("disk.raw"), "sha256", "x", {}),
  bitmaps: async (pool) => changeBitmaps(await pool.file("disk.qcow2"), { remove: [], add: ["one"] }),
  export: (pool) => drain(readConverted(pool, expectNewFile("disk.qcow2", null), "vmdk", signal)),
  "import a host file": () => openHostImage(join(dir, "disk.qcow2"), hostDirs),
  async "import a stream"(pool) {
    await importDisk(
      pool,
      "new.raw",
      { name: "disk", stream: streamRange((await findFile(await pool.file("disk.raw")))!) },
      { confirm: null },
    );
  },
  async "read for a backup"(pool) {
    const location = await locate(pool, "disk.qcow2");
    await using reader = await openDiskReader({ location, sizeBytes: SIZE, close: () => Promise.resolve() }, signal);
    await reader.read(0, Buffer.alloc(512));
  },
  async "backup store"() {
    const store = new DirBackend(dir);
    await store.get("chunks/one", SIZE);
    await store.put("chunks/two", [Buffer.alloc(1)]);
    await drain(store.list("chunks/"));
    await store.remove("chunks/one");
  },
};

function replaceWithLink(path: string, target: string): void {
  if (fs.existsSync(path)) fs.renameSync(path, fs.mkdtempSync(join(root, "share", "moved-")) + "/it");
  fs.symlinkSync(target, path);
}

/** `names` are the files that the job is known to create. Each attack returns once the files outside are as the job would like them. */
const ATTACKS: Record<string, (names: readonly string[]) => void> = {
  "files become links"(names) {
    // Without its marker, a job would stop too early to tell.
    for (const name of names) if (name !== ".roost-pool" && name !== HEADER_KEY) replaceWithLink(join(dir, name), join(outside, name));
  },
  "the directory becomes a link": () => replaceWithLink(dir, outside),
  "images name a backing file"(names) {
    const images = names.map((name) => join(dir, name)).filter((path) => fs.statSync(path, { throwIfNoEntry: false })?.isFile());
    for (const path of images)
      if (fs.readFileSync(path, "latin1").startsWith("QFI")) fs.writeFileSync(path, fs.readFileSync(join(root, "forged")));
  },
};

/** Runs a job in a fresh pool, and calls `onStep` synchronously before each of its steps. */
async function run(job: Job, onStep: (step: number, isTool: boolean) => void): Promise<unknown> {
  for (const path of [share, outside]) fs.rmSync(path, { recursive: true, force: true });
  fs.cpSync(template, dir, { recursive: true });
  const pool = await openAt(dir);
  let step = 0;
  onStep(step, false);
  const hook = createHook({
    init: (_id, type) => void (/^(FSREQ|PROCESSWRAP)/.test(type) && onStep(++step, type === "PROCESSWRAP")),
  }).enable();
  return await job(pool).finally(() => hook.disable());
}

/** Gives every name a counterpart outside, and returns a function that lists those that have been touched since. */
function plantVictims(names: readonly string[]): () => string[] {
  fs.cpSync(dir, outside, { recursive: true });
  for (const name of names) if (!fs.existsSync(join(outside, name))) fs.writeFileSync(join(outside, name), "");
  const paths = [".", "chunks/one", ...names].map((name) => join(outside, name));
  for (const path of paths) fs.utimesSync(path, 1, 2);
  const describe = (path: string): string => {
    const { atimeMs, mtimeMs, uid, nlink, ino } = fs.lstatSync(path, { throwIfNoEntry: false }) ?? {};
    return [atimeMs, mtimeMs, uid, nlink, ino].join();
  };
  const before = paths.map(describe);
  return () => paths.filter((path, i) => describe(path) !== before[i]);
}

await t.test("reading a file outside is noticed", async (t) => {
  await run(POOL_JOBS.status, () => {});
  const listTouched = plantVictims(["disk.raw"]);
  fs.readFileSync(join(outside, "disk.raw"));
  t.same(listTouched(), [join(outside, "disk.raw")], "the temporary directory must not be mounted with noatime");
});

for (const [name, job] of Object.entries(JOBS))
  await t.test(name, { skip: process.getuid?.() === 0 ? false : "only root can create a jail" }, async (t) => {
    const created = new Set<string>();
    const steps = [] as { step: number; rank: string }[];
    await run(job, (step, isTool) => {
      for (const file of fs.readdirSync(dir)) if (!file.startsWith(".roost-tmp")) created.add(file);
      steps.push({ step, rank: isTool || step === 0 ? "" : createHash("sha256").update(`${SEED} ${name} ${step}`).digest("hex") });
    });
    const chosen = steps
      .toSorted((a, b) => a.rank.localeCompare(b.rank))
      .slice(0, steps.filter(({ rank }) => rank === "").length + SAMPLED_STEPS);
    const breaches: string[] = [];
    for (const [attackName, attack] of Object.entries(ATTACKS))
      for (const { step } of chosen.filter(({ rank }) => rank === "" || attackName !== "images name a backing file")) {
        let listTouched = (): string[] => [];
        await run(job, (now) => {
          if (now !== step) return;
          const names = [...new Set([...created, ...fs.readdirSync(dir)])];
          listTouched = plantVictims(names);
          attack(names);
        }).catch(() => {}); // the job may fail
        breaches.push(...listTouched().map((path) => `${attackName} at step ${step}: ${path}`));
      }
    t.same(breaches, []);
  });
