/** A name can pass to another object. Nothing that was meant for the first one reaches the second. */
import t, { type Test } from "tap";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { resolveVdcLimit } from "../../../src/model/access/vdc-identity.ts";
import { apiNames } from "../../../src/model/resource.ts";
import { RESOURCE_KINDS } from "../../../src/model/resources.ts";
import type { Command } from "../../../src/state/commands.ts";
import { findMethod, openTwoTenants, OURS, send } from "../../support/api/two-tenants.ts";
import { catchError, create } from "../../support/api/users.ts";

const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;
const HARDWARE = { cpus: 1, memoryMib: 64, disks: [{ sizeBytes: 2 ** 20 }], noNics: true };

type Listing = Record<string, { id: string; name: string }[]>;

async function setUp(t: Test) {
  const api = await openTwoTenants(t);
  const { store } = api.cluster;
  const call = <Response = Listing>(method: string, request: object = {}, client: RpcClient = api.root) =>
    send(client, findMethod(method), request) as Promise<Response>;
  /** Runs `meanwhile` after the API has checked the next request of this type, and before its command is applied. */
  function holdNext(type: Command["type"], meanwhile: () => Promise<void>): void {
    const propose = store.propose.bind(store);
    store.propose = async (command, options) => {
      if (command.type !== type) return await propose(command, options);
      store.propose = propose;
      await meanwhile();
      return await propose(command, options);
    };
  }
  async function replace(type: string, request: { name: string; [field: string]: unknown }): Promise<void> {
    await api.run(`Delete${type}`, { name: request.name });
    await api.run(`Create${type}`, request);
  }
  return { ...api, store, state: store.state, call, holdNext, replace };
}

t.test("every object has an ID that finds it", async (t) => {
  const { call, run } = await setUp(t);
  await run("CreateReceiver", { name: "chat", url: "https://127.0.0.1/hook" });
  await run("CreatePortForward", { name: "ssh", vm: OURS, port: 2_222 });
  const keyed = RESOURCE_KINDS.filter(({ table }) => table.keyedByName).map((kind) => ({ ...apiNames(kind), key: "name" }));
  for (const { type, typePlural, table, field, key } of [...keyed, { ...apiNames({ name: "image", plural: "images" }), key: "image" }]) {
    const rows = (await call(`List${typePlural}`))[table]!;
    t.ok(rows.length > 0 && rows.every(({ id }) => UUID.test(id)), table);
    for (const { id, name } of rows) t.has(await call(`Get${type}`, { [key]: id }), { [field]: { id, name } });
  }
});

t.test("an update or a deletion by ID misses a namesake", async (t) => {
  const { call, replace, state } = await setUp(t);
  const { id } = state.firewalls.get(OURS)!;
  await call("SetFirewall", { name: id, allow: ["icmp"] });
  t.has(state.firewalls.get(OURS), { id, allow: ["icmp"] });
  await replace("Firewall", { name: OURS, vms: ["*"] });
  t.match(await catchError(call("SetFirewall", { name: id, allow: ["any"] })), { kind: "not-found" });
  t.match(await catchError(call("DeleteFirewall", { name: id })), { kind: "not-found" });
  t.same(state.firewalls.get(OURS)?.allow, []);
});

t.test("a request that waits misses what has taken the name meanwhile", async (t) => {
  const { call, run, holdNext, replace, state } = await setUp(t);
  holdNext("resource.delete", () => replace("Firewall", { name: OURS, vms: ["*"] }));
  t.match(await catchError(call("DeleteFirewall", { name: OURS })), { kind: "not-found" });
  t.ok(state.firewalls.has(OURS));

  holdNext("image.delete", async () => {
    await run("DeleteImage", { image: OURS });
    await run("CaptureImage", { name: OURS, vm: OURS });
  });
  t.match(await catchError(call("DeleteImage", { image: OURS })), { kind: "not-found" });

  holdNext("vm.create", () => replace("Vdc", { name: "web" }));
  t.match(await catchError(call("CreateVm", { definitions: [{ name: "late", vdc: "web", ...HARDWARE }] })), { code: "vdc-replaced" });
  holdNext("user.create", () => replace("Vdc", { name: "web" }));
  t.match(await catchError(call("CreateUser", { name: "late", grants: { vdcs: { web: "admin" } } })), { code: "vdc-replaced" });
});

