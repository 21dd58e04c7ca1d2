import t from "tap";
import { isStillWanted, isUnguarded, planCancel, reconcile } from "../../../src/agent/vm/reconcile.ts";
import type { RegisteredVm } from "../../../src/agent/keeper/protocol.ts";
import type { DomainState, DomainStatus } from "../../../src/hypervisor/driver.ts";
import { GENERATIONS_PER_CLUSTER_GENERATION } from "../../../src/model/cluster/cluster.ts";
import type { HypervisorJob } from "../../../src/model/task/task.ts";
import type { Vm, VmState } from "../../../src/model/vm/vm.ts";
import { quote } from "../../../src/model/messages/message.ts";
import { testVm } from "../../support/cluster/builders.ts";
import type { Action, DispatchedJob, JobCacheEntry, Plan, ReconcileInput, VmCacheEntry } from "../../../src/agent/vm/plan.ts";

const ME = "me";
const NOW = 100_000;
const domain = (state: DomainState, generation = 1, clusterId = "c"): DomainStatus => ({
  vmId: "v",
  generation,
  clusterId,
  name: "v",
  state,
});
const kept = (phase: RegisteredVm["phase"] = "live", generation = 1, why: RegisteredVm["why"] = "deadline"): RegisteredVm => ({
  vmId: "v",
  generation,
  deadline: true,
  phase,
  why: phase === "live" ? "" : why,
});
const claimed = (state: VmState): Vm => testVm("v", {}, { claim: ME, state });
const memory = (wish: Partial<VmCacheEntry>): VmCacheEntry => ({
  generation: 1,
  gone: null,
  shutdownAskedMs: null,
  resumed: false,
  hasGuestRebooted: false,
  job: null,
  notBeforeMs: 0,
  ended: false,
  ...wish,
});
const job = (name: HypervisorJob, wish: Partial<DispatchedJob> = {}): DispatchedJob => ({
  key: { taskId: "t1", path: "0", attempt: 1 },
  name,
  undo: false,
  generation: 1,
  begunBy: null,
  cancel: false,
  limitMs: 60_000,
  setting: "vm.someTimeoutMs",
  ...wish,
});
/** As it is remembered of the job above. */
const worked = (wish: Partial<JobCacheEntry> = {}): VmCacheEntry =>
  memory({ job: { id: "t1 0 1", sinceMs: NOW - 1_000, acted: false, failed: null, lastProblem: "", ...wish } });
const OVERDUE = worked({ sinceMs: NOW - 60_000 });

interface World {
  vm?: Vm | null;
  job?: DispatchedJob;
  domain?: DomainStatus | undefined;
  kept?: RegisteredVm | undefined;
  memory?: VmCacheEntry;
  clusterGeneration?: number;
  hasCurrentClaims?: boolean;
  notReady?: string;
  givenUp?: boolean;
  queued?: boolean;
  stranded?: boolean;
  justThawed?: boolean;
}
function text(action: Action): string {
  if (action.op === "answer") return `answer ${action.error?.code ?? "ok"}`;
  if (action.op !== "report") return action.op;
  return action.observed.kind === "gone" ? `report gone:${action.observed.cause}` : `report ${action.observed.kind}`;
}
const one = <T>(value: T | null | undefined): [string, T][] => (value === undefined || value === null ? [] : [["v", value]]);
/** `goal: actions` of the one plan, or "nothing". */
function plan(world: World): string {
  const input: ReconcileInput = {
    clusterId: "c",
    nodeId: ME,
    run: "this run",
    clusterGeneration: world.clusterGeneration ?? 0,
    hasCurrentClaims: world.hasCurrentClaims ?? true,
    notReady: world.notReady ?? null,
    givenUp: new Set(world.givenUp === true ? ["v"] : []),
    queuedMigrations: new Set(world.queued === true ? ["v"] : []),
    stranded: new Set(world.stranded === true ? ["v"] : []),
    justThawed: new Set(world.justThawed === true ? ["v"] : []),
    nowMs: NOW,
    vms: new Map(one(world.vm)),
    jobs: new Map(one(world.job)),
    domains: world.domain === undefined ? [] : [world.domain],
    registered: new Map(one(world.kept)),
    cache: new Map(one(world.memory)),
  };
  const plans = reconcile(input);
  t.ok(plans.length <= 1);
  return plans.map(({ goal, actions }) => `${goal}: ${actions.map(text).join(", ")}`)[0] ?? "nothing";
}
const UNDO = "destroy, undefine, unregister";
const POWER_OFF = `check-only-copy, ${UNDO}`;
const START = "job: prepare-disks, register, begin, define, start-paused, confirm, resume, answer ok";
const START_AGAIN = START.replace(" begin,", "");
const ALL_STATES: VmState[] = [
  "pending",
  "prolog",
  "boot",
  "running",
  "paused",
  "suspended",
  "shutdown",
  "epilog",
  "stopped",
  "migrating",
  "recovering",
  "failed",
  "unknown",
  "deleted",
];

