/** A stalled main thread (garbage collection, a long plan) causes no election or lost acknowledgement. */
// @slow
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Worker } from "node:worker_threads";
import t from "tap";
import { systemClock } from "../../src/base/clock.ts";
import type { FromConsensus } from "../../src/cluster/consensus/thread/protocol.ts";
import { TestCluster, type TestNode, until } from "../support/cluster/raft-stores.ts";
import { createToken } from "../support/cluster/commands.ts";

const PAUSE_MS = 2_000;

/** A keeper of its own thread, as the real one is a process of its own: mints heartbeats and takes acknowledgements. */
const KEEPER = `
const { createServer } = require("node:net");
const { mkdirSync } = require("node:fs");
const { join } = require("node:path");
const { parentPort, workerData } = require("node:worker_threads");
mkdirSync(join(workerData, "run"), { recursive: true });
let seq = 0;
let heard = 0;
createServer((socket) => {
  let rest = "";
  // Whoever asked may be gone when its answer comes.
  socket.on("error", () => {});
  socket.on("data", (data) => {
    const lines = (rest + data).split("\\n");
    rest = lines.pop();
    for (const line of lines) {
      const { id, request } = JSON.parse(line);
      if (request.op === "ack") heard = request.seq;
      const answer = request.op === "beat" ? { ok: true, beat: { bootId: "b", nonce: "n", seq: ++seq, claimRevision: 0, heard } } : { ok: true, deadlineMs: 0 };
      socket.write(JSON.stringify({ id, answer }) + "\\n");
    }
  });
}).listen(join(workerData, "run", "keeper.sock"), () => parentPort.postMessage("listens"));
`;

t.test("a leader whose main thread is paused stays the leader, and keeps acknowledging heartbeats", async (t) => {
  const folder = await mkdtemp(join(tmpdir(), "roost-pause-"));
  const keeper = new Worker(KEEPER, { eval: true, workerData: folder });
  await new Promise((resolve) => keeper.once("message", resolve));
  // An election timeout of 0.8 to 1.6 s is shorter than the pause, and longer than a busy machine keeps a thread waiting.
  const cluster = await TestCluster.create(3, { keeperDataDir: folder, electionTicks: 40 });
  t.teardown(async () => {
    await cluster.close();
    await keeper.terminate();
    await rm(folder, { recursive: true, force: true });
  });
  const [n1] = cluster.nodes as [TestNode];
  await until(
    n1.raftStore,
    () =>
      n1.raftStore.leadership().leading && n1.raftStore.membership().voters.length === 3 && n1.raftStore.membership().outgoing.length === 0,
  );
  await until(n1.raftStore, () => n1.raftStore.beats().some((beat) => beat.nodeId === n1.id && beat.lastAckedMs !== null), 20_000);
  const { term } = n1.raftStore.leadership();

  const ackTimesMs = new Set<number>();
  n1.worker.on("message", (message: FromConsensus) => {
    if (message.kind !== "beats") return;
    for (const beat of message.beats) if (beat.nodeId === n1.id && beat.lastAckedMs !== null) ackTimesMs.add(beat.lastAckedMs);
  });
  const beganMs = systemClock.monotonicMs();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PAUSE_MS);
  const endedMs = systemClock.monotonicMs();

  await n1.raftStore.propose(createToken("after"), { actor: "test" });
  await n1.raftStore.read({ timeoutMs: 10_000 });
  for (const node of cluster.nodes) t.equal(node.raftStore.leadership().term, term, `${node.name} saw no election`);
  t.equal(n1.raftStore.leadership().leading, true);
  const within = [...ackTimesMs].filter((atMs) => atMs > beganMs && atMs < endedMs);
  // A heartbeat each 500 ms: four in two seconds, of which a busy machine may delay some.
  t.ok(within.length >= 2, `${within.length} acknowledgements while the main thread stood still`);
});
