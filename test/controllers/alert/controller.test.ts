/** The leader turns problems that last into alerts, and tells each receiver once, also across a change of the leader. */
import t from "tap";
import type { AlertNotification } from "../../../src/controllers/alert/message.ts";
import { createAlertController } from "../../../src/controllers/alert/controller.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { Problem } from "../../../src/model/health/alert.ts";
import type { Command } from "../../../src/state/commands.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { createResource } from "../../support/cluster/commands.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { runChecks } from "../../../src/controllers/health/runner.ts";

const problem = (subject: string, severity: Problem["severity"] = "error"): Problem => ({
  code: "pool-room",
  severity,
  where: "n1",
  subject,
  what: "is full",
  do: "free space",
  about: { kind: "pool", name: subject.replace("pool ", "") },
});

async function world() {
  const { store, server } = await testCluster(1);
  const clock = new ManualClock();
  const found: { now: Problem[]; inspected: Problem[] | Error } = { now: [], inspected: [] };
  const sent: string[] = [];
  const messages: AlertNotification[] = [];
  let broken: string | null = null;
  const leader = () =>
    createAlertController({
      store,
      vault: server.vault,
      async runChecks(view, inspection) {
        const { problems, judge } = finishSteps(runChecks({ view, inspection, nowMs: clock.wallMs(), leftOut: null }));
        const inspected = problems.filter((one) => inspection?.problems.includes(one));
        return { problems: [...found.now, ...inspected], judge };
      },
      async inspect() {
        if (found.inspected instanceof Error) throw found.inspected;
        const isSilent = found.inspected.some(({ code }) => code === "unasked");
        const coverage = isSilent ? "it does not respond" : { hypervisorProblem: "", keeperProblem: "" };
        return { atMs: clock.wallMs(), clockOffsetMs: 0, problems: found.inspected, nodes: new Map([[server.nodeId, coverage]]) };
      },
      async send({ by }, _secret, message) {
        if (broken !== null) throw new Error(broken);
        messages.push(message);
        const alerts = message.alerts.map(({ state, subject }) => `${state} ${subject}`);
        sent.push(`${by.kind === "webhook" ? by.host : by.to.join()}: ${alerts.join(", ")}`);
      },
      newId: server.newId,
      clock,
      log: silentLogger,
    });
  let present = leader();
  let term = 1;
  return {
    store,
    found,
    messages,
    propose: (command: Command) => store.propose(command, { actor: "test" }),
    breaks: (why: string | null) => void (broken = why),
    newLeader: (): void => {
      present = leader();
      term++;
      store.term = term;
    },
    /** Looks so often, and returns what was sent. */
    look: async (times: number, everyMs = 15_000): Promise<string[]> => {
      for (let i = 0; i < times; i++) {
        clock.advance(everyMs);
        store.nowMs = clock.wallMs();
        await reconcileAll(present, term);
        // The answers of the nodes come after the look.
        await new Promise((resolve) => setImmediate(resolve));
      }
      return sent.splice(0);
    },
  };
}

const webhook = (name: string, changes: object = {}): Command =>
  createResource("receiver", { name, by: { kind: "webhook", host: name }, least: "warning", repeatMs: 0, ...changes });

t.test("a lasting problem is notified once, and so is its resolution", async (t) => {
  const { store, found, look, newLeader, propose, messages } = await world();
  await propose(webhook("ops"));
  await propose(webhook("boss", { least: "error", repeatMs: 3_600_000 }));
  found.now = [problem("pool a"), problem("pool b", "warning")];
  t.strictSame(await look(1), [], "it may pass by itself");
  found.now = found.now.slice(0, 2);
  t.strictSame((await look(1)).toSorted(), ["boss: began pool a", "ops: began pool a, began pool b"]);
  const [first] = messages;
  t.match(first, {
    cluster: "lab",
    title: "[roost lab] 2 new",
    text: /^Error: Pool a is running out of space on n1\n {2}Reason: is full\n {2}Since: .*\n {2}Fix: free space\n/,
  });
  t.strictSame(await look(5), []);
  newLeader();
  t.strictSame(await look(5), [], "the next leader knows what was sent");
  t.strictSame(await look(1, 3_600_000), ["boss: lasts pool a"], "only who wants it hears it again");
  newLeader();
  found.now = [];
  t.strictSame(await look(1), [], "it may come back");
  t.strictSame((await look(1)).toSorted(), ["boss: ended pool a", "ops: ended pool a, ended pool b"]);
  t.strictSame(await look(3), []);
  t.equal([...store.state.alerts.values()].filter(({ endedAtMs }) => endedAtMs === undefined).length, 0);
});

