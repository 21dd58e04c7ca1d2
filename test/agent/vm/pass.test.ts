import t from "tap";
import { computeNextPassMs, listLostWithHost, type Observation } from "../../../src/agent/vm/pass.ts";
import { CommandLog } from "../../state/log.ts";

t.test("a node with a queued migration polls, because the end of another node's migration does not wake it", async (t) => {
  const idle = { host: { isBlind: false, paused: { againMs: Infinity } }, domains: [], jobs: new Map(), cache: new Map(), nowMs: 1_000 };
  const getNextPassMs = (...queued: string[]): number =>
    computeNextPassMs({ ...idle, queuedMigrations: new Set(queued) } as unknown as Observation);
  t.equal(getNextPassMs(), Infinity);
  t.equal(getNextPassMs("v"), 3_000);
});

t.test("after a reboot, every VM that was running was lost with its host, unless it had been shut down", async (t) => {
  const log = CommandLog.withNodes(2, { memoryMib: 8_192, cpus: 8 });
  log.running("default", "n2");
  log.running("never", "n2", { restart: "never" });
  log.running("no-ha", "n2", { ha: { enabled: false, priority: 0, onQuorumLoss: "stop" } });
  for (const id of ["shutdown", "host"]) log.running(id, "n2");
  log.create("starting");
  log.place("starting", "n2");
  log.done("starting", "configure");
  log.sent("starting");
  log.suspect("n2");
  const missedEnds = new Map(["shutdown", "host"].map((cause) => [cause, { gone: { cause } }]));
  const observed = { host: { isBlind: false, missedEnds }, nodeId: "n2", vms: log.state.vms, domains: [] };
  const list = (hasRebooted: boolean): string[] =>
    listLostWithHost({ ...observed, hasRebooted } as unknown as Observation).map(({ id }) => id);
  t.same(list(true).toSorted(), ["default", "never", "no-ha"]);
  t.same(list(false), []);
});
