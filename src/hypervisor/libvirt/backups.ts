/** Pull-mode backups (https://libvirt.org/formatbackup.html) and dirty bitmaps. See docs/design/backups.md. */
import { existsSync } from "node:fs";
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { sleep } from "../../base/async/timeout.ts";
import { conflict, notFound, RoostError } from "../../base/errors.ts";
import { ignore, settled } from "../../base/failures.ts";
import { BITMAP_PREFIX, type Bitmap, type BitmapChange } from "../../model/backup/bitmaps.ts";
import type { AttachedDisk, BackupDisk, DiskBackups, StartedBackup } from "../backups.ts";
import type { DomainRef } from "../driver.ts";
import type { LibvirtDriverContext } from "./context.ts";
import { createSocketDir, qemuOwner } from "./file-ownership.ts";
import { hasLibvirtCode } from "./rpc/errors.ts";
import { constants, type NonnullDomain } from "./rpc/protocol.gen.ts";
import { buildBackupXml, buildCheckpointXml, readBackupSocket, readDomainDisks, type DomainDisk } from "./xml/backup.ts";
import { runQmp } from "./qmp.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";

const END_TIMEOUT_MS = 10_000;
const END_POLL_MS = 10;

/** By the id of the backup. */
const endings = new Map<string, Promise<void>>();

type Context = Pick<LibvirtDriverContext, "client" | "migrationDir">;

/** An element of the reply to QEMU's `query-named-block-nodes`. */
interface BlockNode {
  "node-name": string;
  drv: string;
  image: { "virtual-size": number; "format-specific"?: { data: { compat?: string } } };
  "dirty-bitmaps"?: { name?: string; recording: boolean; inconsistent?: boolean }[];
}

/** @param detached targets whose file is no longer the one that QEMU has open */
export async function inspectDisks(
  context: Context,
  dom: NonnullDomain,
  wanted: Parameters<DiskBackups["inspectDisks"]>[1],
  detached: readonly string[],
): Promise<AttachedDisk[]> {
  const disks = await fetchDisks(context, dom);
  const nodes = (await runQmp(context, dom, "query-named-block-nodes", { flat: true })) as BlockNode[];
  return wanted.flatMap(({ target, source }) => {
    const disk = disks.find((one) => one.target === target);
    if (disk === undefined) return [];
    const node = nodes.find((one) => disk.nodeNames.includes(one["node-name"]) && one.drv === disk.format);
    const isSame = "path" in source && source.path === disk.path && !detached.includes(target);
    const isInSource = isSame && !disk.hasBacking && !disk.isMirrored;
    return {
      target,
      isInSource,
      hasBacking: disk.hasBacking,
      sizeBytes: node?.image["virtual-size"] ?? null,
      bitmaps: node === undefined ? null : toBitmaps(node),
    };
  });
}

function toBitmaps(node: BlockNode): Bitmap[] | null {
  // Version 2 of the format cannot store them.
  if (node.drv !== "qcow2" || node.image["format-specific"]?.data.compat === "0.10") return null;
  return (node["dirty-bitmaps"] ?? []).flatMap(({ name = "", recording, inconsistent }) =>
    name.startsWith(BITMAP_PREFIX) ? { name, isBroken: inconsistent === true || !recording } : [],
  );
}

/** Bypasses libvirt's checkpoints, which require the same bitmap name on all disks and are forgotten when a transient domain stops. */
export async function changeBitmaps(context: Context, dom: NonnullDomain, target: string, { remove, add }: BitmapChange): Promise<void> {
  const [node] = (await fetchDisks(context, dom)).find((disk) => disk.target === target)?.nodeNames ?? [];
  if (node === undefined) throw notFound("disk", target);
  for (const name of remove) await runQmp(context, dom, "block-dirty-bitmap-remove", { node, name });
  for (const name of add) await runQmp(context, dom, "block-dirty-bitmap-add", { node, name, persistent: true });
}

export async function beginBackup(context: Context, dom: NonnullDomain, disks: readonly BackupDisk[]): Promise<StartedBackup> {
  const { client } = context;
  const busy = (reason: string): RoostError => conflict("backup-in-progress", reason);
  // libvirt would let the call wait for 30 s.
  if ((await fetchBackupSocket(context, dom)) !== null) throw busy("another backup of the VM is in progress");
  const all = await fetchDisks(context, dom);
  if (all.some(({ isMirrored }) => isMirrored)) throw busy("the VM's disks are being moved");
  const dir = await createSocketDir(context, await qemuOwner(client));
  // libvirt's AppArmor profile lets QEMU listen on a socket with this name.
  const socketPath = join(dir, `b.tunnelmigrate.dest.${dom.name}`);
  const bitmaps = disks.flatMap(({ target, bitmap }) => (bitmap === null ? [] : { target, name: bitmap }));
  try {
    // libvirt exports a bitmap only if it knows a checkpoint with that name, and needs it only during the call.
    const flags = constants.VIR_DOMAIN_CHECKPOINT_CREATE_REDEFINE;
    for (const bitmap of bitmaps) await client.call("DOMAIN_CHECKPOINT_CREATE_XML", { dom, xml_desc: buildCheckpointXml(bitmap), flags });
    await client.call("DOMAIN_BACKUP_BEGIN", { dom, backup_xml: buildBackupXml(socketPath, disks), checkpoint_xml: null, flags: 0 });
  } catch (error) {
    await removeTree(dir);
    throw error;
  } finally {
    const flags = constants.VIR_DOMAIN_CHECKPOINT_DELETE_METADATA_ONLY;
    // A leftover does no harm, and goes away with the domain.
    for (const { name } of bitmaps)
      await client.call("DOMAIN_CHECKPOINT_DELETE", { checkpoint: { name, dom }, flags }).catch(ignore("RoostError"));
  }
  return { id: socketPath, locations: disks.map(({ target }) => ({ kind: "nbd", socketPath, exportName: target, format: "raw" })) };
}

