/** Who can see and do what with backups, their stores and their secrets. */
import t from "tap";
import { buildResealCommand } from "../../../src/cluster/secrets/vault.ts";
import { precondition } from "../../../src/base/errors.ts";
import { fetchAllPages } from "../../../src/base/pagination.ts";
import { mentions } from "../../support/messages.ts";
import { catchError, create, LIMITS, openTestApi } from "../../support/api/users.ts";
import { startBackups } from "../../support/cluster/backups.ts";

const { root, cluster, certified, client } = await openTestApi(t, 2);
const { store, server } = cluster;
const { state } = store;
const [first = "", second = ""] = cluster.nodeIds;
const holders = new Map([[first, server.vault.own.publicKey]]);
await store.propose(
  buildResealCommand(state, ({ text }) => text, holders, "test"),
  { actor: "leader", term: 1 },
);
const backups = await startBackups(t, cluster);
await backups.createVm("web1", { vdc: "web" });
await backups.createVm("db1", { vdc: "db" });
await create(root, "alice", "admin");
await create(root, "olga", "", { web: "operator" });
const olga = await certified("olga");
const backUp = async (vm: string, store: string, by = root): Promise<string> => {
  const { backupId } = await by.call("BackupService", "CreateBackup", { vm, store }, LIMITS);
  await backups.settle();
  return backupId;
};

await t.test("a generated key is returned once, and is stored encrypted", async (t) => {
  const request = { name: "nas", path: "/mnt/nas", encrypt: true, requestId: `nas@${Date.now()}` };
  const { backupStore, warnings } = await root.call("ResourceService", "CreateBackupStore", request, LIMITS);
  const key = backupStore?.key ?? "";
  t.match([key, warnings], [/^roost-backup-key-\w{64}$/, { length: 1, 0: /only with the recovery key/ }]);
  t.equal(
    (await root.call("ResourceService", "CreateBackupStore", request, LIMITS)).backupStore?.key,
    key,
    "a lost response can be retried",
  );
  const later = [
    await root.call("ResourceService", "GetBackupStore", { name: "nas" }, LIMITS),
    await root.call("ResourceService", "SetBackupStore", { name: "nas", vdcs: ["db"] }, LIMITS),
    [...state.rows()],
  ];
  t.notOk(JSON.stringify(later).includes(key));
});

await t.test("a store that cannot be opened is not saved", async (t) => {
  const { check } = server.subsystems.backupStores;
  server.subsystems.backupStores = {
    ...server.subsystems.backupStores,
    check: () => Promise.reject(precondition("injected", "the bucket does not exist")),
  };
  const s3 = { name: "s3", s3: "https://s3.example.org/bucket", accessKeyId: "id", secretAccessKey: "secret" };
  t.match(await catchError(root.call("ResourceService", "CreateBackupStore", s3, LIMITS)), { reason: "the bucket does not exist" });
  t.equal(state.backupStores.size, 1);
  server.subsystems.backupStores = { ...server.subsystems.backupStores, check };
  for (const [wrong, field] of [
    [{ s3: "https://id:secret@s3.example.org/bucket" }, "s3"],
    [{ s3: "https://s3.example.org" }, "s3"],
    [{ secretAccessKey: "" }, "secretAccessKey"],
    [{ sessionToken: "two\nlines" }, "sessionToken"],
    [{ key: "hunter2" }, "key"],
    [{ path: "/mnt/both" }, "path"],
    [{ s3: "", path: "/mnt/../etc" }, "path"],
  ] as const)
    t.match(await catchError(root.call("ResourceService", "CreateBackupStore", { ...s3, ...wrong }, LIMITS)), { violations: [{ field }] });
});

await t.test("a session token is a secret that ends with its key, and the region comes from the URL", async (t) => {
  const { backupStores } = server.subsystems;
  let token: string | undefined;
  const check: typeof backupStores.check = async (_spec, secrets) => ((token = secrets.sessionToken), "marker");
  server.subsystems.backupStores = { ...backupStores, check };
  t.teardown(() => void (server.subsystems.backupStores = backupStores));
  const keys = { name: "sts", accessKeyId: "id", secretAccessKey: "secret", sessionToken: "temporary" };
  const s3 = "https://s3.eu-north-1.amazonaws.com/bucket";
  const response = await root.call("ResourceService", "CreateBackupStore", { ...keys, s3 }, LIMITS);
  t.match(response, { backupStore: { region: "eu-north-1" } });
  t.notMatch(JSON.stringify([response, [...state.backupStores.values()]]), "temporary");
  await root.call("ResourceService", "SetBackupStore", { name: "sts", region: "eu-west-1" }, LIMITS);
  t.equal(token, "temporary");
  await root.call("ResourceService", "SetBackupStore", { name: "sts", secretAccessKey: "lasting" }, LIMITS);
  t.equal(token, undefined);
  await root.call("ResourceService", "DeleteBackupStore", { name: "sts" }, LIMITS);
});

