/** Times the cases at one size, in a process of its own. It takes `Job` as its argument, and sends each `Timing` to its parent. */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { BINARY } from "../../../scripts/lab/binary.ts";
import { writeUiBundle } from "../../../scripts/ui.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { Controllers } from "../../../src/cluster/controller.ts";
import type { RunBulkResponse__Output } from "../../../src/gen/roost/v1/bulk.ts";
import { newTab, startBrowser, waitForRender } from "../../support/web/browser.ts";
import { measureBlock } from "../blocks.ts";
import { median } from "../etcd/measure.ts";
import { BULK_LINES, listCommandLines } from "./commands.ts";
import { openFixture, requireSuccess, STDIN } from "./fixture.ts";
import { finishMigrations } from "./nodes.ts";
import { listPageUrls } from "./pages.ts";
import { callRest, fetchText, formatRestName, hasRoute, OTHER_REQUESTS, recordRequests } from "./requests.ts";

export interface Job {
  vms: number;
  seed: number;
  rounds: number;
  limitMs: number;
  /** A regular expression for the names of the cases. */
  filter: string;
}

export interface Timing {
  name: string;
  wallMs: number;
  /** Of the agent's main thread. */
  cpuMs: number;
  /** Of the CLI. */
  clientMs: number;
  /** The most CPU time between two turns of its event loop. */
  blockMs: number;
  error?: string;
}

const job = JSON.parse(process.argv[2]!) as Job;
const isWanted = (name: string): boolean => new RegExp(job.filter).test(name);
const takeRequests = recordRequests();
const fixture = await openFixture(job.vms, job.seed);
const { cluster, state, callAsRoot } = fixture;
const { store } = cluster;
const { token } = await callAsRoot<{ token: string }>("CreateUserToken", { user: "boss", name: "rest" });
const ends: (() => unknown)[] = [];

/** Of the child processes that have ended: `cutime` and `cstime` in proc_pid_stat(5), in ticks of 10 ms. */
function readClientMs(): number {
  const fields = readFileSync("/proc/self/stat", "utf8").split(") ")[1]!.split(" ");
  return (Number(fields[13]) + Number(fields[14])) * 10;
}

/** A change before each round keeps caches from answering. @param work may return its own time in ms */
async function measure(name: string, work: () => Promise<number | void>, rounds = job.rounds): Promise<void> {
  const runs: Omit<Timing, "name">[] = [];
  let error: string | undefined;
  while (runs.length < rounds && error === undefined) {
    const vmId = state.vmIdByName.get("paused")!;
    for (const isOn of [true, false]) await store.propose({ type: "vm.protect", vmId, protected: isOn }, { actor: "bench" });
    const startCpu = process.threadCpuUsage();
    const startClientMs = readClientMs();
    let wallMs = 0;
    const blockMs = await measureBlock(async () => {
      const startMs = performance.now();
      const ownMs = await work().catch((thrown: Error) => void (error = thrown.message));
      wallMs = ownMs ?? performance.now() - startMs;
    });
    const { user, system } = process.threadCpuUsage(startCpu);
    runs.push({ wallMs, cpuMs: (user + system) / 1_000, clientMs: readClientMs() - startClientMs, blockMs });
  }
  const toMedian = (key: "wallMs" | "cpuMs" | "clientMs" | "blockMs"): number => median(runs.map((run) => run[key]));
  const timing: Timing = {
    name,
    wallMs: toMedian("wallMs"),
    cpuMs: toMedian("cpuMs"),
    clientMs: toMedian("clientMs"),
    blockMs: toMedian("blockMs"),
  };
  await new Promise((sent) => process.send!({ ...timing, error }, sent));
}

function runBinary(line: string): Promise<void> {
  const options = { env: fixture.env, cwd: fixture.directory, maxBuffer: 2 ** 30, timeout: job.limitMs, killSignal: "SIGKILL" } as const;
  return new Promise<Parameters<typeof requireSuccess>[1]>((resolve, reject) => {
    execFile(BINARY, fixture.toWords(line), options, (error, out, err) =>
      error?.killed === true ? reject(new Error("stopped at the time limit")) : resolve({ code: Number(error?.code ?? 0), out, err }),
    ).stdin!.end(STDIN);
  }).then((result) => requireSuccess(line, result));
}

