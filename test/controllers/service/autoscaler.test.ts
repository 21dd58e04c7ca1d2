import t from "tap";
import { autoscaleService } from "../../../src/api/service/autoscale.ts";
import type { CallContext } from "../../../src/api/context.ts";
import { scalingFindings } from "../../../src/model/health/scaling.ts";
import type { Role } from "../../../src/model/service/service.ts";
import { errorWith } from "../../support/messages.ts";
import { createRole, ServiceWorld } from "./world.ts";

const CHECK = { port: 80, path: "/", timeoutMs: 600_000 };

/** Returns a world whose role `web` has a CPU load of `load.total`, spread over its members. */
async function deployWeb(changes: Partial<Role> = {}): Promise<{ world: ServiceWorld; load: { total: number } }> {
  const world = new ServiceWorld();
  const load = { total: 150 };
  world.measure = () => Math.min(100, load.total / world.listMembers().filter(({ state }) => state === "running").length);
  await world.apply([createRole("web", { min: 3, max: 8, autoscale: { cpuPercent: 50, windowMs: 60_000 }, ...changes })]);
  await world.run(15);
  return { world, load };
}

async function explain({ store, autoscaler }: ServiceWorld): Promise<string> {
  const subsystems = { autoscaling: { findLoad: autoscaler.findLoad.bind(autoscaler) } };
  const context = { store, subsystems, nowMs: () => store.nowMs } as unknown as CallContext;
  const { reason, problems } = (await autoscaleService.ExplainService({ service: "shop" }, context)).roles!.at(-1)!;
  return [reason, ...problems!.map(({ source, problem }) => `${source}: ${problem}`)].join("\n");
}

const listFindings = ({ store }: ServiceWorld): string[] => scalingFindings(store.state, store.nowMs).map(({ code }) => code);

t.test("a role grows within one sampling period, and shrinks after the window", async (t) => {
  const { world, load } = await deployWeb();
  load.total = 240;
  await world.run(6);
  t.match(world.service.scalings.at(-1), { from: 3, to: 5, actor: "autoscaler", demands: [{ signal: "cpu", load: 240, reporting: 3 }] });
  await world.run(20);
  t.equal(await explain(world), "the load needs 5");
  load.total = 10;
  await world.run(50);
  t.match(await explain(world), /^the load needs 1, but it needed 5 within the last 1m; the role can scale in after \d+s$/);
  await world.run(40);
  t.equal(world.listMembers().length, 3);
  t.equal(await explain(world), "the load needs 1, but the minimum is 3");
});

t.test("a new leader waits a whole window before it scales in", async (t) => {
  const { world, load } = await deployWeb();
  load.total = 240;
  await world.run(30);
  load.total = 0;
  await world.run(50);
  world.changeLeader();
  await world.run(59);
  t.equal(world.service.counts["web"], 5);
  await world.run(10);
  t.equal(world.service.counts["web"], 3);
});

t.test("a node that never answers delays no decision", async (t) => {
  const { world } = await deployWeb();
  world.down.add("n3");
  await world.run(25);
  world.measure = () => 100;
  await world.run(6);
  t.match(world.service.scalings.at(-1), { to: 4, demands: [{ load: 200, reporting: 2 }] });
});

t.test("values that are out of range count as missing", async (t) => {
  const { world } = await deployWeb();
  for (const value of [Infinity, NaN, -1, 1e13]) {
    world.measure = () => value;
    await world.run(6);
    t.equal(await explain(world), "the cpu signal has no values, so the count is unchanged");
  }
});

t.test("a manual change holds for the window", async (t) => {
  const { world } = await deployWeb();
  await world.run(60);
  await world.propose({ type: "service.scale", serviceId: "shop", counts: { web: 7 } });
  await world.run(59);
  t.equal(await explain(world), "the load needs 3, but user:ann set 7, which holds for 1m");
  await world.run(20);
  t.equal(world.service.counts["web"], 3);
});

t.test("a role scales from zero on another role's metric, even if none of its members could start", async (t) => {
  const world = new ServiceWorld();
  const autoscale = { cpuPercent: 50, metric: { role: "head", port: 80, path: "/", target: 2 }, windowMs: 30_000 };
  const definition = { ...createRole("").definition, memoryMib: 8_192 };
  await world.apply([createRole("head"), createRole("worker", { min: 0, max: 9, definition, autoscale })]);
  world.measure = () => 5;
  await world.run(150);
  t.equal(world.listMembers("worker").length, 3);
  t.same(listFindings(world), ["role-unplaced"]);
  t.match(await explain(world), /shop-worker-1: waiting for a suitable node/);
  world.measure = () => 0;
  await world.run(50);
  t.same([world.listMembers("worker"), listFindings(world)], [[], []]);
});

t.test("lasting problems become findings, which survive a leader change", async (t) => {
  const { world, load } = await deployWeb({ max: 4 });
  load.total = 400;
  await world.run(100);
  t.same(listFindings(world), []);
  await world.run(40);
  world.changeLeader();
  await world.run(30);
  t.same(listFindings(world), ["role-at-maximum"]);
  world.measure = () => null;
  await world.run(130);
  t.same(listFindings(world), ["role-unmeasured"]);
  t.match(await explain(world), /shop-web-1: cpu: connection refused/);
  t.equal(world.service.counts["web"], 4);
  world.measure = () => 50;
  await world.run(25);
  t.same(listFindings(world), []);
});

t.test("only a member's own node can report on it, and only for the current generation", async (t) => {
  const world = new ServiceWorld();
  world.passes = () => false;
  await world.apply([createRole("web", { ready: CHECK, drain: CHECK })]);
  await world.run(10);
  const { id: vmId, claim } = world.listMembers()[0]!;
  const { nodeId, generation } = claim!;
  const report = { type: "member.report", vmId, generation, passed: "ready" } as const;
  for (const other of world.nodeIds.filter((id) => id !== nodeId)) await t.rejects(world.propose(report, other), errorWith("no-claim"));
  await t.rejects(world.propose({ ...report, generation: generation - 1 }, nodeId), errorWith("no-claim"));
  await world.propose({ ...report, passed: "drained" }, nodeId);
  t.notOk(world.listMembers()[0]!.member.leaving, "a report cannot remove a member");
  await world.propose(report, nodeId);
  t.equal(world.listMembers()[0]!.member.readyGeneration, generation);
});
