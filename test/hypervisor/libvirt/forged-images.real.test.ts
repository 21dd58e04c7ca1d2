/** Whoever can write to a pool rewrites a qcow2 header after the agent has checked it, so that it names a file of this host. */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { chmodSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Worker } from "node:worker_threads";
import t, { type Test } from "tap";
import { settled } from "../../../src/base/failures.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { waitUntil } from "../../../src/hypervisor/contract/cases.ts";
import { invalidImageError } from "../../../src/hypervisor/driver-helpers.ts";
import type { DiskAttachment, DomainSpec, Session } from "../../../src/hypervisor/driver.ts";
import { LibvirtDriver } from "../../../src/hypervisor/libvirt/driver.ts";
import { createGuestDir, type PrivateLibvirtd, startLibvirtd } from "../../support/real/libvirtd.ts";

const CLUSTER = "aaaaaaaa-0000-4000-8000-00000000f09e";
const SECRET = Buffer.alloc(2 ** 20, "secret");
const REFUSED = /external data file/;

type Source = DiskAttachment["source"] & { path: string };

const toDisk = (source: Source, target: string): DiskAttachment => ({
  source,
  target,
  bus: "virtio",
  device: "disk",
  readonly: false,
  cache: "none",
});

/**
 * Listens on a socket, and discards what it receives. It needs a thread of its own: `virsh` blocks this one, and QEMU does not answer while it
 * waits to send the last part of a migration.
 */
async function startSink(t: Test, path: string): Promise<void> {
  const source = `
    const { parentPort, workerData: path } = require("node:worker_threads");
    require("node:net").createServer((socket) => socket.resume()).listen({ path, writableAll: true }, () => parentPort.postMessage("ready"));`;
  const sink = new Worker(source, { eval: true, workerData: path });
  t.teardown(() => sink.terminate());
  await once(sink, "message");
}

