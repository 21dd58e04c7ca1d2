/**
 * Runs random cases of the fault matrix in a three-node lab, with real libvirt, real guests and kill -9. The seed determines each case's
 * task, step and delay, but not the timing of the processes.
 */
import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { parse } from "yaml";
import { createClient, type RpcClient } from "../../src/base/rpc/client.ts";
import { type Random, seededRandom } from "../../src/base/random.ts";
import { TASK_DEFINITIONS, flattenJobs } from "../../src/model/task/definitions.ts";
import type { TaskAction } from "../../src/model/task/task.ts";
import type { Task__Output } from "../../src/gen/roost/v1/task.ts";
import type { Vm__Output } from "../../src/gen/roost/v1/vm.ts";
import { type Cluster, clusterForTest, guestDefinition, readSerial, SOON_MS } from "../../test/support/real/e2e.ts";
import type { LabNode } from "../lab/lab.ts";
import { waitFor } from "../lab/wait.ts";

export interface Sampled {
  text: string;
  problem: string | null;
}

const ACTIONS = ["deploy", "recover", "shutdown", "force-shutdown", "restart", "force-restart", "pause", "unpause", "delete"] as const;
type Action = (typeof ACTIONS)[number] & TaskAction;
const FAULTS = ["leader killed", "agent killed", "leader and agent killed", "libvirtd killed", "node killed", "cancelled"] as const;
const WHENS = ["before", "during", "after"] as const;

interface Point {
  action: Action;
  job: string;
  when: (typeof WHENS)[number];
  fault: (typeof FAULTS)[number];
  /** The delay between the step and the fault. */
  delayMs: number;
}

type Standing = "absent" | "running" | "paused" | "stopped";
const BEFORE: Record<Action, Standing> = {
  deploy: "absent",
  recover: "running",
  shutdown: "running",
  "force-shutdown": "running",
  restart: "running",
  "force-restart": "running",
  pause: "running",
  unpause: "paused",
  delete: "running",
};

const RESTART_MS = 1_000;
const REST_MS = 120_000;

export async function runSamples(options: { seed: number; samples: number; tell: (line: string) => void }): Promise<Sampled[]> {
  const { seed, samples, tell } = options;
  const points = pointsOf(seededRandom(seed), samples);
  const ends: (() => Promise<void>)[] = [];
  const done: Sampled[] = [];
  let failed = false;
  const test = { teardown: (end: () => Promise<void>) => void ends.push(end), comment: tell, passing: () => !failed, ok: () => undefined };
  try {
    const cluster = await clusterForTest(test, "faults");
    await cluster.writeButtonImage();
    const lab = await openLab(cluster);
    for (const [i, point] of points.entries()) {
      const text = pointText(point);
      const startedMs = performance.now();
      const problem = await play(lab, point, `s${i}`).then(
        () => null,
        (thrown: unknown) => (thrown as Error).message,
      );
      done.push({ text, problem });
      tell(
        `${String(i + 1).padStart(3)}/${samples}  ${problem === null ? "ok    " : "FAILED"}  ${text}  ${((performance.now() - startedMs) / 1000).toFixed(1)} s`,
      );
      // Leftovers from a failed case would be blamed on the next one.
      if (problem !== null) {
        tell(`        ${problem}`);
        failed = true;
        break;
      }
    }
    lab.client.close();
    await cluster.sampler.stop();
  } finally {
    for (const end of ends.toReversed()) await end();
  }
  return done;
}

/** Cycles through the task definitions, so that even a small sample covers all of them. */
function pointsOf(random: Random, samples: number): Point[] {
  const pick = <T>(list: readonly T[]): T => list[random.below(list.length)] as T;
  const order = [...ACTIONS].map((action) => ({ action, at: random.unit() })).toSorted((a, b) => a.at - b.at);
  return Array.from({ length: samples }, (_, i) => {
    const action = (order[i % order.length]?.action ?? "deploy") as Action;
    const job = pick(flattenJobs(TASK_DEFINITIONS[action])).name;
    return { action, job, when: pick(WHENS), fault: pick(FAULTS), delayMs: Math.floor(random.unit() * 150) };
  });
}

