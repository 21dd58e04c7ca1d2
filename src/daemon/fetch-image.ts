/** Reads an image from another node that has it. */
import { unavailable } from "../base/errors.ts";
import { createClient } from "../base/rpc/client.ts";
import type { TlsIdentity } from "../base/rpc/rpc.ts";
import { isResponsive } from "../model/node/node.ts";
import { groupImageCopies } from "../model/storage/image.ts";
import type { Volume } from "../model/storage/volume.ts";
import type { View } from "../model/view.ts";
import type { FilePart } from "../storage/pool.ts";

/** Throws `unavailable` if no such node is reachable. */
export async function* readImage(
  view: View,
  tls: TlsIdentity,
  { image = "" }: Volume,
  from: number,
  signal: AbortSignal | undefined,
): AsyncGenerator<FilePart> {
  for (const { id, state, nodeId } of groupImageCopies(view).get(image) ?? []) {
    const node = view.nodes.get(nodeId ?? "");
    if (state !== "ready" || node === undefined || !isResponsive(node)) continue;
    const client = createClient({ endpoints: [node.apiAddress], tls, serverName: node.id });
    try {
      yield* client.watch("ImageService", "DownloadImage", { volume: id, from }, signal === undefined ? {} : { signal });
      return;
    } finally {
      client.close();
    }
  }
  throw unavailable(`cannot reach any node that has image ${image}`);
}
