/** The old and new values on the timeline, and the history of one object. */
import t from "tap";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { toDefinition } from "../../../src/model/vm/definition-message.ts";
import { GUEST_SECRET, openTwoTenants, OURS, THEIRS } from "../../support/api/two-tenants.ts";
import { catchError, LIMITS } from "../../support/api/users.ts";

const { root, tenant, run, certified, cluster } = await openTwoTenants(t);
const { store } = cluster;
const { state } = store;

async function list(client: RpcClient, request: object): Promise<string[]> {
  const { entries } = await client.call("ActivityService", "ListActivity", { pageSize: 500, ...request }, LIMITS);
  return entries.map(({ title, detail }) => `${title}: ${detail}`);
}

async function setVm(name: string, fields: object, more = {}): Promise<void> {
  const { definition, nextDefinition = definition } = state.vms.get(state.vmIdByName.get(name)!)!;
  await run("SetVm", { vm: name, definition: { ...toDefinition(nextDefinition, true), ...fields }, ...more });
}

await t.test("a VM's history has the values of its changes, under all its names", async (t) => {
  await setVm(OURS, { memoryMib: 128 });
  await setVm(OURS, { name: "shop" });
  const resize = "VM ours was updated: changed memory (64MiB → 128MiB)";
  const history = await list(tenant, { object: "vm/shop" });
  t.same(history.slice(0, 2), ["VM shop was updated: changed name (ours → shop)", resize]);
  t.match(history.join("\n"), /Started ours[^]*VM ours was created/, "with its tasks");
  t.notMatch(history.join("\n"), /ours-old|Firewall/);
  t.same(await list(tenant, { object: state.vmIdByName.get("shop") }), history);
  t.same(await list(tenant, { search: "shop memory" }), [resize]);
});

await t.test("no event stores a password, a key or user data", async (t) => {
  const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl";
  const context = {
    hostname: "www",
    password: "$6$salt$hunter3",
    userData: "#!/bin/sh\n# hunter3",
    files: { "/etc/x": "hunter3" },
    sshKeys: [key],
  };
  await setVm("shop", { context });
  t.match(
    (await list(root, { object: "vm/shop" }))[0],
    "changed context.files./etc/x, context.hostname (none → www), context.password, context.ssh-keys, context.user-data",
  );
  await run("SetCloud", { name: OURS, accessKeyId: "hunter4", secret: "hunter3" });
  t.match((await list(root, { object: `cloud/${OURS}` }))[0], /changed access-key-id, secrets$/);
  t.notMatch(JSON.stringify(state.activity.since(0, Infinity)), new RegExp(`${GUEST_SECRET}|hunter[34]|AAAAC3`));
});

await t.test("an event is bounded", async (t) => {
  const labels = Object.fromEntries(Array.from({ length: 30 }, (_, i) => [`label${i}`, "x".repeat(60)]));
  await setVm("shop", { labels, description: "y".repeat(900) });
  const [entry = ""] = await list(root, { object: "vm/shop" });
  t.match(entry, /y…\), .* and \d+ more$/);
  t.ok(entry.length < 1_500);
});

await t.test("a resource has its own history, without that of an earlier one with its name", async (t) => {
  await run("CreateFirewall", { name: "dmz", vdc: OURS, vms: ["shop"], allow: ["tcp/22"] });
  await run("DeleteFirewall", { name: "dmz" });
  store.nowMs += 1_000;
  await run("CreateFirewall", { name: "dmz", vdc: OURS, vms: ["shop"], allow: ["tcp/80"] });
  await run("SetFirewall", { name: "dmz", allow: ["tcp/443"] });
  t.match(await list(tenant, { object: "firewall/dmz" }), { length: 2, 0: "Firewall dmz was updated: changed allow (tcp/80 → tcp/443)" });
});

await t.test("a tenant sees no other's history", async (t) => {
  t.same(await list(tenant, { object: state.vmIdByName.get(THEIRS) }), []);
  for (const kind of ["vm", "firewall"]) t.match(await catchError(list(tenant, { object: `${kind}/${THEIRS}` })), { kind: "not-found" });
  for (const object of ["constructor/x", "/"]) t.match(await catchError(list(tenant, { object })), { kind: "invalid" });
});

await t.test("after a move to another vdc, neither side learns about the other", async (t) => {
  await run("CreateVm", { definitions: [{ name: "nomad", vdc: OURS, cpus: 1, memoryMib: 64, nics: [{ network: OURS }] }] });
  await run("StopVm", { vm: "nomad", force: true });
  const object = state.vmIdByName.get("nomad");
  await setVm("nomad", { name: "settler", vdc: THEIRS, nics: [{ network: THEIRS }] }, { moveToVdc: true });
  t.same(await list(tenant, { search: "settler" }), []);
  t.notMatch((await list(await certified(THEIRS), { object })).join("\n"), /\bours\b/);
});