t.setTimeout(300_000);
t.test("forged qcow2 headers", async (t) => {
  const libvirtd = await startLibvirtd();
  if ("skip" in libvirtd) return t.plan(0, libvirtd.skip);
  t.teardown(() => libvirtd.stop());
  const root = await createGuestDir("forged");
  t.teardown(() => rmSync(root, { recursive: true, force: true }));
  const login = (host: PrivateLibvirtd): Promise<Session> => {
    const migrationDir = join(host.folder, "m");
    const options = { clusterId: CLUSTER, acceleration: "tcg", client: { socketPaths: [host.socketPath] }, migrationDir } as const;
    const driver = new LibvirtDriver(options, { log: silentLogger });
    t.teardown(() => driver.close());
    return driver.login();
  };
  const session = await login(libvirtd);

  let count = 0;
  const createImage = (options: string[] = [], path = join(root, `${++count}.qcow2`)): Source => {
    execFileSync("qemu-img", ["create", "-q", "-f", "qcow2", ...options, path, "1M"]);
    return { kind: "file", path, format: "qcow2" };
  };
  const forge = (how: "data" | "backing", mode: number): { source: Source; victim: string } => {
    const victim = join(root, `victim-${++count}`);
    const source = createImage(how === "data" ? ["-o", `data_file=${victim},data_file_raw=on`] : ["-u", "-b", victim, "-F", "raw"]);
    writeFileSync(victim, SECRET);
    chmodSync(victim, mode);
    return { source, victim };
  };
  let generation = 0;
  const define = async (source: Source): Promise<DomainSpec> => {
    const vm = { vmId: "11111111-2222-4333-8444-00000000f09e", generation: ++generation, clusterId: CLUSTER, name: "forged" };
    const spec = { ...vm, cpus: 1, memoryMib: 8, boot: null, disks: [toDisk(source, "vda")], nics: [], serialLogPath: null };
    await session.define(spec);
    return spec;
  };
  const run = async (): Promise<DomainSpec> => {
    const spec = await define(createImage());
    await session.start(spec, { paused: false });
    return spec;
  };
  const getState = async (spec: DomainSpec): Promise<string | undefined> => (await session.state(spec))?.state;

  /** Each way in which QEMU comes to open an image. */
  const OPENERS: Record<string, (source: Source, onDomain: (spec: DomainSpec) => void) => Promise<void>> = {
    async start(source, onDomain) {
      const spec = await define(source);
      onDomain(spec);
      await session.start(spec, { paused: true });
    },
    async hotplug(source, onDomain) {
      const spec = await run();
      onDomain(spec);
      await session.plug(spec, { disk: toDisk(source, "vdb") });
    },
    async mirror(source, onDomain) {
      const spec = await run();
      onDomain(spec);
      await session.startMirror(spec, "vda", source);
    },
  };

  for (const [name, open] of Object.entries(OPENERS)) {
    let spec!: DomainSpec;
    for (const how of ["data", "backing"] as const) {
      const { source, victim } = forge(how, 0o600);
      const { ctimeMs } = statSync(victim);
      await settled(open(source, (one) => (spec = one)));
      t.equal(statSync(victim).ctimeMs, ctimeMs, `${name}: libvirt does not give root's ${how} file to QEMU's user`);
      await session.destroy(spec);
    }
    await t.rejects(
      open(forge("data", 0o666).source, (one) => (spec = one)),
      REFUSED,
      `${name}: a data file that QEMU's user can open is refused`,
    );
    if (name === "mirror") t.match(await session.diskStatus(spec, "vda"), { mirror: null }, "the guest keeps its disk");
    else t.equal(await getState(spec), "defined", "the guest never runs with it");
    await session.destroy(spec);
    await open(createImage(), (one) => (spec = one));
    t.equal(await getState(spec), name === "start" ? "paused" : "running", `${name}: an honest image works`);
    await session.destroy(spec);
  }

  t.test("an agent that finds a paused domain checks it before the guest runs", async (t) => {
    const spec = await define(createImage());
    await session.start(spec, { paused: true });
    const { path } = forge("data", 0o666).source;
    libvirtd.virsh("attach-disk", spec.vmId, path, "vdb", "--subdriver", "qcow2");
    await t.rejects((await login(libvirtd)).resume(spec), REFUSED);
    t.equal(await getState(spec), "defined");
  });

  t.test("a header that looks honest again once QEMU has opened the data file", async (t) => {
    const spec = await run();
    await session.pause(spec);
    const { source } = forge("data", 0o666);
    const qmp = (execute: string, args: object): unknown =>
      libvirtd.virsh("qemu-monitor-command", spec.vmId, JSON.stringify({ execute, arguments: args }));
    chmodSync(source.path, 0o666);
    qmp("blockdev-add", { driver: "qcow2", "node-name": "forged", file: { driver: "file", filename: source.path } });
    // Saving the memory deactivates the images, and continuing reads their headers again, as at the end of a restore.
    const sinkPath = join(root, "sink");
    await startSink(t, sinkPath);
    qmp("migrate", { uri: `unix:${sinkPath}` });
    await waitUntil("the migration", () => String(qmp("query-migrate", {})).includes('"completed"'));
    const header = readFileSync(source.path);
    header.write("XXXX", header.indexOf("DATA"));
    writeFileSync(source.path, header, { flag: "r+" });
    qmp("cont", {});
    qmp("stop", {});
    t.notMatch(String(qmp("query-named-block-nodes", { flat: true })), '"data-file":');
    await t.rejects((await login(libvirtd)).resume(spec), REFUSED);
  });

  t.test("a mirror that was started without the check", async (t) => {
    const spec = await run();
    const { path } = forge("data", 0o666).source;
    libvirtd.virsh("blockcopy", spec.vmId, "vda", path, "--format", "qcow2", "--reuse-external", "--transient-job");
    await t.rejects(session.diskStatus(spec, "vda"), REFUSED);
    t.match(await session.diskStatus(spec, "vda"), { mirror: null });
    await session.destroy(spec);
  });

  t.test("a memory image cannot choose a decompressor", async (t) => {
    const spec = await run();
    const path = join(root, "memory");
    writeFileSync(path, "");
    await session.save(spec, path, { signal: new AbortController().signal, progress() {} });
    const image = readFileSync(path);
    image.writeUInt32LE(1, 28);
    writeFileSync(path, image);
    const next = { ...spec, generation: ++generation };
    await session.define(next);
    await t.rejects(session.restore(next, { path, generation: spec.generation }), { message: invalidImageError(path).message });
  });

  t.test("the target of a migration", async (t) => {
    const other = await startLibvirtd(2);
    if ("skip" in other) return t.plan(0, other.skip);
    t.teardown(() => other.stop());
    const target = await login(other);
    for (const mode of [0o600, 0o666]) {
      const spec = await run();
      const { source, victim } = forge("data", mode);
      const { ctimeMs } = statSync(victim);
      const { path } = spec.disks[0]!.source as Source;
      rmSync(path);
      writeFileSync(path, readFileSync(source.path));
      const migrate = async (): Promise<void> => {
        const outgoing = await session.migrateOut(spec);
        const incoming = await target.migrateIn({ ...spec, generation: ++generation }, outgoing.offer);
        const options = { signal: new AbortController().signal, bandwidthMibPerSecond: null, downtimeMs: 300, generation, progress() {} };
        await incoming.complete(await outgoing.push(incoming.ticket, () => Promise.resolve(incoming.socketPath), options));
      };
      await t.rejects(migrate(), mode === 0o600 ? /Permission denied/ : REFUSED);
      t.equal(statSync(victim).ctimeMs, ctimeMs);
      t.strictSame(await target.list(), []);
      await session.destroy(spec);
    }
  });
});
