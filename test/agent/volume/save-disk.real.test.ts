/** `save` into a subdirectory of a real pool, in which someone has placed symbolic links. */
import { mkdir, readFile, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t, { type Test } from "tap";
import type { JobContext } from "../../../src/agent/jobs/handler.ts";
import { saveDiskJob } from "../../../src/agent/volume/save-disk.ts";
import { diskFileName } from "../../../src/model/volume/volume.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { CommandLog, definition, diskIn, pool } from "../../state/log.ts";

const toDisk = (word: string): Buffer => Buffer.concat([Buffer.from(word)], 2 ** 16);
const inPlace = (source: string) => ({ ...diskIn("shared"), source, sizeBytes: null, clone: false, format: "raw" as const });

/** The VM has written "new" to its copy of `images/disk.img`, and is being deleted. */
async function setUp(t: Test, save: string, prepare: (log: CommandLog) => void = () => {}) {
  const root = t.testdir({ pool: { images: {} }, outside: {} });
  const inPool = (name: string): string => join(root, "pool", name);
  const log = CommandLog.withNodes(1);
  log.ok(pool("shared", true));
  log.running("v", "n1", { disks: [{ ...diskIn("shared"), source: "shared/images/disk.img", sizeBytes: null, format: "raw", save }] });
  prepare(log);
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  log.done("v", "power-off");
  const row = { ...log.state.pools.get(log.state.poolIdByName.get("shared")!)!, path: inPool("").replace(/\/$/, "") };
  const opened = await openPool(row, { nodeId: "n1", mayInitialise: true, nodeName: () => null });
  await writeFile(inPool("images/disk.img"), toDisk("old"));
  await writeFile(inPool(diskFileName(log.state, "v", log.vm("v").definition.disks[0]!)), toDisk("new"));
  const context = {
    view: () => log.state,
    pools: new Map([["shared", opened]]),
    signal: new AbortController().signal,
    task: log.head("v"),
    job: { nodeId: "n1" },
    confirmAttempt: async () => {},
    step() {},
    progress() {},
  } as unknown as JobContext;
  const read = async (name: string): Promise<string> => (await readFile(inPool(name), "latin1")).slice(0, 3);
  return { root, context, inPool, read, run: () => saveDiskJob.run(context, { target: "vda", to: save }) };
}

t.test("over its source, or to a new file", async (t) => {
  for (const file of ["images/disk.img", "images/new/disk.raw"])
    await t.test(file, async (t) => {
      const { run, read } = await setUp(t, `shared/${file}`);
      await run();
      t.equal(await read(file), "new");
    });
});

t.test("a disk that has migrated to another node's local pool is read from there", async (t) => {
  const { root, context, read, run } = await setUp(t, "shared/images/disk.img");
  const state = context.view();
  const remote = join(root, "outside/disk.raw");
  await writeFile(remote, toDisk("far"));
  // The pool turns local, and the disk's row says that its file is on n2.
  Object.assign(state.pools.get(state.poolIdByName.get("shared")!)!, { shared: false });
  Object.assign(
    [...state.volumes.values()].find(({ vmId }) => vmId === "v")!,
    { nodeId: "n2" },
  );
  let isClosed = false;
  const close = async (): Promise<void> => void (isClosed = true);
  context.openVolume = async () => ({ location: { kind: "file", path: remote, format: "raw" }, sizeBytes: 2 ** 16, close });
  await run();
  t.equal(await read("images/disk.img"), "far");
  t.ok(isClosed);
});

t.test("never through a link to a directory", async (t) => {
  for (const target of ["../outside", "images"])
    await t.test(target, async (t) => {
      const { run, inPool } = await setUp(t, "shared/link/other.raw");
      await symlink(target, inPool("link"));
      await t.rejects(run(), /symbolic link/);
      await t.rejects(readFile(inPool("link/other.raw")), /ENOENT/);
    });
});

t.test("never over a file that another VM uses under another name", async (t) => {
  const { run, inPool, read } = await setUp(t, "shared/images/disk.img", (log) =>
    log.running("w", "n1", { disks: [inPlace("shared/w/disk.img")] }),
  );
  await mkdir(inPool("w"));
  await symlink("../images/disk.img", inPool("w/disk.img"));
  await t.rejects(run(), /VM w uses shared\/images\/disk.img through the symbolic link shared\/w\/disk.img/);
  t.equal(await read("images/disk.img"), "old");
});

t.test("no VM can begin to write to a file that will be overwritten", async (t) => {
  await setUp(t, "shared/images/disk.img", (log) => {
    const vm = {
      id: "w",
      definition: definition("w", { disks: [inPlace("shared/images/disk.img")] }),
      hold: false,
      nodeId: null,
      power: "on",
    } as const;
    t.match(JSON.stringify(log.refused({ type: "vm.create", vms: [vm] })), "will save a disk to it");
  });
});

t.test("an emptied disk does not overwrite its source", async (t) => {
  const { context, inPool, read, run } = await setUp(t, "shared/images/disk.img");
  const view = context.view();
  await writeFile(inPool(diskFileName(view, "v", view.vms.get("v")!.definition.disks[0]!)), "");
  await t.rejects(run(), /is an empty file/);
  t.equal(await read("images/disk.img"), "old");
});