function pointText({ action, job, when, fault, delayMs }: Point): string {
  return `${action}: ${fault} ${when} ${job} + ${delayMs} ms`;
}

interface OpenLab {
  cluster: Cluster;
  client: RpcClient;
}

async function openLab(cluster: Cluster): Promise<OpenLab> {
  const { endpoints, ca, cert, key } = parse(await readFile(cluster.lab.contextPath, "utf8")) as Record<"ca" | "cert" | "key", string> & {
    endpoints: string[];
  };
  return { cluster, client: createClient({ endpoints, tls: { ca, cert, key } }) };
}

async function play(lab: OpenLab, point: Point, name: string): Promise<void> {
  const { cluster } = lab;
  await bring(lab, name, BEFORE[point.action]);
  const before = await bootsOf(cluster, name);
  const known = (await tasksOf(lab, name)).map(({ number }) => number);
  const newest = Math.max(0, ...known);
  const faulted = strike(lab, point, name, newest);
  await ask(lab, point.action, name);
  await faulted;
  await rest(lab, name);
  // After a long agent outage, the keeper has killed the VMs, and the state is stale until the agent returns.
  await findings(cluster);
  await rest(lab, name);
  const task = await findTask(lab, name, newest, point.action);
  if (task === null) throw new Error(`no ${point.action} task was found`);
  await check(lab, point, name, task, before);

  // The same request again.
  await bring(lab, name, BEFORE[point.action]);
  const last = Math.max(0, ...(await tasksOf(lab, name)).map(({ number }) => number));
  await ask(lab, point.action, name);
  await waitFor(`another ${point.action} of ${name}`, () => findTask(lab, name, last, point.action), REST_MS, { everyMs: 100 });
  await rest(lab, name);
  const again = await findTask(lab, name, last, point.action);
  if (again?.state !== "done") throw new Error(`the repeated request is ${again?.state ?? "missing"}: ${again?.summary ?? ""}`);
  await bring(lab, name, "absent");
  const left = await findings(cluster);
  if (left !== "") throw new Error(`after the VM was deleted, roost doctor reported: ${left}`);
}

/** Waits for the chosen step, then injects the fault. */
async function strike(lab: OpenLab, point: Point, name: string, newest: number): Promise<void> {
  const { cluster } = lab;
  const task = await waitFor(`the ${point.action} of ${name}`, () => findTask(lab, name, newest, point.action), REST_MS, { everyMs: 10 });
  let last = task;
  const isMoment = (now: Task__Output): boolean => {
    const job = now.jobs.find((one) => one.name === point.job);
    if (job === undefined || now.endedAtMs !== 0) return true;
    const before = now.jobs.slice(0, now.jobs.indexOf(job)).every((one) => one.state === "done");
    if (point.when === "before") return before;
    return point.when === "during" ? job.state !== "waiting" : job.state !== "waiting" && job.state !== "sent";
  };
  for await (const { task: now } of lab.client.watch("TaskService", "WatchTask", { task: task.id }, { timeoutMs: REST_MS })) {
    if (now !== null) last = now;
    if (isMoment(last)) break;
  }
  await sleep(point.delayMs);
  const worker = cluster.lab.nodes.find((node) => last.jobs.some((job) => job.node === node.name)) ?? cluster.node(1);
  const nodes = await nodesOf(lab);
  const leader = cluster.lab.nodes.find((node) => nodes.some((row) => row.leader && row.name === node.name)) ?? worker;
  switch (point.fault) {
    case "leader killed":
      return await restart([leader]);
    case "agent killed":
      return await restart([worker]);
    case "leader and agent killed":
      return await restart(leader === worker ? [worker] : [leader, worker]);
    case "libvirtd killed":
      if (!worker.isOn()) return;
      await worker.kill("libvirtd");
      await sleep(RESTART_MS);
      return await worker.startLibvirtd();
    case "node killed":
      if (!worker.isOn()) return;
      await worker.kill("all");
      await sleep(3 * RESTART_MS);
      return await cluster.powerOn(worker);
    case "cancelled":
      // The cancellation may come too late, which is also a valid outcome.
      await cluster.roost(["task", "cancel", last.id]);
  }
}