t.test("domains without a matching claim are destroyed, but foreign ones never are", async (t) => {
  t.equal(plan({ domain: domain("running") }), `leftover: ${UNDO}`, "unknown VM");
  t.equal(plan({ vm: testVm("v", {}, { claim: "other" }), domain: domain("running") }), `leftover: ${UNDO}`, "another node's");
  t.equal(plan({ vm: claimed("prolog"), domain: domain("running", 0) }), `leftover: ${UNDO}`, "older generation");
  t.equal(plan({ vm: claimed("prolog"), domain: domain("paused", 2) }), `leftover: ${UNDO}`, "generation of no claim");
  t.equal(plan({ domain: domain("running", 1, "another cluster") }), "nothing");
  t.equal(
    plan({ vm: claimed("running"), domain: domain("running", 1, "another cluster"), kept: kept() }),
    `end: ${UNDO}, report gone:crashed`,
    "not taken for ours",
  );
  t.equal(plan({ kept: kept("gone", 0), vm: claimed("prolog") }), `leftover: ${UNDO}`, "registered only");
  t.equal(plan({ vm: claimed("boot"), job: job("power-on"), domain: domain("running", 0) }), `leftover: ${UNDO}`, "before any job");
});

t.test("until the claims are known to be current, matching domains are registered and nothing else happens", async (t) => {
  t.equal(plan({ hasCurrentClaims: false, domain: domain("running") }), "nothing");
  t.equal(plan({ hasCurrentClaims: false, vm: claimed("boot"), job: job("power-on") }), "nothing");
  t.equal(plan({ hasCurrentClaims: false, vm: claimed("running") }), "nothing");
  t.equal(plan({ hasCurrentClaims: false, vm: claimed("running"), domain: domain("running") }), "adopt: register");
  t.equal(plan({ hasCurrentClaims: false, vm: claimed("boot"), job: job("power-on"), domain: domain("running"), kept: kept() }), "nothing");
  const epilog = { ...testVm("v", {}, { home: ME, state: "epilog" }), claim: null };
  t.equal(plan({ hasCurrentClaims: false, vm: epilog, job: job("unconfigure") }), "nothing");
});

t.test("a claim without a domain or a job is reconciled in each state", async (t) => {
  for (const state of ALL_STATES) {
    const expected =
      state === "prolog" || state === "boot" ? "nothing" : `end: ${UNDO}, report gone:${state === "shutdown" ? "shutdown" : "crashed"}`;
    t.equal(plan({ vm: claimed(state) }), expected, state);
    t.equal(plan({ vm: claimed(state), domain: domain("defined") }), expected, `${state}, defined`);
    t.equal(plan({ vm: claimed(state), kept: kept("gone") }), `end: ${UNDO}, report gone:fenced`, `${state}, killed by the keeper`);
  }
  const destroyed = memory({ gone: { kind: "gone", cause: "destroyed", detail: "" } });
  t.equal(plan({ vm: claimed("running"), memory: destroyed }), `end: ${UNDO}, report gone:destroyed`, "the driver said how");
  t.equal(plan({ vm: claimed("boot"), memory: destroyed }), "nothing", "its undo comes");
  t.equal(
    plan({ vm: claimed("running"), memory: { ...destroyed, generation: 0 } }),
    `end: ${UNDO}, report gone:crashed`,
    "an older generation's end",
  );
  t.equal(
    plan({ vm: claimed("running"), job: job("pause", { generation: 0 }) }),
    `end: ${UNDO}, report gone:crashed`,
    "another claim's job",
  );
});

t.test("a claim with a domain but no job is reconciled in each state", async (t) => {
  t.equal(plan({ vm: claimed("running"), domain: domain("running") }), "adopt: register", "agent or keeper are new");
  t.equal(plan({ vm: claimed("running"), domain: domain("running"), kept: kept("live", 0) }), "adopt: register");
  const seen = (at: DomainState): Partial<Record<VmState, string>> =>
    Object.fromEntries(
      ALL_STATES.map((state) => [state, plan({ vm: claimed(state), domain: domain(at), kept: kept() })]).filter(
        ([, did]) => did !== "nothing",
      ),
    );
  t.strictSame(seen("running"), {
    paused: "settle: report running",
    migrating: "settle: report running",
    unknown: "settle: report running",
  });
  const goesOn = "settle: confirm, resume, report running";
  t.strictSame(seen("paused"), { running: "settle: report paused", migrating: goesOn, unknown: "settle: report paused" });
  const away = { ...claimed("unknown"), history: [{ state: "migrating" as const, atMs: 0, nodeId: ME, generation: 1, why: quote("") }] };
  t.equal(plan({ vm: away, domain: domain("paused"), kept: kept() }), goesOn, "handed over, and out of sight since");
  t.strictSame(seen("shutting-down"), {});
  t.equal(plan({ vm: claimed("running"), domain: domain("running"), kept: kept("dying") }), "end: destroy");
});