await t.test("a tenant sees their own backups, and can change them only in stores that are shared with them", async (t) => {
  await backups.createStore("shared", ["web"]);
  const admins = await backUp("web1", "nas");
  const others = await backUp("db1", "shared");
  const own = await backUp("web1", "", olga);
  state.write({ table: "vmBackups", key: "f0f0f0f0", row: { ...state.vmBackups.get(own)!, id: "f0f0f0f0", foreign: true } });
  const { backups: seen } = await olga.call("BackupService", "ListBackups", {}, LIMITS);
  t.same(seen.map(({ id }) => id).toSorted(), [admins, own].toSorted());
  t.match(await olga.call("ResourceService", "ListBackupStores", {}, LIMITS), { backupStores: [{ name: "shared" }] });
  const attempt = async (method: "DeleteBackups" | "VerifyBackups", ids: string[]) =>
    (await catchError(olga.call("BackupService", method, { backups: ids }, LIMITS)))?.kind;
  for (const method of ["VerifyBackups", "DeleteBackups"] as const)
    t.same(
      [await attempt(method, [others]), await attempt(method, ["f0f0f0f0"]), await attempt(method, [admins]), await attempt(method, [own])],
      ["not-found", "not-found", "denied", undefined],
    );
  t.equal(await attempt("VerifyBackups", []), "denied");
  t.match(await catchError(backUp("web1", "nas", olga)), { kind: "not-found" });
  t.match(await catchError(olga.call("BackupService", "ScanBackupStore", { store: "shared" }, LIMITS)), { kind: "denied" });
  t.match(await catchError(olga.call("ResourceService", "SetBackupStore", { name: "shared", vdcs: ["db"] }, LIMITS)), {
    kind: "denied",
  });
  await backups.settle();
});

await t.test("a node gets a store's secrets only while it has a job there", async (t) => {
  const storeId = [...state.backupStores.values()].find(({ name }) => name === "nas")!.id;
  const [worker, idle] = await Promise.all([first, second].map(async (nodeId) => client(await cluster.identity({ kind: "node", nodeId }))));
  const ask = async (by = root) => (await catchError(by.call("InternalSecretService", "GetBackupStoreSecrets", { storeId }, LIMITS)))?.kind;
  const { promise: released, resolve: release } = Promise.withResolvers<void>();
  backups.faults.gate = (_operation, change) => released.then(change);
  await backUp("web1", "nas");
  t.same([await ask(worker), await ask(idle), await ask(root)], [undefined, "denied", "denied"]);
  release();
  await backups.settle();
  t.equal(await ask(worker), "denied");
});

await t.test("a long list comes in pages, newest first", async (t) => {
  const row = [...state.vmBackups.values()][0]!;
  for (let i = 0; i < 2_500; i++)
    state.write({ table: "vmBackups", key: `b${i}`, row: { ...row, id: `b${i}`, atMs: Math.floor(i / 7) * (i < 1_200 ? 1 : 20_000) } });
  const all = await fetchAllPages(
    (pageToken) => root.call("BackupService", "ListBackups", { pageToken }, LIMITS),
    (page) => page.backups,
  );
  t.same([all.length, new Set(all.map(({ id }) => id)).size], [state.vmBackups.size, state.vmBackups.size]);
  t.ok(all.every(({ createdAtMs }, i) => createdAtMs <= (all[i - 1]?.createdAtMs ?? Infinity)));
});

await t.test("a vdc's backups stay within its quota, including those that are still queued", async (t) => {
  await backups.createStore("capped", ["web"]);
  const before = state.vdcUsage("web").backupBytes;
  const { sizeBytes } = state.vmBackups.get(await backUp("web1", "capped", olga))!;
  t.equal(state.vdcUsage("web").backupBytes, before + sizeBytes);
  await root.call("ResourceService", "SetVdc", { name: "web", maxBackupBytes: before + 2 * sizeBytes }, LIMITS);
  const ask = () => catchError(olga.call("BackupService", "CreateBackup", { vm: "web1", store: "capped" }, LIMITS));
  t.match((await Promise.all([ask(), ask()])).filter(Boolean), {
    length: 1,
    0: { kind: "exhausted", code: "quota-exceeded", reason: mentions("web", "backups:") },
  });
});
