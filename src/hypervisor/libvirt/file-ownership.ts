/**
 * On most hosts QEMU runs as its own user. libvirt would chown the VM's files to it on start, and back to root on stop. But after a
 * migration or failover, the old domain stops while the VM is running on another node, which on NFS would then lose write access. So roost
 * chowns writable files itself, permanently. Devices are left to libvirt, because each host has its own device files.
 */
import { randomBytes } from "node:crypto";
import { chown, mkdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { precondition } from "../../base/errors.ts";
import { ANY_OPERATIONAL, isExpected } from "../../base/failures.ts";
import { lchown } from "../../base/files/no-follow.ts";
import type { DomainSpec } from "../driver.ts";
import { tpmSocket } from "../process/tpm.ts";
import type { LibvirtDriverContext } from "./context.ts";
import type { LibvirtClient } from "./rpc/client.ts";
import { readDacOwner } from "./xml/capabilities.ts";
import { type DomainXmlOptions, isReadonly } from "./xml/domain.ts";
import { defineSecrets } from "./secrets.ts";
import { canUseIoUring } from "./io-uring.ts";

/** 9.0, which reworked their locking. With an I/O thread, QEMU 7.2 aborts when a client of a backup disconnects. */
const IO_THREAD_QEMU_VERSION = 9_000_000n;

export interface Owner {
  uid: number;
  gid: number;
}

/** The user as which QEMU runs; null: the same as libvirt's daemon. */
export async function qemuOwner(client: LibvirtClient): Promise<Owner | null> {
  return readDacOwner((await client.call("CONNECT_GET_CAPABILITIES", null)).capabilities);
}

/** Gives QEMU's user the files that the guest writes. False if this is left to libvirt. */
export async function chownForQemu(owner: Owner | null, { disks, firmware }: Pick<DomainSpec, "disks" | "firmware">): Promise<boolean> {
  if (owner === null || owner.uid === 0) return false;
  const paths = disks.flatMap((disk) => (disk.source.kind === "file" && !isReadonly(disk) ? disk.source.path : []));
  if (firmware?.nvram.kind === "file") paths.push(firmware.nvram.path);
  try {
    for (const path of paths) await lchown(path, owner.uid, owner.gid);
    return true;
  } catch (error) {
    // The agent is not root, or the storage forbids it. libvirt tries too, and reports the error if QEMU cannot open a file.
    if (!isExpected(error, ANY_OPERATIONAL)) throw error;
    return false;
  }
}

/** Chowns the files of a starting or incoming domain, and defines its secrets. Returns the host-specific options for its XML. */
export async function prepareHost(context: LibvirtDriverContext, spec: DomainSpec): Promise<DomainXmlOptions & { owner: Owner | null }> {
  const { client, emulatorPath, arch, migrationDir } = context;
  const { kvm, notReady } = await context.acceleration();
  if (notReady !== undefined) throw precondition("kvm-not-working", notReady.why, notReady.do);
  const owner = await qemuOwner(client);
  await defineSecrets(client, [...spec.disks.map(({ source }) => source), ...(spec.firmware === undefined ? [] : [spec.firmware.nvram])]);
  const tpm = spec.tpm === undefined ? {} : { tpmSocket: tpmSocket(migrationDir, spec) };
  const hasTopoext = kvm && spec.threads !== undefined && /\btopoext\b/.test(await readFile("/proc/cpuinfo", "utf8"));
  const hasIoThread = spec.hardware === undefined && (await client.call("CONNECT_GET_VERSION", null)).hv_ver >= IO_THREAD_QEMU_VERSION;
  const io = { hasIoThread, hasIoUring: await canUseIoUring(spec.disks) };
  return { kvm, hasTopoext, ...io, emulatorPath, arch, owner, isHandedOver: await chownForQemu(owner, spec), ...tpm };
}

/**
 * Creates a directory for one socket.
 * @param owner the user that QEMU runs as; null for the daemon itself, which is root
 */
export async function createSocketDir(context: Pick<LibvirtDriverContext, "migrationDir">, owner: Owner | null): Promise<string> {
  const dir = context.migrationDir;
  await mkdir(dir, { recursive: true, mode: 0o711 });
  const place = join(dir, randomBytes(3).toString("base64url"));
  await mkdir(place, { mode: 0o700 });
  if (owner !== null && owner.uid !== 0) await chown(place, owner.uid, owner.gid);
  return place;
}