t.test("each job is planned correctly when the domain does not exist", async (t) => {
  const none = (name: HypervisorJob, state: VmState, wish: Partial<DispatchedJob> = {}, past?: VmCacheEntry): string =>
    plan({ vm: claimed(state), job: job(name, wish), ...(past === undefined ? {} : { memory: past }) });
  t.equal(none("configure", "prolog"), "job: prepare-disks, answer ok");
  t.equal(none("configure", "prolog", { undo: true }), "job: clean-made, answer ok");
  t.equal(none("power-on", "boot"), START);
  t.equal(none("power-on", "unknown"), START, "its node was away in between");
  t.equal(none("power-on", "boot", { begunBy: "this run" }), START_AGAIN, "nothing of it ran: once more");
  const interrupted = `end: ${UNDO}, report gone:failed`;
  t.equal(none("power-on", "boot", { begunBy: "another run" }), interrupted, "it may have run: not twice under one generation");
  t.equal(none("power-on", "boot", { begunBy: "this run" }, memory({ resumed: true })), interrupted);
  const crashed = memory({ resumed: true, gone: { kind: "gone", cause: "crashed", detail: "" } });
  t.equal(none("power-on", "boot", { begunBy: "this run" }, crashed), `end: ${UNDO}, report gone:crashed`);
  t.equal(none("power-on", "boot", { undo: true }), `job: ${UNDO}, answer ok`);
  for (const name of ["shutdown", "wait-for-power-off", "power-off"] as const) {
    t.equal(none(name, "shutdown"), `job: ${UNDO}, answer ok`, name);
    t.equal(none(name, "shutdown", {}, OVERDUE), `job: ${UNDO}, answer ok`, `${name}, late but so`);
  }
  for (const name of ["pause", "unpause", "reboot", "reset"] as const)
    t.equal(none(name, "running"), `end: ${UNDO}, report gone:crashed`, name);
  for (const name of ["pause", "unpause"] as const)
    t.equal(none(name, "running", { undo: true }), `end: ${UNDO}, report gone:crashed`, `undo of ${name}`);
  for (const name of ["migrate", "place", "unconfigure"] as const) t.equal(none(name, "running"), "job: answer unsupported");
  t.equal(plan({ vm: claimed("boot"), job: job("power-on"), kept: kept("gone") }), `end: ${UNDO}, report gone:fenced`);
});

t.test("each job is planned correctly in each state of its domain", async (t) => {
  const on = (name: HypervisorJob, at: DomainState, wish: Partial<DispatchedJob> = {}, past?: VmCacheEntry): string =>
    plan({
      vm: claimed("running"),
      job: job(name, wish),
      domain: domain(at),
      kept: kept(),
      ...(past === undefined ? {} : { memory: past }),
    });
  const rows: [HypervisorJob, Partial<DispatchedJob>, running: string, paused: string, shuttingDown: string][] = [
    ["configure", {}, "answer ok", "answer ok", "answer ok"],
    ["configure", { undo: true }, ...same(`${UNDO}, clean-made, answer ok`)],
    ["power-on", {}, "answer ok", "confirm, resume, answer ok", "answer ok"],
    ["power-on", { undo: true }, ...same(`${UNDO}, answer ok`)],
    ["power-off", {}, ...same(`${POWER_OFF}, answer ok`)],
    ["shutdown", {}, "check-only-copy, shutdown, answer ok", "answer precondition", "answer ok"],
    ["pause", {}, "pause, answer ok", "answer ok", "answer precondition"],
    ["pause", { undo: true }, "answer ok", "confirm, resume, answer ok", "answer ok"],
    ["unpause", {}, "answer ok", "confirm, resume, answer ok", "answer ok"],
    ["unpause", { undo: true }, "pause, answer ok", "answer ok", "answer precondition"],
    ["reboot", {}, ...same("begin, reboot, answer ok")],
    ["reset", {}, ...same("begin, reset, answer ok")],
    ["reset", { begunBy: "this run" }, ...same("reset, answer ok")],
    ["reset", { begunBy: "another run" }, ...same("answer unknown")],
    ["reconfigure", {}, ...same("register, prepare-devices, begin, plug, answer ok, register")],
    ["reconfigure", { begunBy: "another run" }, ...same("register, prepare-devices, plug, answer ok, register")],
    ["migrate", {}, ...same("answer unsupported")],
  ];
  for (const [name, wish, running, paused, shuttingDown] of rows) {
    const label = `${wish.undo === true ? "undo of " : ""}${name}`;
    t.equal(on(name, "running", wish), `job: ${running}`, `${label}, running`);
    t.equal(on(name, "paused", wish), `job: ${paused}`, `${label}, paused`);
    t.equal(on(name, "shutting-down", wish), `job: ${shuttingDown}`, `${label}, shutting down`);
    t.equal(
      plan({ vm: claimed("running"), job: job(name, wish), domain: domain("running") }),
      "adopt: register",
      `${label}, not registered`,
    );
    t.equal(
      plan({ vm: claimed("running"), job: job(name, wish), domain: domain("running"), kept: kept("dying") }),
      "end: destroy",
      `${label}, killed by the keeper`,
    );
  }
  t.equal(on("reset", "running", { begunBy: "this run" }, worked({ acted: true })), "job: answer unknown", "whether it reset nobody knows");
});