t.test("a new leader resolves no alert before it has inspected the nodes", async (t) => {
  const { found, look, newLeader, propose } = await world();
  await propose(webhook("ops"));
  found.inspected = [{ ...problem("volume x"), code: "orphan-volume" }];
  t.strictSame(await look(4), ["ops: began volume x"]);
  newLeader();
  t.strictSame(await look(8), [], "the new leader finds it, too");
  found.inspected = [];
  t.strictSame(await look(5), ["ops: ended volume x"]);
});

t.test("a failed notification is retried, and the receiver shows the error", async (t) => {
  const { store, found, look, breaks, propose } = await world();
  await propose(webhook("ops"));
  found.now = [problem("pool a")];
  breaks("no route");
  t.strictSame(await look(4), []);
  t.match(store.state.receivers.get("ops")?.problem, /no route/);
  breaks(null);
  t.strictSame(await look(8), ["ops: began pool a"]);
  t.equal(store.state.receivers.get("ops")?.problem, undefined);
});

t.test("a pause delays notifications, and alerts that resolve during it are never sent", async (t) => {
  const { found, look, propose } = await world();
  await propose(webhook("ops"));
  await propose({ type: "receiver.disable", name: "ops", untilMs: 100_000 });
  found.now = [problem("pool a"), problem("pool b")];
  t.strictSame(await look(3), []);
  found.now = [problem("pool b")];
  t.strictSame(await look(4), ["ops: began pool b"]);
});

t.test("an alert keeps its subject, from which its remedies are derived", async (t) => {
  const { store, found, look } = await world();
  found.now = [{ ...problem("a"), item: "b" }];
  await look(2);
  t.match([...store.state.alerts.values()], [{ about: { kind: "pool", name: "a" }, item: "b" }]);
});

t.test("each daily summary is sent once, and a missed day is part of the next", async (t) => {
  const { propose, look, messages, newLeader, breaks } = await world();
  const DAY_MS = 86_400_000;
  await look(1, 10 * DAY_MS);
  await propose(webhook("ops", { summary: { at: "07:30", timeZone: "Asia/Tokyo" } }));
  await propose(webhook("quiet"));
  t.same(await look(3), ["ops: "]);
  newLeader();
  t.same(await look(3), []);
  breaks("down");
  await look(1, DAY_MS);
  breaks(null);
  t.same(await look(1, DAY_MS), ["ops: "]);
  const [first, second] = messages.map(({ text }) => /^From (\S+) to (\S+):/.exec(text)!.slice(1));
  t.match(first![1], /T22:30:00/);
  t.same(second!.map(Date.parse), [Date.parse(first![1]!), Date.parse(first![1]!) + 2 * DAY_MS]);
  t.match(messages[1]!.title, /Daily summary: No backups/);
  await propose({ type: "receiver.disable", name: "ops", untilMs: Number.MAX_SAFE_INTEGER });
  t.same(await look(1, DAY_MS), []);
});

t.test("reminders and summaries go on after a leader's clock was ahead", async (t) => {
  const { store, found, propose, look, newLeader } = await world();
  const DAY_MS = 86_400_000;
  await look(1, 10 * DAY_MS);
  await propose(webhook("ops", { repeatMs: 3_600_000, summary: { at: "07:30", timeZone: "UTC" } }));
  found.now = [problem("pool a")];
  await look(3);
  const aheadMs = store.nowMs + 365 * DAY_MS;
  store.nowMs = aheadMs;
  const alertIds = [...store.state.alerts.keys()];
  await store.propose({ type: "alert.sent", receiver: "ops", alertIds, problem: null, summarizedUntilMs: aheadMs }, { actor: "leader" });
  newLeader();
  t.same(await look(5), ["ops: lasts pool a", "ops: "]);
});

t.test("a reminder has the current reason and fix", async (t) => {
  const { found, propose, look, messages } = await world();
  await propose(webhook("ops", { repeatMs: 3_600_000 }));
  found.now = [problem("pool a")];
  await look(3);
  found.now = [{ ...problem("pool a"), what: "is still full", do: "add a disk" }];
  t.same(await look(240), ["ops: lasts pool a"]);
  t.match(messages[1]!.text, /Reason: is still full[^]*Fix: add a disk/);
});