/** Backups that other programs have started do not count. Waits for one that is being ended, whose readers may have failed already. */
export async function currentBackup(context: Context, dom: NonnullDomain): Promise<string | null> {
  const id = await fetchOwnBackup(context, dom);
  const ending = endings.get(id ?? "");
  if (ending === undefined) return id;
  await settled(ending); // its caller gets the error
  return await fetchOwnBackup(context, dom);
}

async function fetchOwnBackup(context: Context, dom: NonnullDomain): Promise<string | null> {
  const socketPath = await fetchBackupSocket(context, dom);
  return socketPath !== null && isOwnSocket(context, socketPath) ? socketPath : null;
}

/** Ends roost's backup of the domain, if any. Call it before a migration, a save or a block job, which libvirt would make wait or refuse. */
export async function endCurrentBackup(context: Context, dom: NonnullDomain): Promise<void> {
  const id = await currentBackup(context, dom);
  if (id !== null) await endBackup(context, dom, id);
}

/** @param dom null if the domain is gone */
export async function endBackup(context: Context, dom: NonnullDomain | null, id: string): Promise<void> {
  if (dom !== null && (await fetchOwnBackup(context, dom)) === id) {
    if (!endings.has(id))
      endings.set(
        id,
        abortBackup(context, dom, id).finally(() => endings.delete(id)),
      );
    await endings.get(id);
  }
  if (isOwnSocket(context, id)) await removeTree(dirname(id));
}

/**
 * libvirt stops QEMU's NBD server when the job ends. If a client is in its handshake at that moment, QEMU 7.2 deadlocks, and its guest with it. So
 * first keep new clients out, remove the exports, which makes the others leave, and wait until they have.
 */
async function abortBackup(context: Context, dom: NonnullDomain, socketPath: string): Promise<void> {
  const deadlineMs = performance.now() + END_TIMEOUT_MS;
  const waitWhile = async (isBusy: () => Promise<boolean>): Promise<void> => {
    while (await isBusy()) {
      if (performance.now() > deadlineMs) throw new RoostError({ kind: "timeout", what: "ending a backup", afterMs: END_TIMEOUT_MS });
      await sleep(END_POLL_MS);
    }
  };
  await rm(socketPath, { force: true });
  if (await hasClients(socketPath)) {
    const exports = (await runQmp(context, dom, "query-block-exports", {})) as { id: string }[];
    // One that is already being removed is rejected.
    for (const { id } of exports) await runQmp(context, dom, "block-export-del", { id, mode: "hard" }).catch(ignore("RoostError"));
    await waitWhile(() => hasClients(socketPath));
  }
  await context.client.call("DOMAIN_ABORT_JOB", { dom }).catch((error: unknown) => {
    // The job has ended by itself.
    if (!hasLibvirtCode(error, constants.VIR_ERR_OPERATION_INVALID)) throw error;
  });
  await waitWhile(async () => (await fetchOwnBackup(context, dom)) === socketPath);
}

/** The server's end of a connection has the path that it was accepted on, even after that is unlinked. The fourth column flags a listener (proc(5)). */
async function hasClients(socketPath: string): Promise<boolean> {
  const sockets = (await readFile("/proc/net/unix", "utf8")).split("\n");
  return sockets.some((line) => line.endsWith(` ${socketPath}`) && Number.parseInt(line.split(" ")[3] ?? "", 16) === 0);
}

function isOwnSocket({ migrationDir }: Context, socketPath: string): boolean {
  return dirname(dirname(socketPath)) === join(migrationDir, ".");
}

async function fetchBackupSocket({ client }: Context, dom: NonnullDomain): Promise<string | null> {
  try {
    return readBackupSocket((await client.call("DOMAIN_BACKUP_GET_XML_DESC", { dom, flags: 0 })).xml);
  } catch (error) {
    const codes = [constants.VIR_ERR_NO_DOMAIN_BACKUP, constants.VIR_ERR_NO_DOMAIN, constants.VIR_ERR_NO_SUPPORT];
    if (codes.some((code) => hasLibvirtCode(error, code))) return null;
    throw error;
  }
}

async function fetchDisks({ client }: Context, dom: NonnullDomain): Promise<DomainDisk[]> {
  return readDomainDisks((await client.call("DOMAIN_GET_XML_DESC", { dom, flags: 0 })).xml);
}

// libvirt does not record who paused a domain, so a file does. It need not be durable, because the guest does not survive the host.

export function isPausedForCapture(dir: string, ref: DomainRef): boolean {
  return existsSync(pauseFile(dir, ref));
}

export async function markCapturePause(dir: string, ref: DomainRef): Promise<void> {
  await mkdir(dir, { recursive: true, mode: 0o711 });
  await writeFile(pauseFile(dir, ref), "");
}

export async function clearCapturePause(dir: string, ref: DomainRef): Promise<void> {
  if (isPausedForCapture(dir, ref)) await rm(pauseFile(dir, ref), { force: true });
}

function pauseFile(dir: string, { vmId, generation }: DomainRef): string {
  return join(dir, `capture-${vmId}-g${generation}.paused`);
}