function same(actions: string): [string, string, string] {
  return [actions, actions, actions];
}

t.test("a guest is asked to power off until its time is up", async (t) => {
  const wait = (at: DomainState, past: Partial<VmCacheEntry>, wish: Partial<DispatchedJob> = {}): string =>
    plan({
      vm: claimed("shutdown"),
      job: job("wait-for-power-off", wish),
      domain: domain(at),
      kept: kept(),
      memory: { ...worked(), ...past },
    });
  t.equal(wait("running", {}), "job: shutdown", "nobody knows whether it was asked");
  t.equal(wait("running", { shutdownAskedMs: 85_001 }), "nothing", "14.999 s ago");
  t.equal(wait("running", { shutdownAskedMs: 85_000 }), "job: shutdown", "15 s ago: asked again");
  t.equal(wait("shutting-down", { shutdownAskedMs: 85_000 }), "nothing");
  t.equal(wait("running", OVERDUE), "job: answer timeout", "60 s of 60");
  t.equal(wait("shutting-down", OVERDUE), "job: answer timeout");
  t.equal(wait("running", { shutdownAskedMs: 99_000 }, { cancel: true }), "job: answer cancelled");
});

t.test("a job that has failed permanently is only answered, and a timeout names its setting", async (t) => {
  const failed = worked({ failed: { code: "internal", message: "no", hint: "" } });
  t.equal(plan({ vm: claimed("boot"), job: job("power-on"), memory: failed }), "job: answer internal");
  t.equal(
    plan({ vm: claimed("boot"), job: job("power-on"), domain: domain("paused"), kept: kept(), memory: failed }),
    "job: answer internal",
    "nothing is resumed any more",
  );
  t.equal(
    plan({ vm: claimed("prolog"), job: job("configure", { key: { taskId: "t2", path: "1", attempt: 1 } }), memory: failed }),
    "job: prepare-disks, answer ok",
    "another job's",
  );
  const answerOf = (past: VmCacheEntry): Action | undefined =>
    reconcile({
      clusterId: "c",
      nodeId: ME,
      run: "this run",
      clusterGeneration: 0,
      hasCurrentClaims: true,
      notReady: null,
      nowMs: NOW,
      vms: new Map([["v", claimed("boot")]]),
      jobs: new Map([["v", job("power-on", { setting: "vm.bootTimeoutMs" })]]),
      domains: [],
      registered: new Map(),
      cache: new Map([["v", past]]),
    })[0]?.actions[0];
  t.match(answerOf(worked({ sinceMs: NOW - 60_000, lastProblem: "libvirt is away" })), {
    op: "answer",
    error: { code: "timeout", message: "power-on timed out after 1m (setting vm.bootTimeoutMs); last error: libvirt is away" },
  });
  t.match(answerOf(worked({ sinceMs: NOW - 59_999 })), { op: "prepare-disks" });
});

t.test("a cancelled job stops at once if it can be undone", async (t) => {
  t.equal(plan({ vm: claimed("prolog"), job: job("configure", { cancel: true }) }), "job: answer cancelled");
  t.equal(
    plan({ vm: claimed("prolog"), job: job("configure", { cancel: true, undo: true }) }),
    "job: clean-made, answer ok",
    "its undo goes on",
  );
  t.equal(
    plan({ vm: claimed("boot"), job: job("power-on", { cancel: true }), domain: domain("paused"), kept: kept() }),
    "job: answer cancelled",
  );
  t.equal(
    plan({ vm: claimed("boot"), job: job("power-on", { cancel: true }), domain: domain("running"), kept: kept() }),
    "job: answer ok",
    "it runs already",
  );
  t.equal(
    plan({ vm: claimed("running"), job: job("power-off", { cancel: true }), domain: domain("running"), kept: kept() }),
    `job: ${POWER_OFF}, answer ok`,
  );
  t.match(planCancel("v", job("power-on", { cancel: true })), { goal: "cancel", generation: 1 });
  t.equal(planCancel("v", job("power-on")), null);
  for (const name of ["power-off", "unconfigure", "reset", "reboot"] as const)
    t.equal(planCancel("v", job(name, { cancel: true })), null, name);
});

