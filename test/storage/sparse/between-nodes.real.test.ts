/** Zeros that a source cannot skip stay off the network, and out of the copy. */
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { truncateSync, writeFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { type AddressInfo, connect, createServer } from "node:net";
import { join } from "node:path";
import t, { type Test } from "tap";
import type { Offer, Tunnel } from "../../../src/agent/transfer/transport.ts";
import { formatBytes, MIB } from "../../../src/base/units.ts";
import { exportVolume } from "../../../src/storage/copy/export.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { computeChecksum } from "../../../src/storage/images/checksum.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import { createTestCa, issueIdentity, openTransport } from "../../support/cluster/transports.ts";
import { loopSkipReason } from "../../support/loop/storage.ts";
import { createTempDir } from "../backup/support.ts";
import { poolRow } from "../support.ts";
import { countAllocatedBytes } from "./support.ts";

const SIZE_BYTES = 64 * MIB;
const OFFSETS = [0, 25 * MIB + 1, 50 * MIB - 511];
const DATA_BYTES = OFFSETS.length * MIB;

t.setTimeout(120_000);
const ca = await createTestCa();
const source = openTransport(t, await issueIdentity(ca, { kind: "node", nodeId: "source" }));
const target = openTransport(t, await issueIdentity(ca, { kind: "node", nodeId: "target" }));

interface Scene {
  image: string;
  pool: StoragePool;
  /** Through a relay that counts what the source sends. */
  openTunnel(offer: Offer): Promise<Tunnel>;
  /** @param copies how many times the data is read */
  check(copy: string, copies: number): void;
}

async function setUp(t: Test, sizeBytes: number): Promise<Scene> {
  const dir = await createTempDir(t);
  const image = join(dir, "image");
  await using file = await open(image, "w");
  await file.truncate(sizeBytes);
  for (const offset of OFFSETS) await file.write(randomBytes(MIB), 0, MIB, offset);
  let sentBytes = 0;
  return {
    image,
    pool: await openPool(poolRow(join(dir, "pool"), { shared: false }), { nodeId: "target", mayInitialise: true }),
    async openTunnel({ ticket }) {
      const relay = createServer({ allowHalfOpen: true }, (near) => {
        const far = connect({ host: "127.0.0.1", port: Number(ticket.split(":").at(-1)), allowHalfOpen: true });
        near.on("error", () => far.destroy()).pipe(far);
        far.on("error", () => near.destroy()).pipe(near);
        far.on("data", (chunk: Buffer) => (sentBytes += chunk.length));
      });
      await once(relay.listen(0, "127.0.0.1"), "listening");
      t.teardown(() => void relay.close());
      return await target.connect(ticket.replace(/\d+$/, String((relay.address() as AddressInfo).port)), { peerId: "source" });
    },
    check(copy, copies) {
      t.doesNotThrow(() => execFileSync("cmp", [image, copy]), "the copy equals the source");
      t.ok(sentBytes > MIB && sentBytes < copies * DATA_BYTES + MIB, `${formatBytes(sentBytes)} sent`);
      t.ok(countAllocatedBytes(copy) < DATA_BYTES + MIB, `${formatBytes(countAllocatedBytes(copy))} allocated`);
      sentBytes = 0;
    },
  };
}

await t.test("a raw image", async (t) => {
  // It ends in zeros, and not on a sector.
  const { image, pool, openTunnel, check } = await setUp(t, SIZE_BYTES + 7);
  const checksum = await computeChecksum(image, "sha256", "reading the image", undefined);
  const from = { name: "os", checksum, isRaw: true, open: async () => openTunnel(await source.offerFile(image, { peerId: "target" })) };
  const receive = async (): Promise<string> => ((await pool.downloads!.receive("key", from)) as { path: string }).path;
  const copy = await receive();
  check(copy, 1);

  truncateSync(copy, 20 * MIB + 3);
  check(await receive(), 1);

  // A file whose version is unknown is fetched again, and none of its bytes may show through the holes.
  writeFileSync(copy, Buffer.alloc(8 * MIB, 1));
  writeFileSync(`${copy}.version`, "");
  check(await receive(), 1);
});

await t.test("a block device, which reports no holes", { skip: loopSkipReason() }, async (t) => {
  const { image, pool, openTunnel, check } = await setUp(t, SIZE_BYTES);
  await using cleanup = new AsyncDisposableStack();
  const path = execFileSync("losetup", ["--find", "--show", image], { encoding: "utf8" }).trim();
  cleanup.defer(() => void execFileSync("losetup", ["--detach", path]));
  const { address } = cleanup.adopt(await exportVolume({ kind: "block", path, format: "raw" }, {}), (served) => served.close());
  const tunnel = cleanup.adopt(await openTunnel(await source.offer(address.socketPath, { peerId: "target" })), (one) => one.close());
  const remote = { ...address, socketPath: tunnel.socketPath, format: "raw" } as const;
  await pool.clone(remote, "copy.raw", { format: "raw", sizeBytes: null }, { confirm: null, compare: true });
  check(await pool.file("copy.raw"), 2);
});
