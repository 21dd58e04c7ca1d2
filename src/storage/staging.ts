/** Gives a pool of network disks what needs a file system, from a directory of this node (docs/design/network-storage.md). */
import { randomUUID } from "node:crypto";
import { mkdir, readdir, rename, rm, stat, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { deferAsync } from "../base/defer.ts";
import { invalid, notFound, nullIfMissing } from "../base/errors.ts";
import { formatBytes } from "../base/units.ts";
import { copyVolume } from "./copy/copy-volume.ts";
import { STAGING_DIR } from "./dir/allowed-paths.ts";
import { openPool } from "./drivers.ts";
import type { StoragePool } from "./pool.ts";
import { DEFAULT_POOL_KIND } from "../model/pool/drivers.ts";

/** A kernel or an initrd is far smaller. The limit keeps a tenant from filling the node's disk. */
export const MAX_BOOT_FILE_BYTES = 2 ** 30;
const COPY_TIMEOUT_MS = 300_000;
/** QEMU reads such a file once, when it starts. */
const FILE_RETENTION_MS = 3_600_000;

/** One for each node, shared by all of its network pools. The cluster does not know it. */
export function openStaging(dataDir: string, nodeId: string): Promise<StoragePool> {
  const pool = {
    id: "staging",
    name: "staging",
    kind: DEFAULT_POOL_KIND,
    path: join(dataDir, STAGING_DIR),
    shared: false,
    createdAtMs: 0,
    revision: 0,
  };
  return openPool(pool, { nodeId, mayInitialise: true, takeOver: true, nodeName: () => null });
}

export function withStaging(pool: StoragePool, staging: StoragePool): StoragePool {
  const { downloads, uploads } = staging;
  const dir = join(staging.pool.path ?? "", ".files");
  return Object.assign(pool, { staging, downloads, uploads, file: (name: string) => fetchFile(pool, name, dir) });
}

/** Copies it each time, because the volume may have been replaced since. */
async function fetchFile(pool: StoragePool, name: string, dir: string): Promise<string> {
  const reference = `${pool.pool.name}/${name}`;
  const info = await pool.stat(name);
  if (info === null) throw notFound("file", reference);
  if (info.sizeBytes > MAX_BOOT_FILE_BYTES)
    throw invalid("name", `${reference} is larger than ${formatBytes(MAX_BOOT_FILE_BYTES)}, the limit for a kernel or an initrd`);
  const source = await pool.attach(name, { format: "raw", exclusive: false });
  await mkdir(dir, { recursive: true, mode: 0o711 });
  await sweepFiles(dir);
  const temp = join(dir, randomUUID());
  const path = join(dir, `${pool.pool.id}-${encodeURIComponent(name)}`);
  await using _ = deferAsync(() => rm(temp, { force: true }));
  await writeFile(temp, "", { mode: 0o600 });
  await truncate(temp, info.sizeBytes);
  const options = { what: `fetching ${reference}`, timeoutMs: COPY_TIMEOUT_MS, isTargetZero: true };
  await copyVolume(source, { kind: "file", path: temp, format: "raw" }, options);
  await rename(temp, path);
  return path;
}

async function sweepFiles(dir: string): Promise<void> {
  for (const name of await readdir(dir)) {
    const found = await nullIfMissing(stat(join(dir, name)));
    if (found !== null && Date.now() - found.mtimeMs > FILE_RETENTION_MS) await rm(join(dir, name), { force: true });
  }
}