t.test("the assigned node cleans up disks only when no node holds the VM", async (t) => {
  const vm = { ...testVm("v", {}, { home: ME, state: "epilog" }), claim: null };
  t.equal(plan({ vm }), "nothing");
  t.equal(plan({ vm, job: job("unconfigure") }), "job: clean-disks, answer ok");
  t.equal(plan({ vm, job: job("unconfigure", { generation: 0 }) }), "nothing");
  t.equal(plan({ vm: testVm("v", {}, { claim: "other", state: "running" }), job: job("unconfigure") }), "nothing");
  t.equal(plan({ vm, job: job("unconfigure"), domain: domain("running") }), `leftover: ${UNDO}`, "first its leftovers");
  t.equal(plan({ vm, job: job("unconfigure"), memory: OVERDUE }), "job: answer timeout");
});

t.test("a new keeper is not settled until the pending writes of VMs that it never knew have finished", async (t) => {
  const ending: Plan = { vmId: "v", generation: 1, goal: "end", job: null, actions: [{ op: "destroy" }] };
  const isUnguardedWith = (kept: RegisteredVm[], wish: Partial<VmCacheEntry>): boolean =>
    isUnguarded(ending, { registered: new Map(kept.map((one) => [one.vmId, one])), cache: new Map([["v", memory(wish)]]) });
  t.ok(isUnguardedWith([], {}));
  t.notOk(isUnguardedWith([kept("live")], {}), "the keeper waits for them itself");
  t.ok(isUnguardedWith([kept("live", 2)], {}));
  t.notOk(isUnguardedWith([], { ended: true }), "this agent has seen their end, and only tells it");
  t.ok(isUnguardedWith([], { ended: true, generation: 2 }));
});

t.test("a node that cannot start VMs returns a start at once, and continues with everything else", async (t) => {
  const notReady = "QEMU is missing";
  t.equal(plan({ vm: claimed("prolog"), job: job("configure"), notReady }), `end: ${UNDO}, report gone:never-started`, "no disks are made");
  t.equal(plan({ vm: claimed("prolog"), job: job("configure", { undo: true }), notReady }), "job: clean-made, answer ok");
  t.equal(plan({ vm: claimed("boot"), job: job("power-on"), notReady }), `end: ${UNDO}, report gone:never-started`);
  t.equal(plan({ vm: claimed("boot"), job: job("power-on", { cancel: true }), notReady }), "job: answer cancelled");
  t.equal(plan({ vm: claimed("boot"), job: job("power-on", { undo: true }), notReady }), `job: ${UNDO}, answer ok`);
  t.equal(
    plan({ vm: claimed("boot"), job: job("power-on"), memory: memory({ resumed: true }), notReady }),
    `end: ${UNDO}, report gone:failed`,
    "what its guest may have written stays",
  );
  const running = { vm: claimed("running"), domain: domain("running"), kept: kept(), notReady };
  t.equal(plan(running), "nothing");
  t.equal(plan({ ...running, job: job("shutdown") }), "job: check-only-copy, shutdown, answer ok");
});

t.test("while the hypervisor's daemon does not respond, a VM can only be killed", async (t) => {
  const there = { domain: domain("unseen"), kept: kept(), notReady: "libvirtd does not answer" };
  const blind = (state: VmState, sent?: DispatchedJob, past?: VmCacheEntry): string =>
    plan({ ...there, vm: claimed(state), ...(sent === undefined ? {} : { job: sent }), ...(past === undefined ? {} : { memory: past }) });
  t.equal(blind("unknown"), "nothing", "it goes on");
  t.equal(plan({ ...there, vm: claimed("unknown"), kept: undefined }), "adopt: register", "a new keeper hears of it");
  t.equal(blind("unknown", job("power-off")), `job: ${POWER_OFF}, answer ok`);
  t.equal(blind("unknown", job("power-on", { undo: true })), `job: ${UNDO}, answer ok`);
  t.equal(blind("boot", job("power-on", { begunBy: "this run" })), `end: ${UNDO}, report gone:never-started`, "it stood still");
  const interrupted = `end: ${UNDO}, report gone:failed`;
  t.equal(blind("boot", job("power-on", { begunBy: "another run" })), interrupted, "its guest may run");
  t.equal(blind("boot", job("power-on", { begunBy: "this run" }), memory({ resumed: true })), interrupted);
  for (const name of ["shutdown", "wait-for-power-off", "pause", "unpause", "reset", "reboot"] as const) {
    t.equal(blind("unknown", job(name)), "nothing", `${name}: the daemon may be back in a moment`);
    t.equal(blind("unknown", job(name), OVERDUE), "job: answer unavailable", name);
  }
  t.equal(blind("unknown", job("reset", { begunBy: "this run" })), "job: answer unknown");
  t.equal(plan({ ...there, vm: claimed("unknown"), domain: undefined }), `end: ${UNDO}, report gone:crashed`, "its process has ended");
  t.equal(plan({ ...there, vm: claimed("unknown"), givenUp: true }), `end: ${UNDO}, report gone:fenced`, "by an operator's word");
  t.equal(plan({ ...there, vm: testVm("v", {}, { claim: "other" }) }), `leftover: ${UNDO}`);
});