async function measureCommands(): Promise<void> {
  const timed = new Set<string>();
  const measureRest = async (requests: readonly [name: string, request: object][]): Promise<void> => {
    for (const [method, request] of requests) {
      const name = formatRestName(method, request);
      if (!hasRoute(method) || timed.has(name)) continue;
      timed.add(name);
      await measure(name, () => callRest(fixture, token, method, request));
    }
  };
  await measureRest(Object.entries(OTHER_REQUESTS).filter(([name]) => isWanted(`rest ${name}`)));
  for (const line of await listCommandLines()) {
    if (!isWanted(`roost ${line}`)) continue;
    takeRequests();
    await measure(`roost ${line}`, () => runBinary(line));
    await measureRest(takeRequests().filter(([name]) => !(name in OTHER_REQUESTS)));
  }
}

async function measurePages(): Promise<void> {
  const urls = listPageUrls().filter((url) => isWanted(`page ${url}`));
  if (urls.length === 0) return;
  await writeUiBundle("dist");
  const origin = `https://127.0.0.1:${fixture.ports.web}`;
  const browser = await startBrowser({ teardown: (end) => void ends.push(end) });
  const { page } = await newTab(browser, origin);
  const { url: link } = await callAsRoot<{ url: string }>("CreateLoginLink", {});
  await page.goto(origin + new URL(link).pathname);
  await waitForRender(page);
  for (const url of urls)
    await measure(`page ${url}`, async () => {
      await page.goto(origin + fixture.toWords(url).join());
      const renderedMs = await waitForRender(page);
      // An open page would load again after the next change.
      await page.goto("about:blank");
      return renderedMs;
    });
}

async function waitUntil(isDone: () => boolean): Promise<void> {
  const deadlineMs = performance.now() + job.limitMs;
  while (!isDone()) {
    if (performance.now() > deadlineMs) throw new Error("stopped at the time limit");
    await sleep(20);
  }
}

async function drainOverRest(): Promise<void> {
  await fetchText(fixture, token, "POST /v1/nodes/n5/drain", "{}");
  await waitUntil(() => state.nodes.get(state.nodeIdByName.get("n5")!)!.state === "maintenance");
}

/** On another quarter of the VMs than the commands. */
async function runBulkOverRest(field: string): Promise<void> {
  const entries = [...state.vms.values()].filter(({ definition }) => definition.labels["batch"] === "b").map(({ id }) => ({ vm: id }));
  const { task, results } = JSON.parse(
    await fetchText(fixture, token, "POST /v1/bulk", JSON.stringify({ [field]: entries })),
  ) as RunBulkResponse__Output;
  const refused = results.find(({ error }) => error !== null);
  if (refused !== undefined) throw new Error(JSON.stringify(refused.error));
  await waitUntil(() => state.tasks.get(task)?.endedRevision !== null);
}

/** The leader's controllers run as in an agent, and the nodes answer each job at once. */
async function measureBulkActions(): Promise<void> {
  const cases = [
    ...BULK_LINES.map((line) => ({ name: `bulk ${line}`, work: () => runBinary(line) })),
    { name: "bulk rest DrainNode", work: drainOverRest },
    ...["stopVm", "startVm", "deleteVm"].map((field) => ({ name: `bulk rest RunBulk ${field}`, work: () => runBulkOverRest(field) })),
  ].filter(({ name }) => isWanted(name));
  if (cases.length === 0) return;
  await writeFile(join(fixture.directory, "export.yaml"), (await fixture.runCli("export vm")).out);
  const controllers = new Controllers({ clock: systemClock, log: silentLogger }).follow(store);
  // The store in memory has no heartbeats.
  for (const controller of fixture.controllers) if (controller.name !== "cut-off-controller") controllers.start(controller);
  controllers.start({ name: "nodes", duringReview: "runs", watches: ["tasks", "edges"], reconcile: fixture.runNodes });
  controllers.start({ name: "migrations", duringReview: "runs", watches: ["tasks"], reconcile: () => finishMigrations(fixture) });
  ends.push(() => controllers.stop());
  for (const { name, work } of cases) await measure(name, work, 1);
}

await measureCommands();
await measurePages();
await measureBulkActions();
for (const end of ends) await end();
await fixture.closeSite();
process.exit(0);
