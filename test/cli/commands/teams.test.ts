/** A team is set up, creates its first VM, and is handed another, as its admin and its members type it. */
// @slow
import t, { type Test } from "tap";
import { createClient } from "../../../src/base/rpc/client.ts";
import { ZERO_USAGE } from "../../../src/model/access/vdc.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { nodeInfo } from "../../support/api/cluster.ts";
import { catchError, LIMITS } from "../../support/api/users.ts";
import { startApi } from "../../../src/api/server.ts";
import { createPool } from "../../support/cluster/commands.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";

async function openOffice(t: Test) {
  const host = await cliHost(1, Date.now());
  t.teardown(() => host.close());
  const { cluster } = host;
  const { store, server } = cluster;
  const { state } = store;
  store.nowMs = Date.now();
  let requests = 0;
  host.io.newId = () => `cli-${++requests}@${store.nowMs}`;
  await store.propose(createPool({ id: "p", name: "default", path: "/p", shared: true }), { actor: "test" });
  function reportNodes(): void {
    const networks = [...state.networks.keys()].map((networkId) => ({ networkId, mode: "bridged" as const, problem: "" }));
    const pools = [...state.pools.keys()].map((poolId) => ({
      poolId,
      available: true,
      problem: "",
      totalBytes: 2 ** 40,
      freeBytes: 2 ** 39,
    }));
    const info = nodeInfo({ driver: "libvirt", networks, pools, bridges: ["br0", "roost1", "roost2", "roost3", "roost4"] });
    for (const node of state.nodes.values()) state.write({ table: "nodes", key: node.id, row: { ...node, info } });
  }
  reportNodes();
  store.subscribe(reportNodes);
  const agents = startFakeAgents(cluster);
  t.teardown(agents);
  const api = await startApi(server, {
    socketPath: null,
    tls: { listen: ["127.0.0.1:0"], identity: await cluster.identity({ kind: "node", nodeId: server.nodeId }) },
  });
  t.teardown(() => api.close(0));
  const root = createClient({ endpoints: [host.socket] });
  t.teardown(() => root.close());

  /** Returns all that the command prints. */
  async function roost(line: string, user?: string): Promise<string> {
    if (user !== undefined && !host.files.has(`/${user}.yaml`)) {
      const { token } = await root.call("UserService", "CreateUserToken", { user, name: "cli" }, LIMITS);
      host.files.set(
        `/${user}.yaml`,
        JSON.stringify({ name: user, endpoints: [`127.0.0.1:${api.port}`], ca: cluster.ca.certificatePem, token }),
      );
    }
    const { out, err, code } = await host.run(line.split(" "), user === undefined ? {} : { env: { ROOST_CONTEXT: `/${user}.yaml` } });
    await agents.quiet();
    return `${code === 0 ? "ok" : "failed"}: ${out}${err}`;
  }
  async function succeed(...lines: string[]): Promise<void> {
    for (const line of lines) t.match(await roost(line), /^ok/, line);
  }
  const findVm = (name: string) => state.vms.get(state.vmIdByName.get(name)!)!;
  async function define(name: string, more = "", user?: string): Promise<string> {
    host.files.set("vm.yaml", `name: ${name}\ncpus: 1\nmemory: 64MiB\ndisks: [{size: 1MiB}]\n${more}`);
    return await roost("vm apply -f vm.yaml", user);
  }
  await succeed("user create boss --role admin", "network create default");
  await define("web1", `context: {user-data: "#!/bin/sh\\n#${"x".repeat(5_000)}"}`);
  const manifest = storeBackup(state, findVm("web1"), { id: "0a0a0a0a0a0a", atMs: store.nowMs - 1_000 });
  server.subsystems.backupStores = { ...server.subsystems.backupStores, readManifest: async () => manifest };
  return { host, root, state, store, server, roost, succeed, define, findVm };
}

