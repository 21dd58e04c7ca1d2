/** Two nodes, two tenants, and a backup whose manifest a test may change. */
import type { Test } from "tap";
import { createRestoreController } from "../../../src/controllers/backup/restores.ts";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { VmBackup } from "../../../src/model/backup/backup.ts";
import type { Task } from "../../../src/model/task/task.ts";
import { type VmDefinition } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import type { BackupManifest } from "../../../src/storage/backup/contract.ts";
import { type JobResponder, startFakeAgents } from "../../support/api/cli.ts";
import { create, LIMITS, openTestApi } from "../../support/api/users.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { createNetwork, createPool } from "../../support/cluster/commands.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { systemClock } from "../../../src/base/clock.ts";

export const GIB = 2 ** 30;

export async function setUp(t: Test) {
  const api = await openTestApi(t, 2);
  const { store, nodeIds, server } = api.cluster;
  const { state } = store;
  const lead = (command: Command) => store.propose(command, { actor: "test", term: store.term });
  await lead(createPool({ id: "p", name: "default", path: "/p", shared: false }));
  await lead(createNetwork({ id: "n", name: "default", base: "10.200.0.0", size: 250, prefix: 24, mtu: 1_450 }));
  for (const node of state.nodes.values())
    state.write({ table: "nodes", key: node.id, row: { ...node, role: "voter", info: { ...node.info!, bridges: ["br0", "roost1"] } } });
  /** Outcomes by action. Null leaves the job unanswered. */
  const outcomes: Partial<Record<Task["action"], ReturnType<JobResponder>>> = {};
  const agents = startFakeAgents(api.cluster, nodeIds[1], ({ action }) =>
    outcomes[action] === undefined ? { ok: true } : outcomes[action],
  );
  t.teardown(agents);
  await agents.quiet();
  const call =
    (client: RpcClient) =>
    async (method: string, request: object, service = "BackupService") => {
      try {
        return (await client.call(service as never, method as never, request as never, LIMITS)) as Record<string, unknown>;
      } finally {
        await agents.quiet();
      }
    };
  await create(api.root, "admin", "admin");
  await create(api.root, "ann", "", { web: "operator" });
  await create(api.root, "bob", "", { db: "operator" });
  await create(api.root, "eve", "viewer", { db: "operator" });
  const as = async (user: string) => call(await api.withToken({ user }));
  const root = call(api.root);
  const ann = await as("ann");
  const bob = await as("bob");
  const eve = await as("eve");
  const disks = [{ sizeBytes: GIB }, { sizeBytes: GIB }];
  const app = { name: "app", vdc: "web", cpus: 1, memoryMib: 64, disks, labels: { tier: "web" } };
  await ann("CreateVm", { definitions: [app] }, "VmService");
  await bob("CreateVm", { definitions: [{ ...app, name: "spy", vdc: "db" }] }, "VmService");
  const vm = (name: string) => state.vms.get(state.vmIdByName.get(name) ?? "")!;
  const manifests = new Map<string, BackupManifest>();
  server.subsystems.backupStores.readManifest = async (id) => manifests.get(id)!;
  const original = vm("app");
  const backUp = (id: string, changes: Partial<VmDefinition> = {}, row: Partial<VmBackup> = {}): BackupManifest => {
    const manifest = storeBackup(state, original, { id, atMs: store.nowMs - 1_000, ...row });
    Object.assign(manifest.config.definition, changes);
    return manifests.set(id, manifest).get(id)!;
  };
  backUp("b1");
  const loop = createRestoreController({
    store,
    readManifest: ({ id }) => server.subsystems.backupStores.readManifest(id),
    newId: server.newId,
    clock: { ...systemClock, wallMs: () => store.nowMs },
    log: silentLogger,
  });
  return {
    state,
    store,
    nodeIds,
    lead,
    root,
    ann,
    bob,
    eve,
    outcomes,
    vm,
    original,
    backUp,
    names: () => [...state.vmIdByName.keys()].toSorted(),
    tasks: (action: Task["action"]) => [...state.tasks.values()].filter((task) => task.action === action),
    tick: async (afterMs = 0) => {
      store.nowMs += afterMs;
      await reconcileAll(loop, store.term);
      await agents.quiet();
    },
  };
}