async function restart(nodes: LabNode[]): Promise<void> {
  const on = nodes.filter((node) => node.isOn());
  await Promise.all(on.map((node) => node.kill("agent")));
  await sleep(RESTART_MS);
  for (const node of on) if (node.isOn() && node.processes("agent").length === 0) await node.startAgent();
}

async function ask(lab: OpenLab, action: Action, name: string): Promise<void> {
  const { cluster } = lab;
  // The node may be killed before it responds, so retry on another.
  const again = async (words: readonly string[], input?: string): Promise<void> => {
    await waitFor(
      `a response to roost ${words.join(" ")}`,
      async (saw) => {
        const { code, stderr } = await cluster.roost(words, { timeoutMs: 20_000, ...(input === undefined ? {} : { input }) });
        saw(stderr);
        return code === 0 || code === 3 || code === 4;
      },
      SOON_MS,
    );
  };
  if (action === "deploy") return await again(["vm", "create", "-f", "-"], guestDefinition(name, "shared/button.img"));
  if (action !== "recover") return await again(["vm", action, name, ...(action === "delete" ? ["--yes"] : [])]);
  const lost = cluster.node((await vmOf(lab, name))?.node ?? "");
  await lost.kill("all");
  // Power the node back on after its VM has failed over. `rest` waits for both.
  void sleep(12_000).then(async () => {
    if (!lost.isOn()) await lost.powerOn();
  });
}

async function tasksOf({ client }: OpenLab, name: string): Promise<Task__Output[]> {
  try {
    const all = await client.call("TaskService", "ListTasks", { consistency: "CONSISTENCY_STALE", pageSize: 100 }, { timeoutMs: 5_000 });
    return all.tasks.filter((task) => task.objectName === name);
  } catch {
    return [];
  }
}

async function findTask(lab: OpenLab, name: string, after: number, action: string): Promise<Task__Output | null> {
  return (await tasksOf(lab, name)).toReversed().find((task) => task.number > after && task.action === action) ?? null;
}

/** Waits until every node is ready and the VM has no active task. */
async function rest(lab: OpenLab, name: string): Promise<void> {
  await waitFor(
    `${name} to settle`,
    async (saw) => {
      const nodes = await nodesOf(lab);
      const open = (await tasksOf(lab, name)).filter((task) => task.endedAtMs === 0);
      saw([
        ...nodes.map((node) => `${node.name} ${node.state}`),
        ...open.map((task) => `${task.id} ${task.action} ${task.state}: ${task.summary}`),
      ]);
      return (
        nodes.length === 3 && nodes.every((node) => node.state === "ready") && open.length === 0 && (await standing(lab, name)) !== "other"
      );
    },
    REST_MS,
    { everyMs: 250 },
  );
}

/** Returns an empty list while no node responds. Uses the API, which is much cheaper than the CLI. */
async function nodesOf({ client }: OpenLab): Promise<{ name: string; state: string; leader: boolean }[]> {
  const answer = await client.call("NodeService", "ListNodes", {}, { timeoutMs: 5_000 }).catch(() => null);
  return answer?.nodes ?? [];
}

async function vmOf({ client }: OpenLab, name: string): Promise<Vm__Output | null | undefined> {
  const answer = await client.call("VmService", "ListVms", {}, { timeoutMs: 5_000 }).catch(() => null);
  return answer === null ? undefined : (answer.vms.find((vm) => vm.name === name) ?? null);
}

