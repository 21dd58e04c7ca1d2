/** Dry runs reuse their copies of the state, and compare only the VMs that a change concerns. Both must equal the plain computation. */
import { isDeepStrictEqual } from "node:util";
import t from "tap";
import type { CallContext } from "../../../src/api/context.ts";
import { dryRun } from "../../../src/api/dry-run.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { RoostError } from "../../../src/base/errors.ts";
import { pick } from "../../../src/base/pick.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { diffVmEffects } from "../../../src/controllers/placement/change-effects.ts";
import { scopeChange, type StateChange, UNCOMPARED_TABLES } from "../../../src/controllers/placement/change-scope.ts";
import { Simulation } from "../../../src/controllers/placement/what-if.ts";
import { diffProtection } from "../../../src/controllers/protection/losses.ts";
import { listLimitsAhead } from "../../../src/model/health/limits-ahead.ts";
import type { Command } from "../../../src/state/commands.ts";
import { borrowScratchState, RECORD_TABLES } from "../../../src/state/scratch.ts";
import type { RowChange, State } from "../../../src/state/state.ts";
import type { Table } from "../../../src/state/table.ts";
import { TABLE_NAMES, type TableName } from "../../../src/state/tables.ts";
import { createFirewall } from "../../support/cluster/commands.ts";
import { type AutoCluster, autoCluster } from "../../support/cluster/live-cluster.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { typicalVm } from "../../support/web/scenarios.ts";

const firstSeed = Number(process.env["ROOST_SEED"] ?? 1);
t.comment(`seeds from ${firstSeed}`);

function draw<T>(random: Random, items: readonly T[]): T {
  return items[random.below(items.length)]!;
}

function drawCommand(cluster: AutoCluster, state: State, random: Random): Command {
  const vm = draw(
    random,
    [...state.vms.values()].toSorted((a, b) => a.number - b.number),
  );
  const name = `vm${random.below(30)}`;
  const memoryMib = draw(random, [256, 1_024, 3_072]);
  if (state.vms.size < 4 || random.unit() < 0.2) return { type: "vm.create", vms: [typicalVm(cluster, name, memoryMib)] };
  const change = draw(random, [{ name }, { memoryMib }, { labels: random.unit() < 0.5 ? { web: "yes" } : {} }]);
  return draw<Command>(random, [
    { type: "vm.set", vmId: vm.id, definition: { ...vm.definition, ...change } },
    { type: "vm.set", vmId: vm.id, definition: { ...vm.definition, ...change } },
    { type: "vm.protect", vmId: vm.id, protected: random.unit() < 0.4 },
    { type: "vm.desire", vmId: vm.id, action: "start", nodeId: null },
    { type: "vm.desire", vmId: vm.id, action: draw(random, ["force-shutdown", "restart", "delete"]), nodeId: null },
    { type: "node.enable", nodeId: draw(random, cluster.nodeIds), enabled: random.unit() < 0.7 },
  ]);
}

/** Everything that a copy keeps up to date. */
function describeState(state: State): Record<string, unknown> {
  const tables = TABLE_NAMES.filter((name) => !RECORD_TABLES.has(name)).map((name) => {
    const rows = state.table(name) as Table<unknown, string>;
    // One of the images has a fraction of a byte.
    const used = rows.used.all().map(([vdc, usage]) => [vdc, Object.values(usage).map(Math.round)]);
    return [name, [new Map(rows), rows.idByName, rows.indexes, used]] as const;
  });
  return {
    ...Object.fromEntries(tables),
    ...pick(state, ["tasksByObject", "tasksByUse", "tasksDue", "slots"]),
    finishedTasks: state.taskIndex.oldest(Infinity),
    usage: new Map([...state.usage.nodes].filter(([, row]) => Object.values(row).some((amount) => amount !== 0))),
    definitionsBytes: state.definitionsBytes(),
  };
}

function compare(change: StateChange & { before: State; after: State }) {
  const losses = finishSteps(diffProtection({ ...change, isPartial: false }, () => true));
  return { losses, effects: finishSteps(diffVmEffects(change, () => true)) };
}

function ignoreRefusal(error: unknown): void {
  if (!(error instanceof RoostError)) throw error;
}

t.test("random changes, one or several at a time", async (t) => {
  const seen = { scoped: 0, lossesOfOthers: 0, ownLosses: 0 };
  for (let seed = firstSeed; seed < firstSeed + 2; seed++) {
    const random = seededRandom(seed);
    const cluster = await autoCluster(3, 8_192);
    const { store } = cluster;
    await store.propose(createFirewall({ name: "web", vms: [], labels: { web: "yes" }, allow: [] }), { actor: "test" });
    for (let round = 0; round < 100; round++) {
      await store.propose(drawCommand(cluster, store.state, random), { actor: "test" }).catch(ignoreRefusal);
      if (random.unit() < 0.7) await cluster.settle();
      using scratch = borrowScratchState(store.state);
      const where = `seed ${seed}, round ${round}`;
      const copy = describeState(scratch.state);
      const differing = Object.entries(describeState(store.state)).filter(([part, value]) => !isDeepStrictEqual(copy[part], value));
      if (differing.length > 0) return t.fail(`${where}: the copy differs in ${differing.map(([part]) => part).join()}`);
      const simulation = new Simulation(scratch.state);
      for (let left = draw(random, [1, 1, 3]); left > 0; left--)
        try {
          simulation.execute(drawCommand(cluster, scratch.state, random), { actor: "test", atMs: store.nowMs });
        } catch (error) {
          ignoreRefusal(error);
        }
      finishSteps(simulation.schedule());
      const views = { before: store.state, after: scratch.state };
      const change = scopeChange(views, simulation.written);
      const plain = compare(views);
      if (!isDeepStrictEqual(compare(change), plain)) return t.same(compare(change), plain, where);
      if (change.vmIds === undefined) continue;
      const isChanged = (name: string): boolean => simulation.written.get("vms")?.has(scratch.state.vmIdByName.get(name)!) === true;
      seen.scoped++;
      for (const name of plain.losses.flatMap(({ vms }) => vms)) seen[isChanged(name) ? "ownLosses" : "lossesOfOthers"]++;
    }
  }
  for (const [what, count] of Object.entries(seen)) t.ok(count > 0, `${count} ${what}`);
});