t.test("a defined domain does not hide a running one, in whatever order they are listed", async (t) => {
  for (const domains of [
    [domain("running"), domain("defined", 2)],
    [domain("defined", 2), domain("running")],
  ]) {
    const plans = reconcile({
      clusterId: "c",
      nodeId: ME,
      run: "this run",
      clusterGeneration: 0,
      hasCurrentClaims: true,
      notReady: null,
      nowMs: NOW,
      vms: new Map([["v", claimed("running")]]),
      jobs: new Map(),
      domains,
      registered: new Map([["v", kept()]]),
      cache: new Map(),
    });
    t.strictSame(plans, []);
  }
});

/** In flight: from me (generation 1) to another (2), or the other way round. */
function migrating(side: "source" | "target", phase: "incoming" | "aborting" = "incoming"): Vm {
  const claim = { nodeId: side === "source" ? ME : "other", generation: 1, deadline: true, sinceMs: 0 };
  const incoming = { ...claim, nodeId: side === "source" ? "other" : ME, generation: 2 };
  return { ...claimed("migrating"), claim, migration: { phase, claim: incoming, why: null } };
}
/** Handed over to me, or given up and gone at the other side. */
const landed = claimed("migrating");

t.test("a migration's source sends a running VM, and resumes it only after an abort", async (t) => {
  const vm = migrating("source");
  const push = `emigrate: push, report handed-over, ${UNDO}`;
  t.equal(plan({ vm, domain: domain("running"), kept: kept() }), push);
  t.equal(plan({ vm, domain: domain("running"), kept: kept(), hasCurrentClaims: false }), "nothing");
  t.equal(plan({ vm, domain: domain("running") }), "adopt: register", "what runs is registered first");
  t.equal(plan({ vm, domain: domain("paused"), kept: kept() }), "settle: report not-migrated", "nobody here knows how far it came");
  const back = "settle: confirm, resume, report running";
  t.equal(plan({ vm: migrating("source", "aborting"), domain: domain("paused"), kept: kept() }), back);
  t.equal(plan({ vm: migrating("source", "aborting"), domain: domain("running"), kept: kept() }), "settle: report running");
  t.equal(plan({ vm: landed, domain: domain("paused"), kept: kept() }), back);
  const late: DomainStatus = { ...domain("paused"), stoppedBy: "migration" };
  t.equal(plan({ vm: claimed("running"), domain: late, kept: kept() }), back, "called off, and yet it came to its end");
  const unseen: Vm = { ...claimed("unknown"), history: [{ ...claimed("running").history[0]!, state: "running" }] };
  t.equal(plan({ vm: unseen, domain: late, kept: kept() }), back, "and out of sight since");
  t.equal(plan({ vm: claimed("paused"), domain: late, kept: kept() }), "nothing", "asked for since then");
  t.equal(plan({ vm, domain: late, kept: kept() }), "settle: report not-migrated", "not while it may yet be handed over");
  t.equal(plan({ vm: claimed("running"), job: job("pause"), domain: late, kept: kept() }), "job: answer ok");
  t.equal(plan({ vm, kept: kept() }), `end: ${UNDO}, report gone:crashed`);
  t.equal(plan({ vm, job: job("power-off"), domain: domain("running"), kept: kept() }), `job: ${POWER_OFF}, answer ok`);
  const reset = { ...landed, claim: { ...landed.claim!, nodeId: "other", generation: 2 } };
  t.equal(plan({ vm: reset, job: job("reset") }), "job: answer lost", "it moved before");
  t.equal(plan({ vm: reset, job: job("reset", { begunBy: "this run" }) }), "job: answer unknown");
  const gone = { ...landed, claim: { ...landed.claim!, nodeId: "other", generation: 2 } };
  t.equal(plan({ vm: gone, domain: domain("paused"), kept: kept() }), `leftover: ${UNDO}`, "handed over");
});

