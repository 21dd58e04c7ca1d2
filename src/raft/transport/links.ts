/**
 * The links between nodes carry frames of bytes on lanes, on a best-effort basis. A frame may be lost, duplicated or late, but never altered.
 * The sender is identified by its certificate, not by what it claims.
 */

import type { TlsIdentity } from "../../base/rpc/rpc.ts";

/**
 * `log` carries appends and offers of checkpoints; the checkpoints themselves have connections of their own. `beat` carries what must not
 * wait behind appends: votes, Raft's heartbeats, claim renewals.
 */
export type Lane = "log" | "beat";

export interface Peer {
  peerId: number;
  nodeId: string;
  /** host:port */
  address: string;
  /** The node's zone; absent if not known. */
  zone?: string;
}

export interface CheckpointRequest {
  /** The checkpoint's id, as it was offered. */
  id: string;
  /** Number of the first chunk that is wanted. */
  fromChunk: number;
}

export interface CheckpointChunk {
  bytes: Uint8Array<ArrayBuffer>;
  /** CRC-32 of all chunks' bytes up to the end of this one. */
  crc: number;
}

/** A checkpoint's chunk as it is sent. Without bytes it is the end mark: the one before was the last. */
export interface WireChunk extends CheckpointChunk {
  id: string;
  number: number;
}

/** A checkpoint that is being received, whole chunks only. */
export interface ReceivedCheckpoint {
  readonly chunks: number;
  readonly bytes: number;
  /** CRC-32 of all chunks so far. */
  readonly crc: number;
  append(chunk: CheckpointChunk): Promise<void>;
  /**
   * Call this after the last chunk. Makes the checkpoint durable and returns its path.
   * @throws RoostError `damaged` if the checksum differs.
   */
  finish(crc: number): Promise<string>;
  /** Closes the file so that the transfer can resume later. */
  close(): Promise<void>;
  /** Deletes the file. */
  discard(): Promise<void>;
}

/** The place where checkpoints are received, one at a time. An unfinished one survives a restart. */
export interface CheckpointInbox {
  /** Opens what was received of this checkpoint so far, and deletes what was received of others. */
  open(id: string): Promise<ReceivedCheckpoint>;
  /** Deletes all files. */
  clear(): Promise<void>;
}

export interface PeerLinks {
  /** Returns false if the frame was dropped at once, because the peer is unknown or its queue is full. */
  send(peerId: number, lane: Lane, payload: Uint8Array): boolean;
  /**
   * Fetches a checkpoint's chunks, at the pace of the caller's loop.
   * @throws RoostError `not-found` if the peer does not have it; any other: the link broke.
   */
  fetchCheckpoint(peerId: number, request: CheckpointRequest, signal: AbortSignal): AsyncIterable<WireChunk>;
  /** Replaces the known peers, with which frames are exchanged, and the ids of removed nodes, which are told so. */
  setPeers(peers: readonly Peer[], removed: ReadonlySet<string>): void;
  /** Uses another certificate for new connections. Open ones are unaffected. */
  updateIdentity(identity: TlsIdentity): void;
  /** Shows this proof of the cluster generation from now on (generation.ts). */
  setProof(proof: string): void;
  /**
   * Listens at these addresses and no others, and tells other nodes the new address from now on.
   * @throws RoostError `precondition` if this node cannot listen there.
   */
  listen(addresses: LinkAddresses): Promise<void>;
  close(): Promise<void>;
}

export interface LinkAddresses {
  /** Each is host:port. */
  listen: readonly string[];
  /** This node's advertised host:port. */
  address: string;
}

export interface LinkEvents {
  onFrame(from: Peer, payload: Uint8Array): void;
  /**
   * A node asks for a checkpoint. The iteration ends early if the node goes away.
   * @throws RoostError to refuse.
   */
  onCheckpointRequest(nodeId: string, request: CheckpointRequest): AsyncIterable<WireChunk>;
  /** A node announces its address. Called for each stream that it opens. */
  onAddress?(nodeId: string, address: string): void;
  /** A node proved that there is a later cluster generation, so the cluster was recovered without this node. */
  onNewerGeneration?(generation: number): void;
  /** The stream to the peer broke. Frames on their way may be lost. */
  onBroken(peer: Peer): void;
  /**
   * The stream to the peer broke, and its address now refuses connections. So its process has exited, or a middlebox is refusing on its behalf.
   * Called at most a few times per broken stream, and never for a peer that merely times out.
   */
  onGone(peer: Peer): void;
  /** The peer says that this node was removed from the cluster. */
  onRemoved(peer: Peer): void;
}
