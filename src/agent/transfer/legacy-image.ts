/** Reads an image through the API of a node at feature level 4, which has no bulk transport. Delete it when that level is no longer supported. */
import { once } from "node:events";
import type { RpcClient } from "../../base/rpc/client.ts";
import type { RemoteFile } from "../../storage/pool.ts";
import { createFileServer } from "./file-server.ts";

export async function openLegacyImage(client: RpcClient, volumeId: string, socketPath: string): Promise<RemoteFile> {
  const server = createFileServer((from, signal) => client.watch("ImageService", "DownloadImage", { volume: volumeId, from }, { signal }));
  await once(server.listen(socketPath), "listening");
  return {
    socketPath,
    close() {
      server.close().closeAllConnections();
      client.close();
      return Promise.resolve();
    },
  };
}