t.test("a guest that an I/O error has paused has started, even if that could not be reported in time", async (t) => {
  const stalled: DomainStatus = { ...domain("paused"), stoppedBy: { cause: "no-space", disks: ["vda"] } };
  t.equal(plan({ vm: claimed("boot"), job: job("power-on"), domain: stalled, kept: kept(), memory: OVERDUE }), "job: answer ok");
});

t.test("a VM whose migration is queued is not sent, but still looked after", async (t) => {
  const world = { vm: migrating("source"), domain: domain("running"), kept: kept(), queued: true };
  t.equal(plan(world), "nothing");
  t.equal(plan({ ...world, domain: undefined }), `end: ${UNDO}, report gone:crashed`);
  t.equal(plan({ ...world, job: job("power-off") }), `job: ${POWER_OFF}, answer ok`);
  t.equal(plan({ ...world, stranded: true }), "settle: report not-migrated");
  t.equal(plan({ ...world, stranded: true, queued: false }), "settle: report not-migrated", "also when it is its turn");
});

t.test("after a recovery, a copy that an earlier migration has left paused is never resumed", async (t) => {
  const recovered = { clusterGeneration: 1, kept: kept() };
  const end = `end: ${UNDO}, report gone:fenced`;
  for (const vm of [migrating("source"), migrating("source", "aborting"), landed])
    t.equal(plan({ ...recovered, vm, domain: domain("paused") }), end);
  t.equal(plan({ ...recovered, vm: landed, domain: domain("paused"), job: job("unpause") }), end, "also not by a job");
  t.equal(plan({ ...recovered, vm: landed, domain: domain("running") }), "settle: report running", "one that is running has never left");
  t.equal(plan({ ...recovered, vm: claimed("paused"), domain: domain("paused") }), "nothing", "a user has paused this one");
  const outgoing = { ...recovered, vm: migrating("source"), domain: domain("running") };
  t.equal(plan(outgoing), "settle: report not-migrated", "so it is not sent, which would end both copies");
  const sent: DomainStatus = { ...domain("paused"), stoppedBy: "migration" };
  t.equal(plan({ ...recovered, vm: claimed("boot"), job: job("power-on"), domain: sent }), end, "the state has missed the whole migration");
  t.notMatch(plan({ ...recovered, vm: landed, domain: { ...sent, stoppedBy: "capture" } }), "destroy", "it has run here since");
  const since = { ...landed, generation: GENERATIONS_PER_CLUSTER_GENERATION + 1 };
  t.equal(plan({ ...recovered, vm: since, domain: domain("paused") }), "settle: confirm, resume, report running", "a later migration");
});

t.test("a migration's target destroys nothing until the cluster has aborted the migration", async (t) => {
  const vm = migrating("target");
  t.equal(plan({ vm }), "nothing", "the source has not come yet");
  t.equal(plan({ vm, domain: domain("paused", 2), kept: kept("live", 2) }), "settle: report not-migrated", "its source is gone");
  t.equal(plan({ vm, kept: kept("live", 2) }), "settle: report not-migrated");
  t.equal(plan({ vm, domain: domain("paused", 2) }), "adopt: register");
  t.equal(plan({ vm, domain: domain("paused", 2), kept: kept("live", 2), hasCurrentClaims: false }), "nothing");
  t.equal(plan({ vm, kept: kept("gone", 2) }), `end: ${UNDO}, report incoming-gone`);
  const aborting = migrating("target", "aborting");
  for (const world of [{}, { domain: domain("paused", 2), kept: kept("live", 2) }, { kept: kept("live", 2) }])
    t.equal(plan({ vm: aborting, ...world }).replace(/^adopt.*/, ""), `end: ${UNDO}, report incoming-gone`);
  t.equal(plan({ vm: { ...aborting, claim: null, state: "recovering" } }), `end: ${UNDO}, report incoming-gone`, "the source is dead");
  t.equal(
    plan({ vm: { ...aborting, claim: null, state: "epilog", homeNodeId: ME } }),
    `end: ${UNDO}, report incoming-gone`,
    "before its disks",
  );
  t.equal(plan({ vm, domain: domain("paused", 1), kept: kept("live", 1) }), `leftover: ${UNDO}`, "of an older generation");
});

