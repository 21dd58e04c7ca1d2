/** A tenant's large or invalid request either happens as a whole or is refused early. */
import t from "tap";
import { newId, newRequestId } from "../../../src/base/ids.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { encodeRequest, getMethodTypes } from "../../../src/base/rpc/json.ts";
import { planService } from "../../../src/controllers/service/controller.ts";
import { catchError, create, LIMITS, openTestApi, vm } from "../../support/api/users.ts";
import { createPool } from "../../support/cluster/commands.ts";

const { root, certified, cluster } = await openTestApi(t);
const { store } = cluster;
const { state } = store;
await store.propose(createPool({ id: "p", name: "default", path: "/p", shared: true }), { actor: "test" });
await create(root, "boss", "admin");
await create(root, "ann", "", { web: "admin" });
const ann = await certified("ann");

const times = <T>(count: number, make: (i: number) => T): T[] => Array.from({ length: count }, (_, i) => make(i));
const HARDWARE = { cpus: 1, memoryMib: 64 };
const DISK = { pool: "default", sizeBytes: 2 ** 20 };
const applyService = (name: string, roles: object[], by = ann) =>
  catchError(by.call("ServiceService", "ApplyService", { definition: { name, vdc: "web", roles } }, LIMITS));
const createVms = (definitions: object[]) => catchError(ann.call("VmService", "CreateVm", { definitions, stopped: true }, LIMITS));

await t.test("a service gets all of its new members or none", async (t) => {
  const define = (count: number, more = {}) => [{ name: "app", vm: HARDWARE, count, ...more }];
  const tooMany = { violations: [{ message: /at most 50 new VMs/ }], hint: /roost service scale/ };
  await root.call("ResourceService", "SetVdc", { name: "web", maxVms: 70 }, LIMITS);
  t.match(await applyService("s", define(100)), tooMany);
  t.match(await applyService("s", define(100), root), { kind: "exhausted" }, "the quota refuses an admin's service as a whole");
  t.match(await applyService("s", define(50, { vm: { ...HARDWARE, disks: times(20, () => DISK) } })), {
    violations: [{ message: /at most 800 new disks/ }],
  });
  t.equal(state.vms.size, 0);

  await root.call("ResourceService", "SetVdc", { name: "web", maxVms: 500 }, LIMITS);
  t.equal(await applyService("s", define(60, { min: 0, max: 400 }), root), null);
  t.equal(state.vms.size, 60);
  const scale = (app: number) => catchError(ann.call("ServiceService", "ScaleService", { service: "s", counts: { app } }, LIMITS));
  t.match(await scale(111), tooMany);
  t.match(await applyService("s", define(111, { min: 111, max: 400 })), tooMany);
  t.equal(await scale(110), null);
  t.equal(state.vms.size, 110);

  const [service] = state.services.values();
  const steps = planService(state, { ...service!, counts: { app: 400 } }, store.nowMs, () => false);
  t.match(
    steps.find(({ kind }) => kind === "add"),
    { count: 50 },
    "what the autoscaler asks for comes in steps",
  );
});

await t.test("validation ends after a few violations", async (t) => {
  const unknown = (length: number): string[] => times(length, (i) => `unknown${i}`);
  const nics = (length: number): object[] => unknown(length).map((network) => ({ network }));
  const stopped = { kind: "invalid", hint: /the rest was not checked/ };
  t.match(await applyService("t", [{ name: "app", vm: HARDWARE, after: unknown(2_000) }]), stopped);
  t.match(await createVms(times(50, (i) => ({ ...vm(`a${i}`, "web"), nics: nics(16) }))), stopped);
  t.match(await createVms([{ ...vm("a", "web"), clouds: unknown(2_000) }]), { violations: [{ field: "clouds", message: /too many/ }] });
  const roles = unknown(200).map((name) => ({ name, after: ["none"] }));
  t.match(await applyService("t", roles), { violations: { length: 1 } });
  t.match(await createVms([{ ...vm("a", "web"), nics: nics(200) }]), { violations: { length: 17 } }, "the extra NICs are not checked");
  const fields = Object.fromEntries(unknown(2_000).map((key) => [key, 1]));
  t.throws(() => encodeRequest(getMethodTypes("/roost.v1.VmService/CreateVm").request, fields, "body"), /unknown49: unknown field$/);
  const broken = { ...vm("b", "web"), hostDevices: times(100, () => "?") };
  t.match(await createVms([vm("a", "web"), broken]), { violations: [{ field: "definitions[1].host-devices" }], hint: /not checked/ });
});

