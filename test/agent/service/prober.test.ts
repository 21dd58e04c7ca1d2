/** The prober and the sampler against a real HTTP server. */
import { once } from "node:events";
import { createServer } from "node:http";
import { type AddressInfo, connect } from "node:net";
import t from "tap";
import { waitFor } from "../../../scripts/lab/wait.ts";
import { MemberProber, type ProberDeps } from "../../../src/agent/service/prober.ts";
import { LoadSampler } from "../../../src/agent/service/sampler.ts";
import type { Edge } from "../../../src/model/edge/edge.ts";
import { createRole, ServiceWorld } from "../../controllers/service/world.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { createControllers } from "../../support/cluster/controllers.ts";

t.test("a node checks and measures its members", async (t) => {
  const statuses: Record<string, number> = { "/ready": 503, "/drain": 302, "/jobs": 200 };
  const server = createServer(({ url = "" }, response) => response.writeHead(statuses[url]!).end("7"));
  t.teardown(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  const world = new ServiceWorld(1);
  world.passes = () => false;
  const clock = new ManualClock();
  const deps: ProberDeps = { nodeId: "n1", store: world.store, clock, connect: async (_, to) => connect(to, "127.0.0.1") };
  const prober = new MemberProber(deps);
  createControllers(t, clock, world.store).start(prober);
  const sessions = { open: 3, total: 1_000, perSecond: 10 };
  const sampler = new LoadSampler({ ...deps, prober, usage: { vms: () => [] }, readSessions: async () => sessions });
  const measure = async (): Promise<unknown[]> => (await sampler.measure()).map(({ value, problem }) => problem || value);
  const retryUntil = (what: string, isDone: () => boolean): Promise<unknown> =>
    waitFor(what, async () => (clock.advance(1_000), isDone()), 30_000);

  const ready = { port, path: "/ready", timeoutMs: 600_000 };
  const drain = { port, path: "/drain", timeoutMs: 600_000 };
  const autoscale = { metric: { role: "web", port, path: "/jobs", target: 10 }, windowMs: 600_000 };
  await world.apply([createRole("web", { min: 1, max: 2, ready, drain, autoscale })]);
  await world.run(10);
  const { id } = world.listMembers()[0]!;
  await retryUntil("a failed check", () => prober.getProblem(id) !== "");
  t.same(await measure(), ["the response has status 503"]);
  statuses["/ready"] = 302;
  await retryUntil("readiness", () => world.listMembers()[0]!.member.readyGeneration !== undefined);
  t.same(await measure(), [7]);

  const { services, edges, vms } = world.store.state;
  const [role] = world.service.roles;
  edges.write("lb", { id: "lb", name: "lb", nodeId: "n1", ports: [] } as unknown as Edge);
  services.write("shop", { ...world.service, roles: [{ ...role!, loadBalancerId: "lb", autoscale: { sessions: 5, windowMs: 0 } }] });
  t.same(await measure(), [3 + 10]);
  clock.advance(5_000);
  sessions.total += 200;
  t.same(await measure(), [3 + 200 / 5], "requests that ended between two samples count");
  clock.advance(5_000);
  sessions.total = 20;
  t.same(await measure(), [3 + 10], "a reload resets the counter");

  const vm = world.listMembers()[0]!;
  vms.write(id, { ...vm, member: { ...vm.member, leaving: { sinceMs: 0 } } });
  world.store.notify([{ table: "vms", key: id, row: vm }]);
  await retryUntil("a refusal", () => prober.getProblem(id) === "the response has status 302");
  statuses["/drain"] = 200;
  await retryUntil("consent", () => world.listMembers()[0]!.member.leaving?.isDrained === true);
});