t.test("an alert that becomes an error, or spreads to another VM, is announced again", async (t) => {
  const { found, look, propose, messages } = await world();
  await propose(webhook("boss", { least: "error" }));
  found.now = [problem("pool a", "warning")];
  t.strictSame(await look(3), []);
  found.now = [{ ...problem("pool a"), scope: { vmIds: ["one"] } } as Problem];
  t.strictSame(await look(3), ["boss: began pool a"]);
  found.now = [{ ...problem("pool a"), scope: { vmIds: ["one", "two"] } } as Problem];
  t.strictSame(await look(3), ["boss: began pool a"]);
  t.not(messages[0]?.id, messages[1]?.id);
});

t.test("what could not be checked is not resolved", async (t) => {
  const { found, look, propose } = await world();
  await propose(webhook("ops", { least: "error" }));
  found.inspected = [{ ...problem("vm db"), code: "detached-disk" }];
  await look(4);
  found.inspected = [{ ...problem("node n1", "warning"), code: "unasked" }];
  t.strictSame(await look(8), []);
  found.inspected = [];
  t.strictSame(await look(8), ["ops: ended vm db"]);
});

t.test("neither a huge text nor a flood of one kind keeps out other alerts", async (t) => {
  const { store, found, look, propose, messages } = await world();
  await propose(webhook("ops"));
  found.now = Array.from({ length: 500 }, (_, i) => ({ ...problem(`pool p${i}`, "warning"), what: "x".repeat(2 ** 20 + 1) }));
  await look(3);
  found.now = [...found.now, problem("pool a")];
  t.match((await look(2)).at(-1), "ops: began pool a");
  t.ok(messages.every(({ alerts }) => alerts.length <= 20));
  t.ok(JSON.stringify([...store.state.alerts.values()]).length < 2 ** 20);
});

t.test("an alert that ends while its delivery fails is still sent", async (t) => {
  const { found, look, propose, breaks } = await world();
  await propose(webhook("ops"));
  breaks("no route");
  found.now = [problem("pool a")];
  await look(6);
  found.now = [];
  await look(3);
  breaks(null);
  t.strictSame(await look(45), ["ops: ended pool a"]);
});

t.test("no text from a node keeps out other alerts", async (t) => {
  const { found, look, propose } = await world();
  await propose(webhook("ops"));
  const huge = "x".repeat(2 ** 20 + 1);
  const texts = { where: huge, subject: huge, what: huge, do: huge, item: huge };
  const about = { kind: "pool", name: huge };
  const hostile: Required<Problem> = { ...texts, code: "orphan-volume", severity: "error", about, storedIn: { pool: huge } };
  found.now = [problem("pool a"), hostile];
  t.match(await look(2), [/began pool a/]);
});

t.test("an inspection that keeps failing is an alert, but a single failure is only retried", async (t) => {
  const { found, look, propose } = await world();
  await propose(webhook("ops"));
  found.inspected = new Error("broken");
  t.strictSame(await look(2), []);
  found.inspected = [problem("volume x")];
  t.strictSame(await look(5), ["ops: began volume x"]);
  found.inspected = new Error("broken");
  t.strictSame(await look(8), ["ops: began inspection"]);
  found.inspected = [problem("volume x")];
  t.strictSame(await look(5), ["ops: ended inspection"]);
});

t.test("an alert that lists VMs lasts when the list shrinks, and shows the new one", async (t) => {
  const { store, found, look, propose } = await world();
  await propose(webhook("ops"));
  found.now = [{ ...problem("VMs a and b"), code: "node-down" }];
  t.strictSame(await look(2), ["ops: began VMs a and b"]);
  found.now = [{ ...problem("vm b"), code: "node-down" }];
  t.strictSame(await look(4), []);
  t.match([...store.state.alerts.values()], { length: 1, 0: { subject: "vm b", endedAtMs: undefined } });
});

t.test("a silence holds back one alert, also when it comes back, until it ends or the alert gets worse", async (t) => {
  const { store, found, look, propose } = await world();
  const silence = (durationMs: number) => {
    const { id } = [...store.state.alerts.values()].find(({ subject, endedAtMs }) => subject === "pool a" && endedAtMs === undefined)!;
    return propose({ type: "alert.silence", id, durationMs });
  };
  const warning = { ...problem("pool a"), severity: "warning" } as const;
  found.now = [warning, problem("pool b")];
  await look(2);
  await silence(3_600_000);
  await propose(webhook("ops"));
  t.same(await look(2), ["ops: began pool b"]);
  found.now = [problem("pool b")];
  t.same(await look(3), []);
  found.now = [warning, problem("pool b")];
  t.same(await look(3), []);
  t.same(await look(1, 3_600_000), ["ops: began pool a"], "it is sent when the silence has run out");
  await silence(3_600_000);
  found.now = [{ ...warning, severity: "error" }, problem("pool b")];
  t.same(await look(2), ["ops: began pool a"]);
});
