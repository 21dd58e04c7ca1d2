/** Imports of images from an address into a real folder. Needs curl. */
import { execFileSync } from "node:child_process";
import { createHash, randomUUID } from "node:crypto";
import { once } from "node:events";
import { tmpdir } from "node:os";
import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import t, { type Test } from "tap";
import type { JobContext } from "../../../src/agent/jobs/handler.ts";
import { runHandler } from "../../../src/agent/jobs/handlers.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import type { JobResult } from "../../../src/model/task/worker-jobs.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { buildIsoImage } from "../../../src/base/files/iso9660.ts";
import { State } from "../../../src/state/state.ts";
import { createFileServer, type ReadFile } from "../../../src/agent/transfer/file-server.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { faultOf, poolRow } from "../../storage/support.ts";
import { OLD, serveImage } from "../../support/fakes/image-server.ts";

async function setUp(t: Test) {
  const { site, url } = await serveImage(t);
  const folder = t.testdir();
  const checksum = createHash("sha256").update(OLD).digest("hex");
  const volume = { id: "v1", role: { kind: "imported" }, pool: "p", file: "debian.raw", source: url, checksum } as Volume;
  /** As an agent does it that has just started. `kill` ends it as soon as a part has arrived. */
  const work = async (
    state: "sent" | "undo-sent",
    {
      kill,
      over = {},
      read,
      name = "copy-image",
    }: {
      name?: string;
      kill?: AbortController;
      over?: { [Field in keyof Volume]?: Volume[Field] | undefined };
      read?: ReadFile;
    } = {},
  ) => {
    const pool = await openPool(poolRow(folder), { nodeId: "a", mayInitialise: true });
    const steps: string[] = [];
    const row = { ...volume, ...over } as Volume;
    const view = new State();
    view.write({ table: "volumes", key: row.id, row });
    const result = await runHandler({
      ...({ task: { object: { id: row.id }, createdAtMs: 1 }, job: { name, state } } as JobContext),
      signal: (kill ?? new AbortController()).signal,
      progress: () => kill?.abort(),
      step: (step) => void steps.push(step),
      pools: new Map([["p", pool]]),
      view: () => view,
      openHostImage: () => Promise.reject(new Error("it is no file of the node")),
      async openImage() {
        if (read === undefined) throw new Error("no other node has it");
        const server = createFileServer(read);
        const socketPath = join(tmpdir(), `roost-test-${randomUUID()}`);
        await once(server.listen(socketPath), "listening");
        return { socketPath, close: () => Promise.resolve(void server.close()) };
      },
    });
    return { facts: (result as JobResult<"copy-image"> | undefined)?.volume, steps };
  };
  const files = async (): Promise<string[]> => (await readdir(folder)).filter((file) => file !== ".roost-pool");
  return { site, folder, work, files };
}

t.test("a job without a handler fails, and deletes nothing", async (t) => {
  const { work, files } = await setUp(t);
  await work("sent");
  for (const name of ["shrink-volume", "constructor"]) await t.rejects(work("sent", { name }), { message: /job .* on this node/ });
  await t.rejects(work("undo-sent", { name: "remove-volume" }), { message: /job .* on this node/ });
  t.ok((await files()).includes("debian.raw"));
});

t.test("a downloaded image appears in the pool only when it is complete, and leaves nothing else", async (t) => {
  const { site, folder, work, files } = await setUp(t);
  site.cuts = [100_000];
  const { facts, steps } = await work("sent");
  t.same(facts, { format: "raw", sizeBytes: OLD.length });
  t.same(steps, ["download finished", "disk copy started", "disk copy finished"]);
  t.ok((await readFile(join(folder, "debian.raw"))).equals(OLD));
  t.same(
    (await files()).filter((file) => file.includes("download")),
    [],
  );
  t.same((await work("sent")).facts, facts, "once more, as after a crash before the answer");
  t.equal(site.asked.length, 2, "is not downloaded again");
});

t.test("the next agent resumes a killed agent's partial download, and a cancel deletes it", async (t) => {
  const { site, work, files } = await setUp(t);
  site.stalls = true;
  site.cuts = [100_000];
  await t.rejects(work("sent", { kill: new AbortController() }));
  t.equal((await files()).includes("debian.raw"), false);
  await work("sent");
  t.match(site.asked[1], /^bytes=/);
  await work("undo-sent");
  t.same(await files(), []);
});

t.test("an upload appears in the pool only when it is complete, and is then deleted", async (t) => {
  const { folder, work, files } = await setUp(t);
  const { uploads } = await openPool(poolRow(folder), { nodeId: "a", mayInitialise: true });
  const over = { source: `upload:one/${OLD.length}`, image: "debian", file: "image-debian" };
  await uploads?.add("one", { offset: 0, data: OLD.subarray(0, 100_000) });
  t.match(await faultOf(work("sent", { over })), { kind: "precondition" });
  t.notOk((await files()).includes("image-debian"));
  await uploads?.add("one", { offset: 100_000, data: OLD.subarray(100_000) });
  t.same((await work("sent", { over })).facts, { format: "raw", sizeBytes: OLD.length });
  t.ok((await readFile(join(folder, "image-debian"))).equals(OLD));
  t.notOk((await files()).some((file) => file.includes("upload")));
});

