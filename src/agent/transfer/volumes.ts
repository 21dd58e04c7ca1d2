/** Reads volumes wherever they are stored, and serves this node's volumes to the nodes that have a reason to read them. */
import { denied, unavailable } from "../../base/errors.ts";
import type { RpcClient } from "../../base/rpc/client.ts";
import type { Store } from "../../cluster/store.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { groupImageCopies } from "../../model/image/image.ts";
import type { View } from "../../model/view.ts";
import { isExpected, runInBackground } from "../../base/failures.ts";
import { mayReadVolume } from "../../model/volume/access.ts";
import { type Volume, volumeName, volumeNodeId } from "../../model/volume/volume.ts";
import type { OpenDisk, ReadableDisk } from "../../storage/copy/disk-reader.ts";
import { exportVolume } from "../../storage/copy/export.ts";
import type { RemoteFile, StoragePool } from "../../storage/pool.ts";
import type { Pools } from "../vm/disks/disks.ts";
import type { Offer, Tunnel, Tunnels } from "./transport.ts";
import { expectStored, expectVolume, findMeasured } from "../../model/volume/expected-file.ts";
import { openFile, openVolume } from "../../storage/open-volume.ts";

export interface VolumeTransferDeps {
  nodeId: string;
  store: Pick<Store, "view" | "subscribe">;
  transport: Tunnels;
  pools(): Promise<Pools>;
  /** A client that calls the node as this one. */
  connect(node: Node): RpcClient;
}

export interface ExportRequest {
  volumeId: string;
  /** The bytes of an image's file over HTTP, which its checksum covers, instead of the disk's content over NBD. */
  asFile: boolean;
}

interface ExportGrant {
  ticket: string;
  /** Empty for a file. */
  exportName: string;
  sizeBytes: number;
}

const CALL_TIMEOUT_MS = 30_000;
/** Each one may be a process. More than a node's job slots allow. */
const MAX_EXPORTS_PER_NODE = 32;

export class VolumeTransfers {
  readonly #deps: VolumeTransferDeps;
  readonly #exports = new Set<{ peerId: string }>();

  constructor(deps: VolumeTransferDeps) {
    this.#deps = deps;
  }

