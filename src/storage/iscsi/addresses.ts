/** The names and credentials with which QEMU reaches a LUN. */
import { createHash, randomUUID } from "node:crypto";
import { mkdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { invalid, notFound, unavailable } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import type { NetworkAddress } from "../../model/volume/disk.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { IQN_PREFIX } from "../../model/pool/drivers/iscsi.ts";
import { deriveVolumeId } from "../../model/volume/names.ts";
import {
  type OpenOptions,
  type StoragePool,
  unsupportedError,
  type VolumeFormat,
  type VolumeHolder,
  type VolumeLocation,
} from "../pool.ts";
import { DATA_LUN } from "./tgtd.ts";

/** Each generation of a VM has its own name, so a target can tell it from the earlier ones. Copies use their node's name. */
export function formatInitiator(nodeId: string, holder: VolumeHolder | null): string {
  return IQN_PREFIX + (holder === null ? `node-${nodeId}` : `${holder.owner}.gen${holder.generation}`);
}

export function formatTargetPrefix(poolId: string): string {
  return `${IQN_PREFIX}${poolId}.`;
}

/** Volume names may contain characters that an IQN may not. */
export function formatTarget(poolId: string, ...key: unknown[]): string {
  return formatTargetPrefix(poolId) + createHash("sha256").update(JSON.stringify(key)).digest("hex").slice(0, 24);
}

/** Writes a CHAP password to the file from which QEMU's tools and libvirt read it. */
export async function storeChapSecret(
  options: OpenOptions,
  poolId: string,
  { user, password }: { user: string; password: string },
): Promise<NonNullable<NetworkAddress["auth"]>> {
  const secretPath = toSecretPath(options, poolId);
  await replaceFile(secretPath, password);
  return { user, secretId: deriveVolumeId(`chap/${poolId}/${options.nodeId}`), secretPath };
}

export function removeChapSecret(options: OpenOptions, poolId: string): Promise<void> {
  return rm(toSecretPath(options, poolId), { force: true });
}

function toSecretPath({ runDir = tmpdir(), nodeId }: OpenOptions, poolId: string): string {
  return join(runDir, `${poolId}.${nodeId}.chap`);
}

/** Records which of a SAN's LUNs this node has given to a guest. Like the guest, the record outlives the agent and a state restore. */
export function storeAttachedLunId(options: OpenOptions, poolId: string, lunId: string): Promise<void> {
  return replaceFile(toLunIdPath(options, poolId), lunId);
}

/** Undefined if none has been attached since the host booted. */
export function readAttachedLunId(options: OpenOptions, poolId: string): Promise<string | undefined> {
  return readFile(toLunIdPath(options, poolId), "utf8").catch(ignore("ENOENT"));
}

export function removeAttachedLunId(options: OpenOptions, poolId: string): Promise<void> {
  return rm(toLunIdPath(options, poolId), { force: true });
}

function toLunIdPath({ runDir = tmpdir(), nodeId }: OpenOptions, poolId: string): string {
  return join(runDir, `${poolId}.${nodeId}.lun-id`);
}

async function replaceFile(path: string, content: string): Promise<void> {
  const temp = `${path}.${randomUUID()}`;
  await mkdir(dirname(path), { recursive: true });
  await writeFile(temp, content, { mode: 0o600, flag: "wx" });
  await rename(temp, path);
}

export async function toLunLocation(
  options: OpenOptions,
  poolId: string,
  lun: { target: string; password: string; portal: NetworkAddress["hosts"][number]; holder: VolumeHolder | null },
): Promise<VolumeLocation> {
  // It may come from another node, and becomes part of a domain's XML.
  if (!lun.target.startsWith(formatTargetPrefix(poolId)) || !/^[\w.:-]+$/.test(lun.target))
    throw unavailable("invalid-export", "the target's name is invalid");
  return {
    kind: "network",
    protocol: "iscsi",
    format: "raw",
    name: `${lun.target}/${DATA_LUN}`,
    hosts: [lun.portal],
    initiator: formatInitiator(options.nodeId, lun.holder),
    auth: await storeChapSecret(options, poolId, { user: options.nodeId, password: lun.password }),
  };
}

/** Throws `invalid` for any other format than raw. */
export function requireRaw(pool: Pool, format: VolumeFormat | null): void {
  if (format !== null && format !== "raw") throw invalid("format", `pool ${pool.name} holds only raw volumes`, "use the format raw");
}

/** Implements `StoragePool.file`, which a LUN cannot. */
export async function refuseFile(pool: StoragePool, name: string): Promise<never> {
  if ((await pool.stat(name)) === null) throw notFound(`volume in pool ${pool.pool.name}`, name);
  throw unsupportedError(pool.pool, "opening a volume as a file");
}
