/** Real nodes in one test process: each with its consensus thread, LevelDB folders and mutual TLS on loopback. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { MessageChannel, Worker } from "node:worker_threads";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { newId, newSecret } from "../../../src/base/ids.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { TlsIdentity } from "../../../src/base/rpc/rpc.ts";
import { type Ca, buildChain, createCa, createKeyAndRequest, issueCertificate, NODE_TTL_MS } from "../../../src/cluster/certificates/ca.ts";
import { consensusPort } from "../../../src/cluster/consensus/thread/port.ts";
import type { ConsensusConfig } from "../../../src/cluster/consensus/thread/protocol.ts";
import { createMembershipController } from "../../../src/controllers/cluster/membership.ts";
import { Controllers } from "../../../src/cluster/controller.ts";
import { RaftStore } from "../../../src/cluster/raft-store.ts";
import { StateDb } from "../../../src/cluster/persistence/state-db.ts";
import { initialMembership } from "../../../src/model/cluster/membership.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import { readCheckpointFile } from "../../../src/raft/transport/checkpoint-file.ts";
import type { Peer } from "../../../src/raft/transport/links.ts";
import { findFreePorts } from "../free-ports.ts";
import { createToken } from "./commands.ts";

export interface TestNode {
  id: string;
  name: string;
  peerId: number;
  address: string;
  folder: string;
  identity: TlsIdentity;
  raftStore: RaftStore;
  worker: Worker;
  /** As kill -9 would: the thread ends at once, nothing is flushed. */
  kill(): Promise<void>;
  stop(): Promise<void>;
}

interface ClusterOptions {
  /** Of n1: it sends heartbeats through the keeper there. */
  keeperDataDir?: string;
  /** A tick is 20 ms. */
  electionTicks?: number;
}

export class TestCluster {
  readonly nodes: TestNode[] = [];
  readonly #root: string;
  readonly #ca: Ca;
  readonly #clusterId = newId();

  readonly #options: ClusterOptions;

  private constructor(root: string, ca: Ca, options: ClusterOptions) {
    this.#options = options;
    this.#root = root;
    this.#ca = ca;
  }

  static async create(count: number, options: ClusterOptions = {}): Promise<TestCluster> {
    const root = await mkdtemp(join(tmpdir(), "roost-replicas-"));
    const ca = await createCa({ clusterId: "test", nowMs: Date.now(), serial: newSecret(16) });
    const cluster = new TestCluster(root, ca, options);
    await cluster.#bootstrap();
    for (let i = 2; i <= count; i++) await cluster.join();
    return cluster;
  }

