/** An iSCSI pool on a storage node, and a SAN's LUN, against real tgtd. */
import { randomBytes } from "node:crypto";
import { readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t, { type Test } from "tap";
import type { NetworkAddress } from "../../../src/model/volume/disk.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import type { VolumeLocation } from "../../../src/storage/pool.ts";
import { poolContract } from "../../contract/pool.ts";
import { storageFenceContract } from "../../contract/storage-fence.ts";
import { connectWriter, openIscsiNodes, QEMU_BYTES, runQemuIo, tgtMissing } from "../../support/real/iscsi.ts";
import { testPool } from "../../support/cluster/builders.ts";
import { faultOf } from "../support.ts";
import { type ProgramError } from "../../../src/base/process/run.ts";
import { runUnconfined } from "../../support/real/programs.ts";

const MIB = 2 ** 20;
const RECONNECT_MS = 30_000;
const RAW = { format: "raw", sizeBytes: MIB } as const;
const forVm = (generation: number, owner = "vm-1") => ({ format: "raw", exclusive: true, holder: { owner, generation } }) as const;

/** The contracts mostly use their first pool, which should be the remote one. */
async function open(t: Test) {
  const { a, b } = await openIscsiNodes(t);
  return { a: b.pool, b: a.pool };
}

function readRefusal(at: VolumeLocation): Promise<string> {
  return runQemuIo(at, "write 0 512").catch((error: ProgramError) => error.stderr);
}

await t.test("the contracts", { skip: tgtMissing, timeout: 300_000 }, async (t) => {
  await poolContract(t, { name: "iscsi", formats: ["raw"], open, bytes: QEMU_BYTES, ownership: "its backing pool" });
  await storageFenceContract(t, { open, connect: (at) => connectWriter(t, at) });
});

await t.test(
  "a guest outlasts tgtd, its agent and a resize, and a fenced one stays out",
  { skip: tgtMissing, timeout: 120_000 },
  async (t) => {
    const { a, b, dir } = await openIscsiNodes(t);
    await b.pool.create("x.raw", RAW, { confirm: null });
    const stale = await a.pool.attach("x.raw", forVm(1));
    const old = await connectWriter(t, stale);
    t.match(await faultOf(b.pool.attach("x.raw", forVm(1, "vm-2"))), { kind: "conflict" }, "a second VM is refused");
    t.match(await faultOf(b.pool.delete("x.raw")), { kind: "conflict" });
    t.match(await faultOf(b.pool.resize("x.raw", 2 * MIB)), { kind: "conflict" });

    await a.killTgtd();
    await b.pool.fence!(forVm(2).holder, new AbortController().signal);
    const at = await b.pool.attach("x.raw", forVm(2));
    const current = await connectWriter(t, at);
    await a.killTgtd();
    const restarted = await a.reload();
    t.same(await restarted.restore(), []);
    t.ok(await current(RECONNECT_MS), "it reconnects by itself");
    t.notOk(await old());
    await t.rejects(runQemuIo(stale, "length"));
    t.match(await faultOf(restarted.pool.attach("x.raw", forVm(1))), { kind: "conflict", reason: /fenced/ });

    const mode = ["-C", "0", "-L", "iscsi", "-m", "target", "-o"];
    const tgtadm = (...args: string[]) =>
      runUnconfined("/usr/sbin/tgtadm", [...mode, ...args], { timeoutMs: 8_000, env: { TGT_IPC_SOCKET: join(dir, "a/run/tgt/s") } });
    const [, id = ""] = /^Target (\d+)/.exec((await tgtadm("show")).stdout) ?? [];
    await tgtadm("update", "-t", id, "-n", "state", "-v", "offline");
    t.same(await restarted.restore(), []);
    t.match((await tgtadm("show")).stdout, /State: ready/, "a target is reopened if its closing was interrupted");

    await b.pool.growInUse!("x.raw", 2 * MIB);
    t.ok(await current(RECONNECT_MS));
    t.match(await runQemuIo(at, "length"), /2 MiB/);

    t.same(await restarted.host.sync(), []);
    t.same(restarted.host.gateway.exports, [], "an export whose VM has no claim is revoked");
  },
);

await t.test("logins, copies and UNMAP", { skip: tgtMissing, timeout: 120_000 }, async (t) => {
  const { a, b, dir } = await openIscsiNodes(t);
  const source = { kind: "file", path: join(dir, "source.raw"), format: "raw" } as const;
  const content = randomBytes(4 * MIB);
  writeFileSync(source.path, content);
  await b.pool.clone(source, "x.iso", { format: "raw", sizeBytes: null }, { confirm: null, compare: true });
  const file = join(dir, "a/data/lun+luns+x.iso.raw");
  t.ok(readFileSync(file).equals(content), "a file of another node arrives");

  const readable = await a.pool.attach("x.iso", { ...forVm(1, "vm-2"), exclusive: false, readonly: true });
  t.match(await readRefusal(readable), /write protected/);
  const at = (await b.pool.attach("x.iso", { ...forVm(1), exclusive: false })) as VolumeLocation & NetworkAddress;
  const { auth, ...anonymous } = at;
  t.match(await readRefusal(anonymous), /log in/, "CHAP is required");
  t.match(await readRefusal({ ...at, auth: (readable as NetworkAddress).auth! }), /log in/, "each node has its own account");
  t.match(await readRefusal({ ...at, initiator: `${at.initiator}0` }), /log in/);
  await runQemuIo(at, "discard 0 4M", ["-d", "unmap"]);
  t.equal(statSync(file).blocks, 0);

  const [target = "", lun = ""] = at.name.split("/");
  const settings = { portal: `${at.hosts[0]!.name}:${at.hosts[0]!.port}`, target, lun, initiator: at.initiator!, user: auth!.user };
  const openSan = (password: string, lunId?: string, owner?: string) =>
    openPool(
      { id: "p-san", name: "san", kind: "iscsi-san", shared: true, settings, ...(lunId && { lunId }), createdAtMs: 0, revision: 0 },
      {
        nodeId: "b",
        mayInitialise: true,
        runDir: dir,
        secrets: async () => ({ password }),
        findLunOwner: () => owner,
        limits: { statusMs: 20_000 },
      },
    );
  t.match(await (await openSan("wrong")).status(), { available: false, problem: /log in/ });
  const password = readFileSync(auth!.secretPath, "utf8");
  const unrecorded = await openSan(password);
  const { lunId = "" } = await unrecorded.status();
  t.match(lunId, /^naa\.[0-9a-f]{16}.*,t10\./);
  t.match(await faultOf(unrecorded.attach("lun", forVm(1))), { reason: /has not been recorded/ });
  const reused = await openSan(password, `${lunId}0`);
  const reason = /is not the volume that it was .*`roost pool set san --lun-id naa/;
  t.match(await reused.status(), { available: false, problem: reason });
  t.match(await faultOf(reused.attach("lun", forVm(1))), { kind: "unavailable", reason });
  t.match(await faultOf((await openSan(password, lunId, "vms")).attach("lun", forVm(1))), { reason: /holds the volumes of pool vms/ });
  const san = await openSan(password, lunId.split(",")[0]);
  t.match(await san.list(), [{ name: "lun", sizeBytes: 4 * MIB }]);
  await QEMU_BYTES.write(await san.attach("lun", forVm(1)), 0, "SAN");
  t.notOk((await reused.status()).isLunReplaced, "after a state restore, the guest still has the LUN that it was given");
  writeFileSync(join(dir, "p-san.b.lun-id"), `${lunId}0`);
  t.ok((await reused.status()).isLunReplaced, "the guest was given another one");
  await san.attach("lun", forVm(1));
  t.notOk((await reused.status()).isLunReplaced);
  for (const refused of [() => san.delete("lun"), () => san.create("lun", RAW, { confirm: null }), () => san.resize("lun", 8 * MIB)])
    t.match(await faultOf(refused()), { kind: "unsupported" });
  t.equal(readFileSync(file).toString("latin1", 0, 3), "SAN");
});

await t.test("a storage policy does not reach the backing pool, which has no data pool for it", async (t) => {
  const policies: unknown[] = [];
  const { a } = await openIscsiNodes(t, {
    async openBacking(options) {
      const pool = await openPool({ ...testPool("data", false), path: join(options.runDir, "data") }, options);
      const create: typeof pool.create = (name, want, call) => (policies.push(call?.policy), pool.create(name, want, call));
      return { create } as typeof pool;
    },
  });
  await a.pool.create("x.raw", RAW, { confirm: null, policy: { replicas: 2 } });
  t.same(policies, [undefined]);
});