async function standing(lab: OpenLab, name: string): Promise<Standing | "other"> {
  const vm = await vmOf(lab, name);
  if (vm === undefined) return "other";
  if (vm === null) return "absent";
  return vm.state === "running" || vm.state === "paused" || vm.state === "stopped" ? vm.state : "other";
}

async function bring(lab: OpenLab, name: string, wanted: Standing): Promise<void> {
  const { cluster } = lab;
  const must = async (words: readonly string[], input?: string): Promise<void> => {
    await cluster.must([...words, "--wait", "--timeout", "60s"], {
      timeoutMs: SOON_MS + 10_000,
      ...(input === undefined ? {} : { input }),
    });
  };
  const is = await standing(lab, name);
  if (wanted === "absent") {
    if (is !== "absent") await must(["vm", "delete", name, "--yes"]);
    return;
  }
  if (is === "absent") await must(["vm", "create", "-f", "-"], guestDefinition(name, "shared/button.img"));
  if (is === "stopped") await must(["vm", "start", name]);
  if (wanted === "running" && is === "paused") await must(["vm", "unpause", name]);
  if (wanted === "paused" && is !== "paused") await must(["vm", "pause", name]);
}

/** Counts the guest's boots across all nodes. */
async function bootsOf({ lab }: Cluster, name: string): Promise<number> {
  let boots = 0;
  for (const node of lab.nodes) boots += (await readSerial(node, name).catch(() => null))?.boots ?? 0;
  return boots;
}

async function check(lab: OpenLab, point: Point, name: string, task: Task__Output, bootsBefore: number): Promise<void> {
  const { cluster } = lab;
  const is = await standing(lab, name);
  const wrong = (what: string): Error => new Error(`${what}; the VM is ${is}; ${task.id} ${task.action} is ${task.state}: ${task.summary}`);
  if (task.endedAtMs === 0) throw wrong("the task has not finished");
  const vm = (await vmOf(lab, name)) ?? undefined;
  if (vm?.desired === "on" && is !== "running" && is !== "paused") throw wrong("expected the VM to be running");
  if (vm?.desired === "off" && is !== "stopped") throw wrong("expected the VM to be stopped");
  const running = vm === undefined ? 0 : cluster.lab.nodesRunning(vm.id).length;
  if (running !== (is === "running" || is === "paused" ? 1 : 0)) throw wrong(`unexpected number of running copies (${running})`);
  const isReset = point.action === "restart" || point.action === "force-restart";
  if (task.state === "unknown" && !isReset) throw wrong("the result is unknown, although the task is idempotent");
  const boots = (await bootsOf(cluster, name)) - bootsBefore;
  if (isReset && point.fault !== "node killed" && boots > 1) throw wrong(`the VM was reset ${boots} times`);
  const found = await findings(cluster);
  if (found !== "") throw wrong(`roost doctor reported: ${found}`);
}

/** Returns the doctor's findings once it can reach every node. A killed agent takes a moment to restart. */
async function findings(cluster: Cluster): Promise<string> {
  return await waitFor(
    "roost doctor to reach every node",
    async (saw) => {
      const { code, stdout, stderr } = await cluster.roost(["doctor", "-o", "json"], { timeoutMs: 40_000 });
      saw(stderr || stdout);
      if (code > 1) return null;
      const answer = JSON.parse(stdout) as { findings: Record<string, string>[]; unreachableNodes: unknown[] };
      if (answer.unreachableNodes.length > 0) return null;
      // A missing guardian is a property of the lab, not a result of the fault.
      const found = answer.findings.filter(({ code: kind }) => kind !== "no-guardian");
      return { text: found.map(({ code: kind, location, subject, message }) => `${kind} ${location}: ${subject} ${message}`).join("; ") };
    },
    SOON_MS,
    { everyMs: 500 },
  ).then(({ text }) => text);
}
