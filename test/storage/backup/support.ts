/** Disks in memory that are served over NBD, and shortcuts for backing them up and reading them back. */
import { createHash } from "node:crypto";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Test } from "tap";
import type { NbdAddress } from "../../../src/model/storage/disk.ts";
import { toVmConfig } from "../../../src/model/storage/snapshot.ts";
import type { BackupManifest, BackupStore, DiskToStore, PendingBackup } from "../../../src/storage/backup/contract.ts";
import { NbdClient } from "../../../src/storage/copy/nbd-client.ts";
import { ALLOCATION_CONTEXT } from "../../../src/storage/copy/nbd-protocol.ts";
import { testVm } from "../../support/cluster/builders.ts";

export const MIB = 2 ** 20;

/** Its path is short enough for Unix sockets. */
export async function createTempDir(t: Test): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), "roost-backup-"));
  t.teardown(() => rm(dir, { recursive: true, force: true }));
  return dir;
}

/** Data that depends only on the label, and compresses to almost nothing. */
export function createPattern(label: string, length = MIB): Buffer {
  return Buffer.alloc(length, createHash("sha256").update(label).digest());
}

export function describeBackup(id: string): Parameters<PendingBackup["commit"]>[0] {
  const config = toVmConfig(testVm("vm1", { name: "payroll" }));
  return { id, clusterId: "c1", vmId: "vm1", config, atMs: 1_800_000_000_000, consistency: "crash", schedule: null, description: "" };
}

export async function backUp(store: BackupStore, id: string, ...disks: DiskToStore[]): Promise<BackupManifest> {
  return await (await store.write(disks, {})).commit(describeBackup(id));
}

export async function readExport(address: NbdAddress): Promise<Buffer> {
  using client = await NbdClient.connect(address, ALLOCATION_CONTEXT);
  const data = Buffer.alloc(client.sizeBytes, 0xff);
  for (let at = 0; at < data.length; at += 3 * MIB) await client.read(at, data.subarray(at, at + 3 * MIB));
  return data;
}

let nextSocket = 0;

export async function restore(store: BackupStore, dir: string, backupId: string, target = "vda"): Promise<Buffer> {
  const disk = await store.serve(backupId, target, join(dir, `restore-${nextSocket++}`));
  try {
    return await readExport(disk.location as NbdAddress);
  } finally {
    await disk.close();
  }
}
