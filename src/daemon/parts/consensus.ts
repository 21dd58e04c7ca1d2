/** Starts the consensus thread and the store, its main-thread counterpart. All other parts access the state through the store. */
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { commitDuration, fsyncDuration, stallTakeovers } from "../../api/latency.ts";
import { precondition } from "../../base/errors.ts";
import { newId, newSecret } from "../../base/ids.ts";
import { startWorker } from "../../base/process/worker.ts";
import { consensusPort } from "../../cluster/consensus/thread/port.ts";
import type { ConsensusConfig } from "../../cluster/consensus/thread/protocol.ts";
import { caSigner, publishVoterProofs, signGeneration, whenProofAvailable } from "../../cluster/secrets/proofs.ts";
import { updateIdentity, type Identity } from "../../cluster/joining/identity.ts";
import { PendingRequests } from "../../cluster/pending-reads.ts";
import { RaftStore } from "../../cluster/raft-store.ts";
import { ELECTION_TICKS } from "../../model/ha/timing.ts";
import { defaultPool } from "../../model/pool/pool.ts";
import { reclaimSpace, readCheckpointFile } from "../../raft/transport/checkpoint-file.ts";
import type { LinkAddresses } from "../../raft/transport/links.ts";
import type { LinkStatus } from "../../raft/transport/paths.ts";
import { PROGRAM_LEVEL } from "../../state/feature-levels.ts";
import { buildDefaultNetwork } from "../startup/default-network.ts";
import { SCRATCH_DIRS } from "../host/data-directory.ts";
import type { PartContext } from "./context.ts";
import { checkRaft } from "./health-checks.ts";
import type { LoadedState } from "./state.ts";
import { asRoostError } from "../../base/errors.ts";
import { runInBackground } from "../../base/failures.ts";

/** In Raft ticks. */
const HEARTBEAT_TICKS = 1;

/** Consensus needs little; a small heap keeps its garbage collections short. */
export const HEAP_MIB = { maxOldGenerationSizeMb: 128, maxYoungGenerationSizeMb: 12 };

export interface Consensus {
  store: RaftStore;
  /** Resolves when the node takes part in the cluster. The keeper must run, because it holds the deadlines that the heartbeats renew. */
  start(): Promise<void>;
  /** Listens for peers on the address and announces it. Throws `precondition` if an address is unusable. */
  listenPeers(place: LinkAddresses): Promise<void>;
  /** Also listens for peers at those of these addresses that can be used. */
  listenOnLinks(addresses: string[]): void;
  /** Has the node tried at this host:port too, as if it had announced it. */
  suggestAddress(nodeId: string, address: string): void;
  /** The links that are down to some peer. */
  listLinkFailures(): readonly LinkStatus[];
  onLinkFailures(listener: () => void): void;
  /** Resolves when other nodes report that this one was removed. */
  removed: Promise<void>;
  /** Tells the thread to collect garbage while the agent is idle. */
  collectGarbage(): void;
}

