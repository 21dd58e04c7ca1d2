/** Any node may send a frame of 8 MiB, and the consensus thread has a small heap. */
import { once } from "node:events";
import { Worker } from "node:worker_threads";
import t from "tap";
import { encodeFrame } from "../../../src/cluster/consensus/frames.ts";
import { HEAP_MIB } from "../../../src/daemon/parts/consensus.ts";
import { newMessage } from "../../../src/raft/core/message.ts";
import type { Entry } from "../../../src/raft/core/types.ts";

const HINT = "\u0007";
const RECEIVER = `
const { parentPort, workerData } = require("node:worker_threads");
const { decodeFrame } = require(workerData.src + "cluster/consensus/frames.ts");
const { checkSender } = require(workerData.src + "cluster/consensus/authorize-sender.ts");
try {
  const frame = decodeFrame(workerData.frame);
  parentPort.postMessage(frame.kind === "raft" ? checkSender({ peerId: 2, nodeId: "n2" }, frame.message) : null);
} catch (error) {
  parentPort.postMessage(error.fault?.kind ?? error.message);
}
`;

/** Returns why the frame is dropped. Rejects if the thread runs out of memory. */
async function receive(frame: Uint8Array): Promise<string | null> {
  const workerData = { src: `${import.meta.dirname}/../../../src/`, frame };
  const [verdict] = (await once(new Worker(RECEIVER, { eval: true, workerData, resourceLimits: HEAP_MIB }), "message")) as [string | null];
  return verdict;
}

const nest = (depth: number): string => "[".repeat(depth) + "]".repeat(depth);

function propose(count: number, data: Uint8Array): Uint8Array {
  const entries = Array.from<Entry>({ length: count }).fill({ term: 0, index: 0, kind: "normal", data });
  return encodeFrame({ kind: "raft", message: { ...newMessage("propose", 1, 2), entries } });
}

t.test("a frame that would fill the heap is dropped", async (t) => {
  t.equal(await receive(Buffer.from(HINT + nest(4_000_000))), "damaged", "deep JSON");
  t.equal(await receive(propose(2_000_000, new Uint8Array())), "damaged", "many entries");
  t.match(await receive(propose(1, Buffer.from(nest(3_000_000)))), /^dropped a proposal/, "a deep command");
});