t.test("an update of a service never creates one", async (t) => {
  const { call, run, holdNext, state } = await setUp(t);
  const definition = { name: "shop", roles: [{ name: "app", count: 0, vm: HARDWARE }] };
  t.match(await catchError(call("ApplyService", { definition, ifId: state.services.idByName.get(OURS) })), { kind: "not-found" });
  await run("ApplyService", { definition });
  const id = state.services.idByName.get("shop")!;
  holdNext("service.apply", async () => state.write({ table: "services", key: id, row: null }));
  t.match(await catchError(call("ApplyService", { definition })), { kind: "not-found" });
});

t.test("a new tenant sees nothing of an earlier one with the same vdc name", async (t) => {
  const { root, call, run, certified, replace, store, state } = await setUp(t);
  const tick = (): Promise<unknown> => {
    const lastWallMs = state.meteringClock.get("self")?.wallMs ?? null;
    const month = new Date(store.nowMs).toISOString().slice(0, 7);
    return store.propose({ type: "metering.tick", lastWallMs, jumpMs: 0, month, monthStartMs: 0 }, { actor: "test", term: store.term });
  };
  async function moveIn(user: string, vm: string): Promise<RpcClient> {
    await run("SetVdc", { name: "web", pools: ["default"] });
    await create(root, user, "", { web: "admin" });
    const client = await certified(user);
    await run("CreateVm", { definitions: [{ name: vm, vdc: "web", ...HARDWARE }] }, client);
    await run("CreateFirewall", { name: vm, vms: [vm] }, client);
    store.nowMs += 1_000;
    await tick();
    return client;
  }
  async function readHistory(client: RpcClient): Promise<string[]> {
    const reads = Object.entries({ ListTasks: {}, ListActivity: {}, GetUsageReport: { by: "vm" } });
    const events = Array.fromAsync(
      client.watch("ClusterService", "WatchEvents", { noFollow: true }, { signal: AbortSignal.timeout(20_000) }),
    );
    const responses = await Promise.all([events, ...reads.map(([method, request]) => call(method, request, client))]);
    return responses.map((response) => JSON.stringify(response));
  }
  await tick();
  await moveIn("ann", "merger");
  await run("SetSetting", { key: "scheduler.scoring", value: "consolidate", vdc: "web" });
  await run("DeleteVm", { vm: "merger" });
  await run("EmptyTrash", { vms: ["merger"] });
  await run("DeleteFirewall", { name: "merger" });
  await replace("Vdc", { name: "web" });

  for (const text of await readHistory(await moveIn("bob", "bakery"))) {
    t.match(text, "bakery");
    t.notMatch(text, /merger|user:ann/);
  }
  t.equal(state.cluster?.vdcSettings?.["web"], undefined);
  const { rows } = await call<{ rows: { vdc: string; vm: string }[] }>("GetUsageReport", { by: "vm" });
  t.has(
    rows.find(({ vm }) => vm === "merger"),
    { vdc: "web (deleted)" },
    "an admin can still bill the first",
  );
  t.notMatch(JSON.stringify(await call("GetUsageReport", { by: "vm", vdc: "web" })), "merger", "and does not bill the second for it");
});

t.test("a credential names its vdcs by ID, or by name if it is older than that", async (t) => {
  const { replace, state } = await setUp(t);
  const { id } = state.vdcs.get("web")!;
  const issuedAt = state.index;
  t.same([resolveVdcLimit(state, [id], issuedAt), resolveVdcLimit(state, ["web"], issuedAt)], [["web"], ["web"]]);
  await replace("Vdc", { name: "web" });
  t.same([resolveVdcLimit(state, [id], state.index), resolveVdcLimit(state, ["web"], issuedAt)], [[], []]);
});