await t.test("the volumes are not read again for each disk", async (t) => {
  const values = t.capture(state.volumes, "values", state.volumes.values.bind(state.volumes));
  const countScans = async (disks: number): Promise<number> => {
    const definitions = [{ ...vm("a", "web"), disks: times(disks, (i) => ({ volumeId: `unknown${i}` })) }];
    t.match(await catchError(root.call("VmService", "CreateVm", { definitions }, LIMITS)), { kind: "invalid" });
    return values().length;
  };
  t.equal(await countScans(10), await countScans(1));
});

await t.test("a firewall without rules counts for each combination", async (t) => {
  const labels = (i: number) => Object.fromEntries(times(6, (bit) => [`bit${bit}`, String((i >> bit) & 1)]));
  t.equal(await createVms(times(50, (i) => ({ ...vm(`fw${i}`, "web"), labels: labels(i) }))), null);
  const add = (i: number) => {
    const selector = i < 6 ? { labels: { [`bit${i}`]: "1" } } : { vms: ["*"] };
    return catchError(ann.call("ResourceService", "CreateFirewall", { name: `f${i}`, vdc: "web", ...selector }, LIMITS));
  };
  let refusal = null;
  for (let i = 0; i < 100 && refusal === null; i++) refusal = await add(i);
  t.match(refusal, { code: "too-many-firewall-rules" });
  for (const key of state.firewalls.keys()) state.write({ table: "firewalls", key, row: null });
});

await t.test("the trash is emptied in batches", async (t) => {
  const model = state.vms.get(state.vmIdByName.get("fw0")!)!;
  const trash = (name: string): string => {
    const id = newId();
    const row = { vm: { ...model, id, definition: { ...model.definition, name } }, atMs: store.nowMs, by: "test", policyIds: [] };
    state.write({ table: "trash", key: id, row });
    return id;
  };
  const vms = times(60, (i) => trash(`old${i}`));
  const empty = (request: object) => ann.call("VmService", "EmptyTrash", request, LIMITS);

  const kept = {
    id: newId(),
    kind: "vm",
    name: "kept",
    vdc: "web",
    state: "ready",
    config: null,
    disks: [],
    source: { id: model.id, name: "fw0" },
  };
  state.write({ table: "snapshots", key: kept.id, row: kept as never });
  t.match(await catchError(empty({ vms, snapshots: [kept.id] })), { code: "not-in-trash" });
  t.equal(state.trash.size, 60, "a refusal of the last batch keeps the first");

  const propose = store.propose.bind(store);
  store.propose = (command, options) =>
    state.trash.size < 60 ? Promise.reject(unavailable("no-leader", "there is no leader")) : propose(command, options);
  const request = { vms, requestId: newRequestId(store.nowMs) };
  t.ok(await catchError(empty(request)));
  t.equal(state.trash.size, 35);
  store.propose = propose;
  const { tasks } = await empty(request);
  t.equal(state.trash.size, 0, "a retry does the rest");
  t.equal(tasks.length, 60);
  t.same(await empty(request), { tasks, kept: [], warnings: [] });
  t.match(await catchError(empty({ vms })), { kind: "not-found" }, "another request is not a retry");

  for (const index of [30, 55]) {
    const ids = times(60, (i) => trash(`new${index}-${i}`));
    const expired = ids[index]!;
    const restored = ids[index + 1]!;
    store.propose = (command, options) => {
      if (command.type === "trash.purge" && command.vmIds.includes(expired)) {
        state.write({ table: "vms", key: restored, row: state.trash.get(restored)!.vm });
        for (const key of [expired, restored]) state.write({ table: "trash", key, row: null });
      }
      return propose(command, options);
    };
    const response = await empty({ vms: ids, requestId: newRequestId(store.nowMs) });
    t.match(response, { tasks: { length: 58 }, kept: [restored], warnings: [/VM new\d+-\d+ is kept: it has been restored/] });
    t.equal(state.trash.size, 0, "what leaves the trash meanwhile does not stop the rest");
  }
  store.propose = propose;
});