  async #bootstrap(): Promise<void> {
    const node = await this.#start({
      name: "n1",
      id: newId(),
      peerId: 1,
      address: `127.0.0.1:${await findFreePorts()}`,
      peers: [],
      bootstrap: true,
    });
    await node.raftStore.propose(
      {
        type: "cluster.init",
        level: PROGRAM_LEVEL,
        clusterId: this.#clusterId,
        name: "test",
        caCertificate: this.#ca.certificatePem,
        caKey: this.#ca.keyPem,
        node: { id: node.id, name: "n1", zone: "", labels: {}, apiAddress: "127.0.0.1:1", peerAddress: node.address, level: PROGRAM_LEVEL },
      },
      { actor: "test" },
    );
    await sayHello(node);
  }

  /** Lets one more node in; resolves when its state has its own row. */
  async join(): Promise<TestNode> {
    const name = `n${this.nodes.length + 1}`;
    const first = this.nodes[0]!.raftStore;
    const id = newId();
    const address = `127.0.0.1:${await findFreePorts()}`;
    const token = newId();
    await first.propose(createToken(token), { actor: "test" });
    const { peerId } = await first.propose(
      {
        type: "node.join",
        tokenId: token,
        secretHash: "hash",
        node: { level: PROGRAM_LEVEL, id, name, zone: "", labels: {}, apiAddress: `127.0.0.1:${peerlessPort(name)}`, peerAddress: address },
      },
      { actor: "test" },
    );
    const peers = [...first.view().nodes.values()].map((node) => ({ peerId: node.peerId, nodeId: node.id, address: node.peerAddress }));
    const node = await this.#start({ name, id, peerId: peerId ?? 0, address, peers, bootstrap: false });
    await first.propose({ type: "node.join-confirm", nodeId: id }, { actor: "test" });
    await until(node.raftStore, () => node.raftStore.view().nodes.has(id));
    await sayHello(node);
    return node;
  }

  /** Starts a stopped or killed node again on its folder. */
  async restart(old: TestNode): Promise<TestNode> {
    const at = this.nodes.indexOf(old);
    const node = await this.#start({ ...old, peers: [], bootstrap: false });
    this.nodes.splice(at, 1, node);
    this.nodes.pop();
    return node;
  }

  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()));
    await rm(this.#root, { recursive: true, force: true });
  }

  async #start(options: {
    name: string;
    id: string;
    peerId: number;
    address: string;
    peers: Peer[];
    bootstrap: boolean;
  }): Promise<TestNode> {
    const folder = join(this.#root, options.name);
    const db = await StateDb.open(`${folder}-state`);
    const loaded = await db.load();
    if (options.bootstrap) {
      loaded.position = { index: 1, term: 1, membership: initialMembership(1) };
      loaded.state.index = 1;
      db.write([], loaded.position);
      await db.sync(loaded.position);
    }
    const identity = await this.identity({ kind: "node", nodeId: options.id });
    const known = [...loaded.state.nodes.values()].map((node) => ({ peerId: node.peerId, nodeId: node.id, address: node.peerAddress }));
    const config: ConsensusConfig = {
      nodeId: options.id,
      peerId: options.peerId,
      generation: loaded.state.cluster?.generation ?? 1,
      logPath: `${folder}-raft`,
      inboxPath: `${folder}-checkpoints`,
      place: { listen: [options.address], address: options.address },
      moved: [],
      identity,
      peers: known.length > 0 ? known : options.peers,
      bootstrap: options.bootstrap,
      position: loaded.position,
      tickMs: 20,
      electionTicks: this.#options.electionTicks ?? 10,
      heartbeatTicks: 1,
      seed: options.peerId,
      level: 8,
      keeperDataDir: options.peerId === 1 ? (this.#options.keeperDataDir ?? null) : null,
      logLevel: process.env["ROOST_TEST_LOG"] === undefined ? "error" : "debug",
    };
    const { port1: killer, port2: killPort } = new MessageChannel();
    const worker = new Worker(new URL("consensus-thread.ts", import.meta.url), {
      workerData: { ...config, killPort },
      transferList: [killPort],
    });
    const ended = new Promise<void>((resolve) => worker.once("exit", () => resolve()));
    let stopLeading = (): void => {};
    const raftStore = new RaftStore(options.id, loaded, {
      worker: consensusPort(worker),
      soon: setImmediate,
      db,
      readCheckpoint: readCheckpointFile,
      clock: systemClock,
      log: silentLogger,
      newId,
      fatal: (error) => {
        throw error;
      },
    });
    await raftStore.start();
    const controllers = new Controllers({ clock: systemClock, log: silentLogger }).follow(raftStore);
    controllers.start(createMembershipController(raftStore, { canRead: () => true }, systemClock));
    stopLeading = () => controllers.stop();
    let over = false;
    const node: TestNode = {
      ...options,
      folder,
      identity,
      raftStore,
      worker,
      async kill() {
        if (over) return;
        over = true;
        stopLeading();
        raftStore.halt();
        killer.postMessage("kill");
        await ended;
        await db.close();
      },
      async stop() {
        over = true;
        stopLeading();
        await raftStore.stop();
        await worker.terminate();
      },
    };
    this.nodes.push(node);
    return node;
  }

  /** TLS files of a node or user, signed by this cluster's CA. */
  async identity(subject: Parameters<typeof issueCertificate>[2]["subject"]): Promise<TlsIdentity> {
    const { keyPem, requestPem } = await createKeyAndRequest();
    const leaf = await issueCertificate(this.#ca, requestPem, {
      subject,
      names: ["127.0.0.1"],
      nowMs: Date.now(),
      ttlMs: NODE_TTL_MS,
      serial: newSecret(16),
    });
    return { ca: this.#ca.certificatePem, cert: buildChain(leaf, this.#ca.certificatePem), key: keyPem };
  }
}

/** What the agent would say once it is ready. */
async function sayHello(node: TestNode): Promise<void> {
  const info = nodeInfo();
  await node.raftStore.propose(
    { type: "node.hello", nodeId: node.id, info, parkRevision: 0, apiAddress: "127.0.0.1:1", peerAddress: node.address },
    { actor: `node:${node.id}` },
  );
}

/** Resolves when the condition holds, looking again at each change of the store; rejects after the limit. */
export function until(raftStore: RaftStore, condition: () => boolean, limitMs = 15_000): Promise<void> {
  return new Promise((resolve, reject) => {
    const end = (error?: Error): void => {
      clearTimeout(limit);
      clearInterval(poll);
      unsubscribe();
      if (error === undefined) resolve();
      else reject(error);
    };
    const look = (): void => {
      if (condition()) end();
    };
    const limit = setTimeout(() => end(new Error(`not within ${limitMs} ms: ${condition.toString()}`)), limitMs);
    // Leadership and progress are no changes of the state: they are looked at as time goes by.
    const poll = setInterval(look, 20);
    const unsubscribe = raftStore.subscribe(look);
    look();
  });
}

function nodeInfo(): NodeInfo {
  return {
    bootId: "boot",
    level: PROGRAM_LEVEL,
    version: "test",
    driver: "simulated",
    hypervisor: "",
    arch: "x86_64",
    hardwareAccelerated: false,
    cpus: 4,
    cpuModel: "",
    memoryMib: 4_096,
    reserveMib: 0,
    guardian: "test",
    pools: [],
    bridges: [],
  };
}

/** Nobody listens there: these tests have no API. */
function peerlessPort(name: string): number {
  return 1 + Number(name.slice(1));
}
