/** A test cluster that takes uploads into a real folder. */
import { readFile } from "node:fs/promises";
import { findPoolByName } from "../../../src/model/pool/pool.ts";
import { parseUploadSource } from "../../../src/model/volume/volume.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import type { Uploads } from "../../../src/storage/pool.ts";
import { poolRow } from "../../storage/support.ts";
import { nodeInfo, type TestCluster } from "./cluster.ts";
import { createPool } from "../cluster/commands.ts";

export interface UploadDir {
  uploads: Uploads;
  /** Where the pieces began that came to the node. */
  offsets: number[];
  /** Called after each call. What it throws is the answer. */
  after: () => void;
  /** What the task of the last import will find on the node. */
  arrived: () => Promise<Buffer>;
}

export async function acceptUploads({ store, nodeIds: [nodeId = ""], server }: TestCluster, folder: string): Promise<UploadDir> {
  const { uploads } = await openPool(poolRow(folder), { nodeId: "a", mayInitialise: true });
  if (uploads === undefined) throw new Error("a folder takes uploads");
  const taken: UploadDir = {
    uploads,
    offsets: [],
    after: () => {},
    async arrived() {
      const volume = [...store.view().volumes!.values()].at(-1)!;
      const { name, bytes } = parseUploadSource(volume.source)!;
      const at = await uploads.get(name, { bytes, checksum: volume.checksum ?? null });
      if (!("path" in at)) throw new Error("expected a file");
      return await readFile(at.path);
    },
  };
  server.subsystems.volumes.upload = async ({ name, ...piece }) => {
    if (piece.data.length > 0) taken.offsets.push(piece.offset);
    const received = await uploads.add(name, piece);
    taken.after();
    return received;
  };
  server.subsystems.volumes.dropUpload = (_pool, name) => uploads.drop(name);
  if (findPoolByName(store.view(), "default") !== undefined) return taken;
  const pools = [{ poolId: "default", available: true, problem: "", totalBytes: 2 ** 34, freeBytes: 2 ** 33 }];
  const info = nodeInfo({ pools });
  const pool = { id: "default", name: "default", kind: "dir", path: folder, shared: true };
  await store.propose(createPool(pool), { actor: "test" });
  await store.propose({ type: "node.info", nodeId, info }, { actor: `node:${nodeId}` });
  return taken;
}