t.test("one command makes a team that can work", async (t) => {
  const { host, state, roost, succeed, define, findVm } = await openOffice(t);
  await succeed("user create ann --role viewer");
  t.match(await roost("vdc create dev --users ann,bob"), /^ok: dev: created[^]*roost user password bob/);
  t.match(await define("pg1", "", "bob"), /^ok: pg1: created/);
  t.match(findVm("pg1").definition, { vdc: "dev", nics: [{ network: "dev" }], disks: [{ pool: "default" }] });
  t.match(await define("pg1", "", "bob"), /^ok: pg1: unchanged/);
  t.match(await roost("volume create data --size 1MiB", "ann"), /^ok/);
  t.match(await roost("backup create pg1 --dry-run", "ann"), /^ok/);
  t.match(await roost("port-forward create ssh --port 2222 --vm pg1", "bob"), /ask boss to do this for you/);

  host.files.set("team.yaml", "kind: vdc\nname: qa\nusers: [bob]\n");
  t.match(await roost("apply -f team.yaml"), /created/);
  t.match(await roost("apply -f team.yaml"), /unchanged/);
  t.match(
    await define("pg2", "", "bob"),
    /^failed[^]*vdc: required because you are an operator in dev, qa/,
    "with two vdcs, they must choose",
  );

  await succeed("vdc create plain", "network create plain --vdc plain", "user create pat --vdc plain=operator");
  t.match(await define("pg3", "", "pat"), /^ok/);
  t.match(await roost("backup create pg3", "pat"), /no backup store is shared with vdc plain[^]*backup store set/);
  t.notOk([...state.backupStores.values()][0]!.vdcs.includes("plain"));
});

t.test("a team that cannot be set up leaves nothing behind", async (t) => {
  const { state, store, roost, succeed } = await openOffice(t);
  const [nas] = state.backupStores.values();
  const { index } = state;
  t.match(await roost("vdc create dev --team --dry-run"), /^ok/);
  t.equal(state.index, index);
  t.match(await roost("vdc create dev --users ann --max-networks 0"), /^failed[^]*quota exceeded/);
  t.match(await roost("vdc create dev --users a/b"), /^failed[^]*--users/);
  state.write({ table: "backupStores", key: "far", row: { ...nas!, id: "far", name: "far" } });
  t.match(await roost("vdc create dev --team"), /^failed[^]*--stores far/);
  await store.propose(createPool({ id: "q", name: "fast", path: "/q", shared: true }), { actor: "test" });
  t.same(
    [state.vdcs.has("dev"), state.networkIdByName.has("dev"), state.userIdByName.has("ann"), state.backupStores.get(nas!.id)!.vdcs],
    [false, false, false, nas!.vdcs],
  );
  await succeed("network create dev --subnet 10.9.0.0/24", "vdc create dev --team --stores far --pools fast");
  t.match(state.networks.get(state.networkIdByName.get("dev-2")!), { vdc: "dev" });
  await succeed("network delete dev-2 --yes", "vdc delete dev --yes");
  t.same(state.backupStores.get("far")!.vdcs, nas!.vdcs, "a store that was only shared with the vdc outlives it");
});

t.test("a VM moves with its volumes, snapshots and backups", async (t) => {
  const { root, state, roost, succeed, findVm } = await openOffice(t);
  await succeed(
    "vdc create dev --users bob",
    "user create old --vdc default=operator",
    "user create uma --vm web1=user",
    "vm stop web1 --wait",
    "volume create data --size 1MiB --wait",
    "volume attach data web1",
    "vm set web1 --add-disk 1MiB",
    "vm start web1 --wait",
    "vm stop web1 --wait",
    "snapshot create web1 first --wait",
    "snapshot rollback web1/first --yes --wait",
    "vm set web1 --remove-disk vdc --yes",
  );
  const used = state.vdcUsage("default");
  const move = "vm set web1 --vdc dev --remove-nic default --add-nic dev";
  t.match(await roost(move, "old"), /^failed[^]*operator role in vdc dev/);
  t.match(await roost(`${move} --dry-run`), /vdc: default → dev/);
  t.match(await roost(move), /^ok[^]*roles for the single VM web1 end/);
  t.same(state.vdcUsage("default"), { ...ZERO_USAGE, networks: 1 });
  t.match(state.vdcUsage("dev"), { vms: 1, ips: 1, diskBytes: used.diskBytes, backupBytes: used.backupBytes });
  t.same(
    [
      ...new Set(
        [...state.volumes.values(), ...state.snapshots.values(), ...state.vmBackups.values(), ...state.userData.values()].map(
          ({ vdc }) => vdc,
        ),
      ),
    ],
    ["dev"],
  );
  for (const list of ["vm list", "volume list", "snapshot list", "backup list"]) t.notMatch(await roost(list, "old"), /web1|data/, list);
  t.same((await root.call("UserService", "GetUser", { user: "uma" }, LIMITS)).user!.grants!.vms, {});
  const { nics } = findVm("web1").definition;
  t.match(await roost("snapshot rollback web1/first --yes --wait", "bob"), /^ok/);
  t.same(findVm("web1").definition.nics, nics, "a rollback keeps it in its new network");
  t.match(await roost("vm export web1", "bob"), "x".repeat(5_000));
  t.match(await roost("vm set web1 --vdc default --remove-nic dev"), /^ok/);
  t.same(state.vdcUsage("dev"), { ...ZERO_USAGE, networks: 1 });
});