for (const [what, pack] of [
  ["an ISO", (iso: Buffer) => iso],
  ["a compressed ISO", gzipSync],
] as const)
  t.test(`${what} is recognized by its content`, async (t) => {
    const { folder, work } = await setUp(t);
    const { uploads } = await openPool(poolRow(folder), { nodeId: "a", mayInitialise: true });
    const data = pack(buildIsoImage("SETUP", new Map([["readme", Buffer.from("hello")]]), 0));
    await uploads?.add("one", { offset: 0, data });
    const checksum = createHash("sha256").update(data).digest("hex");
    const over = { source: `upload:one/${data.length}`, image: "setup", file: "image-setup", checksum };
    t.has((await work("sent", { over })).facts, { isIso: true });
    t.has((await work("sent", { over })).facts, { isIso: true }, "once more, as after a crash before the answer");
  });

t.test("a wrong checksum leaves nothing in the pool", async (t) => {
  const { work, files } = await setUp(t);
  t.match(await faultOf(work("sent", { over: { checksum: "0".repeat(64) } })), { kind: "invalid", violations: [{ field: "checksum" }] });
  await work("undo-sent");
  t.same(await files(), []);
});

t.test("an image transfer from another node resumes after a broken connection", async (t) => {
  const { folder, work, files } = await setUp(t);
  const asked: number[] = [];
  const read: ReadFile = async function* (from) {
    asked.push(from);
    const data = OLD.subarray(from, from + 100_000);
    yield { data, totalBytes: OLD.length };
    if (asked.length === 1) throw unavailable("injected", "the node has gone");
    yield { data: OLD.subarray(from + 100_000), totalBytes: OLD.length };
  };
  const over = { copy: true, image: "debian", file: "image-debian" } as const;
  await work("sent", { over, read });
  t.same(asked, [0, 100_000]);
  const damaged = { ...over, file: "image-other", id: "v2", checksum: "0".repeat(64) };
  t.match(await faultOf(work("sent", { over: damaged, read })), { kind: "invalid", violations: [{ field: "checksum" }] }, "a damaged copy");
  await work("undo-sent", { over: damaged });
  t.ok((await readFile(join(folder, "image-debian"))).equals(OLD));
  await work("undo-sent", { over });
  t.same(await files(), []);
});

t.test("an image gets a checksum if none was given, and a known one is not computed again", async (t) => {
  const { site, work } = await setUp(t);
  const image = { checksum: undefined, image: "debian", file: "image-debian" };
  const checksum = createHash("sha256").update(OLD).digest("hex");
  const facts = { format: "raw", sizeBytes: OLD.length };
  t.same((await work("sent", { over: image })).facts, { ...facts, checksum });
  t.same((await work("sent", { over: image })).facts, { ...facts, checksum }, "once more, as after a crash before the answer");
  t.same((await work("sent", { over: { ...image, file: "image-other", id: "v2", checksum } })).facts, facts);
  t.equal(site.asked.length, 2);
});

t.test("an image is created from another volume", async (t) => {
  const { folder, work } = await setUp(t);
  const disk = join(folder, "vm-1-vda.raw");
  await writeFile(disk, OLD);
  const over = { source: "volume:p/vm-1-vda.raw disk vda of vm web", image: "web", file: "image-web", checksum: undefined };
  t.match((await work("sent", { over })).facts, { format: "raw", sizeBytes: OLD.length });
  t.ok((await readFile(join(folder, "image-web"))).equals(OLD));
});

for (const [what, fields] of [
  ["a template's raw disk that looks like qcow2", { file: "disk.raw", isSourceRaw: true }],
  ["an image with a backup's dirty bitmap", { file: "image-os" }],
] as const)
  t.test(`${what} is stored byte for byte`, async (t) => {
    const { folder, work } = await setUp(t);
    const { uploads } = await openPool(poolRow(folder), { nodeId: "a", mayInitialise: true });
    execFileSync("sh", ["-ec", "qemu-img create -q -f qcow2 source 1M; qemu-img bitmap --add source roost.1"], { cwd: folder });
    const data = await readFile(join(folder, "source"));
    await uploads?.add("one", { offset: 0, data });
    const checksum = createHash("sha256").update(data).digest("hex");
    await work("sent", { over: { ...fields, source: `upload:one/${data.length}`, image: "os", checksum } });
    t.ok((await readFile(join(folder, fields.file))).equals(data));
  });
