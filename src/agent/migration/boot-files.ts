/**
 * Takes a kernel and an initrd in a local pool along in a live migration. QEMU reads them again on the target, and so does every later start.
 * The source keeps its files, and the target never replaces one, because other VMs may boot them. For the same reason, it accepts a new file
 * only from a voter: the state has no checksum of such a file.
 */
import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { deferAsync } from "../../base/defer.ts";
import { invalid, precondition, unavailable } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { lstat, open } from "../../base/files/no-follow.ts";
import { type Infer, object, text, wholeNumber } from "../../base/schema.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { listLocalBootFiles } from "../../model/volume/disk-transfer.ts";
import { computeChecksum } from "../../storage/images/checksum.ts";
import { parseVolumeReference } from "../../storage/names.ts";
import { MAX_BOOT_FILE_BYTES } from "../../storage/staging.ts";
import type { Tunnels } from "../transfer/transport.ts";
import { type Pools, requirePool } from "../vm/disks/disks.ts";
import { requireSpaceFor } from "../volume/new-file.ts";
import { nodeName } from "../../model/node/name.ts";
import { expectNewFile, expectSource, getNodeId } from "../../model/volume/expected-file.ts";
import { openFile } from "../../storage/open-volume.ts";

export const bootFileSchema = object({
  reference: text,
  sizeBytes: wholeNumber,
  sha256: text,
  /** Of a tunnel that serves it over HTTP. */
  ticket: text,
});

export type BootFile = Infer<typeof bootFileSchema>;

/** The other node of the migration. */
interface Peer {
  transport: Tunnels;
  peerId: string;
  signal: AbortSignal;
}

export interface BootFileCarrier {
  offerBootFiles(vm: Vm, peer: Peer): Promise<BootFile[]>;
  receiveBootFiles(vm: Vm, offered: readonly BootFile[], peer: Peer): Promise<void>;
}

export async function offerBootFiles(view: View, vm: Vm, pools: Pools, { transport, ...peer }: Peer): Promise<BootFile[]> {
  const offered: BootFile[] = [];
  for (const reference of listLocalBootFiles(view, vm.definition)) {
    const pool = requirePool(pools, parseVolumeReference(reference).pool, reference);
    const path = await openFile(pool, expectSource(view, reference, getNodeId(vm)));
    const sha256 = await computeChecksum(path, "sha256", `reading ${reference}`, peer);
    offered.push({ reference, sizeBytes: (await lstat(path)).size, sha256, ticket: (await transport.offerFile(path, peer)).ticket });
  }
  return offered;
}

/** Creates only the files that the VM's definition names. `offered` comes from the source, which may be hostile. */
export async function receiveBootFiles(view: View, vm: Vm, pools: Pools, offered: readonly BootFile[], peer: Peer): Promise<void> {
  for (const reference of listLocalBootFiles(view, vm.definition)) {
    const wanted = offered.find((one) => one.reference === reference);
    if (wanted === undefined || !(wanted.sizeBytes <= MAX_BOOT_FILE_BYTES))
      throw invalid("boot", `the source node did not offer ${reference}, or it is too large for a kernel or an initrd`);
    const { pool: name, file } = parseVolumeReference(reference);
    const pool = requirePool(pools, name, reference);
    // It is compared with the source's file.
    const expected = expectNewFile(file, null);
    const matches = async (path: string): Promise<boolean> =>
      (await computeChecksum(path, "sha256", `reading ${reference}`, peer)) === wanted.sha256;
    if ((await openFile(pool, expected).catch(ignore("not-found", null))) === null) {
      if (view.nodes.get(peer.peerId)?.role !== "voter")
        throw precondition(
          "boot-file-missing",
          `${reference} is missing here, and is not accepted from ${nodeName(view, peer.peerId)}, which does not vote; copy it into this node's pool, or use a shared pool`,
        );
      await requireSpaceFor(pool, wanted.sizeBytes, `copying ${reference}`);
      const write = async (path: string): Promise<void> => {
        await download(wanted, path, peer);
        if (!(await matches(path))) throw unavailable("copy-differs", `${reference} has changed while it was being copied`);
      };
      // Another migration may bring the same file.
      await pool.createFile?.(file, "raw", { signal: peer.signal, confirm: null, mayNest: true }, write).catch(ignore("exists"));
    }
    if (!(await matches(await openFile(pool, expected))))
      throw precondition("boot-file-differs", `${reference} differs between the two nodes`, "make them equal, or rename the target's file");
  }
}

async function download({ reference, ticket, sizeBytes }: BootFile, path: string, { transport, ...peer }: Peer): Promise<void> {
  const tunnel = await transport.connect(ticket, peer);
  await using _ = deferAsync(() => tunnel.close());
  await using file = await open(path, "r+");
  const [response] = (await once(get({ socketPath: tunnel.socketPath, signal: peer.signal }), "response")) as [IncomingMessage];
  let left = sizeBytes;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    if ((left -= chunk.length) < 0) throw invalid("boot", `the source node sent more than the size of ${reference}`);
    await file.appendFile(chunk);
  }
}
