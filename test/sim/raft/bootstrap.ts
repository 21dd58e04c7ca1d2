/** The disks of a cluster that was founded before the run begins: every voter has the same state, and a log that begins after it. */
import type { JoiningNode } from "../../../src/state/node/commands.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { StateDb } from "../../../src/cluster/persistence/state-db.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import { LevelLog } from "../../../src/raft/storage/leveldb.ts";
import type { Peer } from "../../../src/raft/transport/links.ts";
import { applyStrict } from "../../support/cluster/apply.ts";
import type { Command } from "../../../src/state/commands.ts";
import { State } from "../../../src/state/state.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { SimDisk } from "./disk.ts";
import { EventQueue } from "../event-queue.ts";
import { SimThread } from "./thread.ts";
import { createToken } from "../../support/cluster/commands.ts";

export const TOKEN = { id: "token", secretHash: "hash" };

export function simPeer(number: number): Peer {
  return { peerId: number, nodeId: `node-${number}`, address: `10.0.0.${number}:7000` };
}

export function joiningNode(peer: Peer): JoiningNode {
  return {
    level: PROGRAM_LEVEL,
    id: peer.nodeId,
    name: `n${peer.peerId}`,
    zone: "",
    labels: {},
    apiAddress: `10.0.0.${peer.peerId}:7001`,
    peerAddress: peer.address,
  };
}

const NODE_INFO: NodeInfo = {
  bootId: "boot",
  level: PROGRAM_LEVEL,
  version: "sim",
  driver: "simulated",
  hypervisor: "",
  arch: "x86_64",
  hardwareAccelerated: false,
  cpus: 4,
  cpuModel: "",
  memoryMib: 4_096,
  reserveMib: 0,
  guardian: "sim",
  pools: [],
  bridges: [],
};

export function helloCommand(peer: Peer): Command {
  return {
    type: "node.hello",
    nodeId: peer.nodeId,
    info: NODE_INFO,
    parkRevision: 0,
    apiAddress: "10.0.0.1:7001",
    peerAddress: peer.address,
  };
}

/** By number of voters: the same for every seed. */
const made = new Map<number, Promise<SimDisk>>();

export function bootstrapDisk(voters: number): Promise<SimDisk> {
  const disk = made.get(voters) ?? found(voters);
  made.set(voters, disk);
  return disk;
}

async function found(voters: number): Promise<SimDisk> {
  const peers = Array.from({ length: voters }, (_, i) => simPeer(i + 1));
  const members = { voters: peers.map((peer) => peer.peerId), outgoing: [], learners: [], learnersNext: [], autoLeave: false };
  const state = new State();
  let index = 1;
  const run = (command: Command, origin = "node-1"): void => {
    const envelope = { requestId: `found ${index}@1800000000000`, origin, atMs: 1_800_000_000_000, actor: "sim", term: 0, command };
    const { outcome } = applyStrict(state, envelope, { index: ++index, term: 1 });
    if (!outcome.ok) throw new Error(`founding failed: ${JSON.stringify(outcome.fault)}`);
  };
  const first = peers[0]!;
  run({
    type: "cluster.init",
    level: PROGRAM_LEVEL,
    clusterId: "cluster",
    name: "sim",
    caCertificate: "",
    caKey: "",
    node: joiningNode(first),
  });
  run(createToken(TOKEN.id, { ...TOKEN, ttlMs: 1e9, uses: 100 }));
  run({ type: "setting.set", key: "bench.enabled", value: "true" });
  for (const peer of peers.slice(1)) {
    run({ type: "node.join", tokenId: TOKEN.id, secretHash: TOKEN.secretHash, node: joiningNode(peer) });
    run({ type: "node.join-confirm", nodeId: peer.nodeId });
  }
  for (const [key, row] of state.nodes) state.write({ table: "nodes", key, row: { ...row, role: "voter" } });
  for (const peer of peers) run(helloCommand(peer), peer.nodeId);

  const queue = new EventQueue();
  const disk = new SimDisk(queue, seededRandom(1), {});
  const thread = new SimThread(queue, () => {});
  const position = { index, term: 1, membership: members };
  const write = async (): Promise<void> => {
    const db = new StateDb(disk.openState(thread), "state");
    db.write([...state.rows()], position);
    await db.sync(position);
    await db.close();
    const bootstrap = { index, term: 1, confState: members };
    const log = await LevelLog.fromDatabase(disk.openLog(thread), disk.openMark(thread), "raft", { bootstrap });
    await log.close();
  };
  let ended = false;
  const work = write().finally(() => (ended = true));
  await queue.drainUntil(60_000, () => ended);
  await work;
  return disk;
}