  /** Throws `not-found` if the file is missing, and `unavailable` if its node or pool is. */
  async open(volume: Volume, signal: AbortSignal): Promise<OpenDisk> {
    const { nodeId, store } = this.#deps;
    const ownerId = volumeNodeId(store.view(), volume) ?? nodeId;
    if (ownerId === nodeId) return { ...(await this.#locate(volume, signal)), close: () => Promise.resolve() };
    const owner = store.view().nodes.get(ownerId);
    if (owner === undefined || !isResponsive(owner))
      throw unavailable(
        "volume-unreachable",
        `volume ${volumeName(volume)} is stored on node ${owner?.name ?? ownerId}, which is not reachable`,
      );
    const { tunnel, exportName, sizeBytes } = await this.#request(owner, { volumeId: volume.id, asFile: false }, signal);
    return { location: { kind: "nbd", socketPath: tunnel.socketPath, exportName, format: "raw" }, sizeBytes, close: () => tunnel.close() };
  }

  /** Opens the file of the volume's image on the first other node that serves it. Throws `unavailable` if none is reachable. */
  openImage(volume: Volume, signal: AbortSignal): Promise<RemoteFile> {
    const open = async ({ id }: Volume, node: Node) => (await this.#request(node, { volumeId: id, asFile: true }, signal)).tunnel;
    return tryImageCopies(this.#deps.store.view(), volume, open, { isVerified: volume.checksum !== undefined });
  }

  /**
   * Serves a volume until the other node disconnects or no longer has a reason to read it. The caller has brought the state up to date.
   * @param peerId the node whose certificate was used for the call
   */
  async export(peerId: string, { volumeId, asFile }: ExportRequest): Promise<ExportGrant> {
    const { store } = this.#deps;
    const findAllowed = (): Volume | undefined => {
      const volume = store.view().volumes.get(volumeId);
      return volume !== undefined && mayReadVolume(store.view(), peerId, volume) ? volume : undefined;
    };
    const volume = findAllowed();
    if (volume === undefined) throw denied("volume-not-assigned", `the calling node has no job that reads volume ${volumeId}`);
    // Local pools have the same name on every node, so a file of that name may well exist here.
    if (volumeNodeId(store.view(), volume) !== this.#deps.nodeId)
      throw unavailable("volume-not-here", `volume ${volumeName(volume)} is not stored on this node`);
    if ([...this.#exports].filter((other) => other.peerId === peerId).length >= MAX_EXPORTS_PER_NODE)
      throw unavailable("too-many-transfers", `the calling node is already reading ${MAX_EXPORTS_PER_NODE} volumes from this node`);

    const entry = { peerId };
    const revoked = new AbortController();
    const unsubscribe = store.subscribe(() => findAllowed() === undefined && revoked.abort(denied("job-ended", "the job has ended")));
    const release = (): void => {
      unsubscribe();
      this.#exports.delete(entry);
    };
    this.#exports.add(entry);
    try {
      const options = { peerId, signal: revoked.signal };
      const { offer, ...grant } = asFile ? await this.#offerFile(volume, options) : await this.#offerDisk(volume, options);
      onClosed(offer, release);
      return { ticket: offer.ticket, ...grant };
    } catch (error) {
      release();
      throw error;
    }
  }

  async #offerFile(volume: Volume, options: { peerId: string; signal: AbortSignal }) {
    if (volume.image === undefined) throw denied("not-an-image", `volume ${volumeName(volume)} is not an image`);
    const path = await openFile(await this.#requirePool(volume), expectVolume(volume));
    return { offer: await this.#deps.transport.offerFile(path, options), exportName: "", sizeBytes: 0 };
  }

  async #offerDisk(volume: Volume, options: { peerId: string; signal: AbortSignal }) {
    const { transport } = this.#deps;
    const { location, sizeBytes } = await this.#locate(volume, options.signal);
    const served = await exportVolume(location, { signal: options.signal });
    try {
      const offer = await transport.offer(served.address.socketPath, options);
      onClosed(offer, () => runInBackground("closing an export", served.close()));
      return { offer, exportName: served.address.exportName, sizeBytes };
    } catch (error) {
      await served.close();
      throw error;
    }
  }

  async #request(node: Node, request: ExportRequest, signal: AbortSignal): Promise<Omit<ExportGrant, "ticket"> & { tunnel: Tunnel }> {
    using client = this.#deps.connect(node);
    const { ticket, ...grant } = await client.call("InternalDiskService", "ExportVolume", request, { timeoutMs: CALL_TIMEOUT_MS, signal });
    // The name becomes part of an address that qemu-img parses.
    if (!/^\w*$/.test(grant.exportName)) throw unavailable("invalid-export", `node ${node.name} sent an invalid export name`);
    return { ...grant, tunnel: await this.#deps.transport.connect(ticket, { peerId: node.id, signal }) };
  }

  async #locate(volume: Volume, signal: AbortSignal): Promise<ReadableDisk> {
    const pool = await this.#requirePool(volume);
    // Disks that roost does not manage may be based on an imported file.
    const mayBeBase = volume.role.kind === "imported" && findMeasured(volume)?.overlay === undefined;
    return await openVolume(pool, expectStored(this.#deps.store.view(), volume), { exclusive: false, mayBeBase }, { signal });
  }

  /** Not `not-found`, which callers take to mean that the file does not exist. */
  async #requirePool({ pool: name }: Volume): Promise<StoragePool> {
    const pool = (await this.#deps.pools()).get(name);
    if (pool === undefined) throw unavailable("pool-unavailable", `pool ${name} is not available on the node that stores the volume`);
    return pool;
  }
}

/**
 * Returns the first copy of the volume's image that can be opened. A non-voter could pass off anything as its copy, so that is the last resort,
 * unless the caller verifies what it reads.
 */
export async function tryImageCopies<T>(
  view: View,
  { image = "" }: Volume,
  open: (copy: Volume, node: Node) => Promise<T>,
  { isVerified = false } = {},
): Promise<T> {
  const reachable = (groupImageCopies(view).get(image) ?? []).flatMap((copy) => {
    const node = view.nodes.get(copy.nodeId ?? "");
    return copy.state === "ready" && node !== undefined && isResponsive(node) ? { copy, node } : [];
  });
  const { trusted = [], others = [] } = Object.groupBy(reachable, ({ copy, node }) =>
    isVerified || copy.copy !== true || node.role === "voter" ? "trusted" : "others",
  );
  const failures: unknown[] = [];
  for (const sources of [trusted, others]) {
    if (!failures.every((failure) => isExpected(failure, ["not-found", "pool-unavailable"]))) break;
    for (const { copy, node } of sources) {
      try {
        return await open(copy, node);
      } catch (error) {
        failures.push(error);
      }
    }
  }
  throw failures.at(-1) ?? unavailable("image-unreachable", `cannot reach any node that has image ${image}`);
}

function onClosed({ closed }: Offer, cleanup: () => void): void {
  if (closed.aborted) cleanup();
  else closed.addEventListener("abort", cleanup);
}