/** The thread starts reading its log immediately. */
export async function openConsensus(context: PartContext, loaded: LoadedState, bootId: string): Promise<Consensus> {
  const { config, identity, certificate, stopping, clock, log, fatal } = context;
  const inboxPath = join(config.data, SCRATCH_DIRS.receivedCheckpoints);
  await reclaimSpace(inboxPath);
  const threadConfig = consensusConfig(context, loaded, inboxPath);
  const worker = startWorker("consensus", threadConfig, HEAP_MIB);
  worker.on("error", fatal);
  const port = consensusPort(worker);
  const store = new RaftStore(identity.nodeId, loaded, {
    worker: port,
    soon: setImmediate,
    db: loaded.db,
    async *readCheckpoint(path) {
      yield* readCheckpointFile(path);
      // The state now has these rows. Keeping a copy would waste memory, and retain rows that the state later deletes.
      await rm(path, { force: true });
    },
    clock,
    log: log.child("store"),
    newId,
    // It becomes a finding, and is retried, like any other unhandled error.
    onListenerError: (thrown) => runInBackground("a listener of the state", Promise.reject(asRoostError(thrown))),
    boot: { id: bootId, staysOut: (leftOut) => void updateIdentity(config.data, { leftOut }).catch(fatal) },
    onCommit: (seconds) => commitDuration.observe(seconds),
    fatal,
  });
  context.components.add("raft", () => checkRaft(store));
  certificate.onChange((tls) => port.postMessage({ kind: "identity", identity: tls }));
  const placings = new PendingRequests<string | null>();
  let linkFailures: readonly LinkStatus[] = [];
  let onLinkFailures = (): void => {};
  const removed = new Promise<void>((resolve) => {
    port.on("message", (message) => {
      if (message.kind === "placed") placings.resolve(message.id, message.problem);
      if (message.kind === "fsyncs") for (const seconds of message.seconds) fsyncDuration.observe(seconds);
      if (message.kind === "taking-over") stallTakeovers.inc();
      if (message.kind === "link-failures") {
        linkFailures = message.failures;
        onLinkFailures();
      }
      if (message.kind === "removed") resolve();
    });
  });
  return {
    store,
    removed,
    async start() {
      stopping.onStop(async () => {
        await store.stop();
        await worker.terminate();
      });
      await store.start();
      if (threadConfig.generation > 1 && threadConfig.generationProof === undefined)
        stopping.onStop(whenProofAvailable(store, context.vault, (proof) => port.postMessage({ kind: "generation-proof", proof })));
      stopping.onStop(publishVoterProofs(store, caSigner(context.vault), (proof) => port.postMessage({ kind: "voter-proof", proof })));
      if (identity.founding !== null) await initCluster(context, identity.founding, store);
    },
    async listenPeers(place) {
      const problem = await placings.send((id) => port.postMessage({ kind: "place", id, place }));
      if (problem !== null) throw precondition("transfer-failed", problem);
    },
    listenOnLinks: (addresses) => port.postMessage({ kind: "listen-on-links", addresses }),
    suggestAddress: (nodeId, address) => port.postMessage({ kind: "peer-address", nodeId, address }),
    listLinkFailures: () => linkFailures,
    onLinkFailures: (listener) => void (onLinkFailures = listener),
    collectGarbage: () => port.postMessage({ kind: "tidy" }),
  };
}

function consensusConfig(
  { config, identity, vault }: PartContext,
  { state, position, bootstrap }: LoadedState,
  inboxPath: string,
): ConsensusConfig {
  const known = [...state.nodes.values()].map((node) => ({ peerId: node.peerId, nodeId: node.id, address: node.peerAddress }));
  const proof = signGeneration(state, vault);
  return {
    nodeId: identity.nodeId,
    peerId: identity.peerId,
    generation: state.cluster?.generation ?? identity.generation ?? 1,
    level: PROGRAM_LEVEL,
    ...(proof === undefined ? {} : { generationProof: proof }),
    ...(identity.leftOut === undefined ? {} : { leftOut: identity.leftOut }),
    logPath: join(config.data, "raft"),
    inboxPath,
    place: { listen: [identity.peerListen], address: identity.peerAddress },
    moved: identity.moved ?? [],
    identity: identity.tls,
    peers: known.length > 0 ? known : identity.peers,
    bootstrap,
    position,
    tickMs: Number(config.raftTickMs),
    electionTicks: ELECTION_TICKS,
    heartbeatTicks: HEARTBEAT_TICKS,
    seed: new DataView(newSecret(4).buffer).getUint32(0),
    keeperDataDir: config.data,
    logLevel: config.logLevel === "debug" ? "debug" : "info",
  };
}

/** Proposes the cluster's first command, which moves the CA key from the identity file into the state. */
async function initCluster(
  { config, identity, log }: PartContext,
  secrets: NonNullable<Identity["founding"]>,
  store: RaftStore,
): Promise<void> {
  const { clusterId, clusterName, nodeId, name, zone, labels, apiAddress, peerAddress, tls } = identity;
  const node = { id: nodeId, name, zone, labels, apiAddress, peerAddress, level: PROGRAM_LEVEL };
  if (store.view().cluster === null) {
    const network = await buildDefaultNetwork(peerAddress, log);
    const founding = { clusterId, name: clusterName, caCertificate: tls.ca, ...secrets, node, level: PROGRAM_LEVEL };
    await store.propose(
      { type: "cluster.init", ...founding, ...(network === null ? {} : { network }), pool: defaultPool(newId()) },
      { actor: `node:${nodeId}` },
    );
  }
  await updateIdentity(config.data, { founding: null });
}
