/**
 * QEMU runs as a user of its own on most hosts. libvirt would give it the VM's files at the start, and give them back to root at the end. But a
 * domain also ends when its VM runs on another node by then, after a migration or a failover. On NFS that node could not write any more. So roost
 * hands over the files that a guest writes, and they stay QEMU's.
 */
import { chown } from "node:fs/promises";
import type { DomainSpec } from "../driver.ts";
import { tpmSocket } from "../process/tpm.ts";
import type { LibvirtDriverContext } from "./context.ts";
import type { LibvirtClient } from "./rpc/client.ts";
import { readDacOwner } from "./xml/capabilities.ts";
import { type DomainXmlOptions, isReadonly } from "./xml/domain.ts";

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
  if (firmware !== undefined) paths.push(firmware.nvramPath);
  try {
    for (const path of paths) await chown(path, owner.uid, owner.gid);
    return true;
  } catch {
    // The agent is not root, or the storage does not allow it. libvirt tries it, too, and says what is wrong if QEMU cannot open a file.
    return false;
  }
}

/** Gives QEMU the files of a domain that starts or arrives here. Returns what the domain's XML needs to know of this host. */
export async function prepareHost(context: LibvirtDriverContext, spec: DomainSpec): Promise<DomainXmlOptions & { owner: Owner | null }> {
  const { client, emulatorPath, arch, migrationDir } = context;
  const { kvm } = await context.acceleration();
  const owner = await qemuOwner(client);
  const tpm = spec.tpm === undefined ? {} : { tpmSocket: tpmSocket(migrationDir, spec) };
  return { kvm, emulatorPath, arch, owner, isHandedOver: await chownForQemu(owner, spec), ...tpm };
}