t.test("work in progress is stopped when it is no longer wanted", async (t) => {
  const wanted = (vm: Vm | null, goal: "emigrate" | "immigrate" | "job"): boolean =>
    isStillWanted(vm, ME, { goal, generation: goal === "immigrate" ? 2 : 1 });
  t.ok(wanted(migrating("source"), "emigrate"));
  t.notOk(isStillWanted(migrating("source"), ME, { goal: "emigrate", generation: 1 }, true), "it is stranded");
  t.notOk(wanted(migrating("source", "aborting"), "emigrate"));
  t.notOk(wanted({ ...migrating("source"), desired: { ...landed.desired, power: "off", how: "force" } }, "emigrate"));
  t.ok(wanted({ ...landed, claim: { ...landed.claim!, nodeId: "other" } }, "emigrate"), "handed over: what is here is to be ended");
  t.notOk(wanted({ ...landed, claim: null, state: "recovering" }, "emigrate"));
  t.notOk(wanted(null, "emigrate"));
  t.ok(wanted(migrating("target"), "immigrate"));
  t.notOk(wanted(migrating("target", "aborting"), "immigrate"));
  t.notOk(wanted(landed, "immigrate"), "handed over: it is to run");
  t.ok(wanted(null, "job"));
});

t.test("a frozen VM is left to its keeper", async (t) => {
  const frozen: DomainStatus = { ...domain("paused"), stoppedBy: "freeze" };
  for (const phase of ["freezing", "halted", "frozen", "thawing"] as const) {
    t.equal(plan({ vm: claimed("running"), domain: frozen, kept: kept(phase) }), "nothing", `${phase}: it goes on, or is ended`);
    t.equal(plan({ vm: claimed("running"), domain: undefined, kept: kept(phase, 1, "") }), `end: ${UNDO}, report gone:fenced`);
    t.equal(plan({ vm: claimed("running"), domain: frozen, kept: kept(phase), job: job("shutdown") }), "nothing", "jobs wait for it");
  }
  t.equal(plan({ vm: claimed("running"), domain: frozen, kept: undefined, hasCurrentClaims: false }), "nothing");
  t.equal(
    plan({ vm: claimed("running"), domain: frozen, kept: undefined }),
    `end: ${UNDO}, report gone:fenced`,
    "what an earlier keeper froze is ended",
  );

  const pause = { endedMs: 7_000, lastedMs: 21_000 };
  const vm = claimed("running");
  t.equal(
    plan({ vm, domain: frozen, kept: { ...kept(), pause }, justThawed: true }),
    "nothing",
    "it has gone on since the look at the domains",
  );
  t.equal(plan({ vm, domain: frozen, kept: { ...kept(), pause } }), "settle: report paused", "later, QEMU has stopped it by itself");
  t.match(plan({ vm, domain: frozen, kept: { ...kept(), pause }, job: job("power-off") }), /^job: .*destroy/);
  t.equal(
    plan({ vm, domain: domain("running"), kept: { ...kept(), pause } }),
    "settle: report running",
    "the cluster is told of the pause",
  );
  const told = { ...vm, claim: { ...vm.claim!, thawedAtMs: 7_000 } };
  t.equal(plan({ vm: told, domain: domain("running"), kept: { ...kept(), pause } }), "nothing", "once");
  t.equal(
    plan({ vm, domain: domain("running"), kept: { ...kept(), pause: { ...pause, lastedMs: 900 } } }),
    "nothing",
    "and not of a short one",
  );
});

t.test("a process that was stopped by a signal does not count as a running VM", async (t) => {
  const stopped: DomainStatus = { ...domain("running"), stoppedBy: "signal" };
  t.equal(plan({ vm: claimed("running"), domain: stopped, kept: kept() }), "settle: report paused");
  t.equal(plan({ vm: claimed("paused"), domain: stopped, kept: kept() }), "nothing");
  t.equal(plan({ vm: claimed("paused"), domain: domain("running"), kept: kept() }), "settle: report running", "when it goes on");
  t.match(plan({ vm: claimed("running"), domain: stopped, kept: undefined }), /^end: destroy/, "an earlier keeper may have frozen it");
});

t.test("a capture that was cut short does not hold up a suspend", async (t) => {
  const host = { driver: "simulated", hardwareAccelerated: false, cpuModel: "" };
  const vm = { ...claimed("running"), memoryImage: { volumeId: "m", generation: 1, isComplete: false, host } };
  const world = { vm, domain: { ...domain("paused"), stoppedBy: "capture" as const }, kept: kept() };
  t.equal(plan({ ...world, job: job("save") }), "job: check-only-copy, save");
  t.equal(plan(world), "settle: confirm, resume", "the suspend may still be waiting for the capture's task");
});

t.test("after a disk move, the keeper stops waiting for the old files, whose server may be turned off", async (t) => {
  const vm = { ...claimed("running"), diskMove: { phase: "resuming" } } as Vm;
  t.equal(plan({ vm, domain: domain("paused"), kept: kept() }), "settle: confirm, resume, register, report disk-move-finished");
});