t.test("a dry run that stops VMs reads no other VM, and reports them together", async (t) => {
  const cluster = await autoCluster(3, 8_192);
  const { state } = cluster.store;
  await cluster.create({ a: 256, b: 256, other: 256 });
  const other = state.vms.get(state.vmIdByName.get("other")!)!;
  let reads = 0;
  const row = new Proxy(other, { get: (target, field) => (reads++, Reflect.get(target, field)) });
  state.write({ table: "vms", key: other.id, row });
  const stopBoth = async (_request: object, { store }: CallContext): Promise<object> => {
    for (const name of ["a", "b"])
      await store.propose({ type: "vm.desire", vmId: state.vmIdByName.get(name)!, action: "shutdown", nodeId: null }, { actor: "test" });
    return {};
  };
  // The first one builds the indexes.
  await dryRun(cluster.as(), "StopVm", stopBoth, { vm: "a" });
  reads = 0;
  const { effects } = await dryRun(cluster.as(), "StopVm", stopBoth, { vm: "a" });
  t.same([effects, reads], [[{ vms: ["a", "b"], action: "stop" }], 0]);
});

/** Writes or deletes a firewall, port forward, backup schedule or backup. */
function writeSelectingRow(state: State, random: Random): [TableName, string] {
  const vm = draw(random, [...state.vms.values()]);
  const key = `row${random.below(2)}`;
  const isNamed = random.unit() < 0.5;
  const labels = draw(random, [{}, { web: "yes" }]);
  const shared = { id: key, name: key, revision: 1 };
  const keep = { last: 1, daily: 0, weekly: 0, monthly: 0 };
  const rows = {
    firewalls: { ...shared, vms: isNamed ? [vm.definition.name] : [], labels, allow: draw(random, [[], ["tcp/22"]]) },
    portForwards: { ...shared, vmId: vm.id, protocol: "tcp", port: 2_222, vmPort: 22, ip: "10.0.0.1" },
    backupSchedules: { ...shared, storeId: "", crons: {}, keep, vmIds: isNamed ? [vm.id] : [], ...(!isNamed && { match: { labels } }) },
    vmBackups: null,
  };
  const table = draw(random, Object.keys(rows) as (keyof typeof rows)[]);
  const isDeletion = random.unit() < 0.3;
  if (table === "vmBackups" && !isDeletion) storeBackup(state, vm, { id: key, atMs: 1 });
  else state.write({ table, key, row: isDeletion ? null : rows[table] } as RowChange);
  return [table, key];
}

async function createLabeledVms(): Promise<State> {
  const cluster = await autoCluster(3, 8_192);
  const vms = ["a", "b", "c", "d"].map((name) => typicalVm(cluster, name, 256));
  for (const { definition } of vms.slice(0, 2)) definition.labels = { web: "yes" };
  await cluster.store.propose({ type: "vm.create", vms }, { actor: "test" });
  await cluster.settle();
  return cluster.store.state;
}

t.test("a row that names or selects VMs concerns only those", async (t) => {
  const random = seededRandom(firstSeed);
  const state = await createLabeledVms();
  const withEffects = new Set<string>();
  for (let round = 0; round < 400; round++) {
    writeSelectingRow(state, random);
    using scratch = borrowScratchState(state);
    const [table, key] = writeSelectingRow(scratch.state, random);
    const views = { before: state, after: scratch.state };
    const change = scopeChange(views, new Map([[table, new Set([key])]]));
    const plain = compare(views);
    if (!isDeepStrictEqual(compare(change), plain)) return t.same(compare(change), plain, `round ${round}`);
    if (plain.losses.length + plain.effects.length > 0 && (change.vmIds?.size ?? Infinity) < state.vms.size) withEffects.add(table);
  }
  t.same([...withEffects].toSorted(), ["backupSchedules", "firewalls", "portForwards", "vmBackups"]);
});

t.test("the tables that concern no VM are read only for the limits", async (t) => {
  const random = seededRandom(firstSeed);
  const state = await createLabeledVms();
  const listReads = (read: (watch: (source: State) => State) => unknown): TableName[] => {
    const fields = new Set<unknown>();
    read((source) => new Proxy(source, { get: (target, field) => (fields.add(field), Reflect.get(target, field)) }));
    return UNCOMPARED_TABLES.filter((table) => fields.has(table));
  };
  for (let round = 0; round < 20; round++) writeSelectingRow(state, random);
  using scratch = borrowScratchState(state);
  for (const [key, vm] of state.vms)
    scratch.state.write({ table: "vms", key, row: { ...vm, definition: { ...vm.definition, labels: {} } } });
  t.same(
    listReads((watch) => compare({ before: watch(state), after: watch(scratch.state) })),
    listReads((watch) => listLimitsAhead(watch(state))),
  );
});