t.test("neither a rollback nor a restore puts a VM that has moved back on a host bridge", async (t) => {
  const { state, store, server, succeed, define, findVm } = await openOffice(t);
  await define("lan1", "nics: [{bridge: br0}]");
  const manifest = storeBackup(state, findVm("lan1"), { id: "0b0b0b0b0b0b", atMs: store.nowMs - 1_000 });
  server.subsystems.backupStores = { ...server.subsystems.backupStores, readManifest: async () => manifest };
  await succeed(
    "vdc create dev --team",
    "vm stop lan1 --wait",
    "snapshot create lan1 first --wait",
    `vm set lan1 --vdc dev --remove-nic ${findVm("lan1").definition.nics[0]!.mac} --add-nic dev`,
  );
  for (const line of ["snapshot rollback lan1/first --yes --wait", "restore lan1 --yes --wait"]) {
    await succeed(line);
    t.match(findVm("lan1").definition.nics, { length: 1, 0: { network: "dev" } }, line);
  }
});

t.test("each refusal names the command that fixes it", async (t) => {
  const { state, roost, succeed, findVm } = await openOffice(t);
  await succeed(
    "vdc create dev --team --max-vms 0",
    "volume create data --size 1MiB --wait",
    "volume attach data web1 --wait",
    "volume create data --size 1MiB --vdc dev --wait",
    "firewall create fw --vdc default --vms web1,other",
    "schedule create nightly --action snapshot --cron @daily --vms web1",
  );
  const causes: string[] = [];
  let line = "vm set web1 --vdc dev";
  for (let output = await roost(line); output.startsWith("failed") && causes.length < 10; output = await roost(line)) {
    causes.push(output);
    t.equal(findVm("web1").definition.vdc, undefined);
    for (const [, fix = ""] of output.matchAll(/`roost ([^`]+)`/g)) {
      if (fix.startsWith("vm set web1 --vdc")) line = fix;
      else if (fix === "vdc set dev") await succeed(`${fix} --max-vms 1`);
      else if (!fix.startsWith("trash")) await succeed(fix.replace("NAME", "data2") + (fix.includes("delete") ? " --yes" : ""));
    }
  }
  t.match(causes, [/schedule nightly/, /firewall fw/, /volume named data/, /network default/, /quota exceeded/]);
  t.match(findVm("web1").definition, { vdc: "dev", nics: [{ network: "dev" }] });
  t.same(state.firewalls.get("fw")!.vms, ["other"]);
});

t.test("a running VM moves if both vdcs may use its network, and its consoles close", async (t) => {
  const { host, root, roost, succeed, define, findVm } = await openOffice(t);
  await succeed("vdc create dev", "vdc set dev --pools none", "network set default --shared-with dev");
  t.match(await roost("vm set web1 --vdc dev"), /^failed[^]*roost vdc set dev --pools default/);
  t.match(await roost("vm set web1 --vdc nowhere"), /^failed[^]*vdc "nowhere" not found/);
  await succeed("vdc set dev --pools default");
  t.match(await define("web1", "vdc: dev"), /^failed[^]*roost vm set web1 --vdc dev/, "no manifest moves a VM");
  const { subsystems } = host.cluster.server;
  const opened = Promise.withResolvers<void>();
  subsystems.consoles = {
    ...subsystems.consoles,
    async *serial(_vm, _wish, _input, signal) {
      opened.resolve();
      yield Buffer.alloc(1);
      await new Promise((resolve) => signal.addEventListener("abort", resolve));
    },
  };
  const requests = { first: { target: { vm: "web1", kind: "serial" } }, more: (async function* () {})() };
  const watching = catchError(Array.fromAsync(root.connect("ConsoleService", "ConnectVm", requests, {})));
  await opened.promise;
  const { claim, definition } = findVm("web1");
  await succeed("vm set web1 --vdc dev");
  t.match(findVm("web1"), { state: "running", claim, definition: { vdc: "dev", nics: definition.nics } });
  t.equal(findVm("web1").nextDefinition, undefined);
  t.match(await watching, { code: "vm-moved" });
});
