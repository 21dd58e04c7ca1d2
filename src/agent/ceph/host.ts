/** What a host offers the cluster storage: packages, an address, space and disks. */
import { lookup } from "node:dns/promises";
import { existsSync } from "node:fs";
import { readdir, stat, statfs } from "node:fs/promises";
import { machine } from "node:os";
import { join } from "node:path";
import { ANY_ERRNO, ANY_OPERATIONAL, ignore, isExpected } from "../../base/failures.ts";
import { listHostAddresses } from "../../network/host-interfaces.ts";
import { splitListen } from "../../base/host-port.ts";
import { runProgram } from "../../base/process/run.ts";
import { findCeph } from "../../model/ceph/ceph.ts";
import type { Node } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import { findAddress } from "../transfer/endpoint.ts";
import { type BlockDevice, listBlockDevices } from "./disks.ts";
import { readOsdLabel } from "./osd.ts";
import { CEPH_DIR } from "./workspace.ts";

export interface StorageHost {
  missingPackages: string[];
  cephVersion: string;
  /** Empty if the host has none in the storage network. */
  address: string;
  /** On the file system of the data directory. */
  freeBytes: number;
  devices: BlockDevice[];
  /** The disks and files (with an empty `device`) that belong to the cluster storage, but according to the state, not to this node. */
  strayOsds: { id: string; device: string; sizeBytes: number }[];
}

const OSD_PROGRAM = "/usr/bin/ceph-osd";

/** Debian's packages, each with one of its files. */
const PACKAGES: Readonly<Record<string, string>> = {
  "ceph-mon": "/usr/bin/ceph-mon",
  "ceph-mgr": "/usr/bin/ceph-mgr",
  "ceph-osd": OSD_PROGRAM,
  "qemu-block-extra": `/usr/lib/${machine()}-linux-gnu/qemu/block-rbd.so`,
};

export async function inspectStorageHost(
  dataDir: string,
  view: View,
  node: Pick<Node, "id" | "apiAddress">,
  network: string | null,
): Promise<StorageHost> {
  const [address, { bavail, bsize }, devices] = await Promise.all([
    findStorageAddress(node.apiAddress, network),
    statfs(dataDir),
    listBlockDevices(),
  ]);
  const missingPackages = Object.keys(PACKAGES).filter((name) => !existsSync(PACKAGES[name]!));
  const cephVersion = (await new CephVersion().read()) ?? "";
  const strayOsds = await listStrayOsds(dataDir, view, node.id, devices);
  return { missingPackages, cephVersion, address: address ?? "", freeBytes: bavail * bsize, devices, strayOsds };
}

async function listStrayOsds(dataDir: string, view: View, nodeId: string, devices: BlockDevice[]): Promise<StorageHost["strayOsds"]> {
  const { fsid } = findCeph(view) ?? {};
  if (fsid === undefined) return [];
  const dir = join(dataDir, CEPH_DIR, fsid);
  const names: string[] = await readdir(dir).catch(ignore("ENOENT", []));
  const files = names.flatMap((name) =>
    (/^osd-(.+)\.img$/.exec(name)?.slice(1) ?? []).map((id) => ({ id, path: join(dir, name), device: "" })),
  );
  // A disk that the state does not know may be in use by this node's own OSD. A multipath device comes after its paths.
  const disks = devices
    .toReversed()
    .filter(
      ({ partitions, obstacle, osdUuids: [id] }) => partitions.length === 0 && (obstacle === "" || names.includes(`osd-${id}.keyring`)),
    )
    .flatMap(({ osdUuids, path, aliases }) => osdUuids.map((id) => ({ id, path, device: aliases[0] ?? path })));
  const strays = [...files, ...disks].filter(({ id }) => view.cephDisks.get(id)?.nodeId !== nodeId);
  const found = await Promise.all(
    strays.map(async ({ id, path, device }) => {
      const known = view.cephDisks.get(id);
      if (known !== undefined) return [{ id, device, sizeBytes: known.sizeBytes }];
      // It may be another cluster's, and damaged.
      const label = await readOsdLabel(path).catch(ignore("RoostError"));
      return label?.ceph_fsid === fsid && label.ready === "ready" ? [{ id, device, sizeBytes: label.size }] : [];
    }),
  );
  return found.flat();
}

/** @param current the address in use, which is kept as long as the host has it */
export async function findStorageAddress(
  apiAddress: string,
  network: string | null,
  current: string | null = null,
): Promise<string | null> {
  const own = listHostAddresses().map(({ address }) => address);
  const resolved = await lookup(splitListen(apiAddress).host, { all: true }).catch(ignore(ANY_ERRNO, null));
  if (network === null && resolved === null) return current;
  const cluster = (resolved ?? []).map(({ address }) => address);
  // An interface without carrier is not listed, but its address can still be bound.
  if (network === null)
    return cluster.find((address) => address === current) ?? cluster.find((address) => own.includes(address)) ?? cluster[0]!;
  return findAddress(network, [...own.filter((address) => address === current || cluster.includes(address)), ...own]) ?? null;
}

/** Costs a few `stat` calls, unless the packages have changed. */
export class CephVersion {
  #known: { stamp: string; version: string } | null = null;

  /** Null unless all of Ceph's daemons are installed. If the check fails, it is the last known version, or empty. */
  async read(): Promise<string | null> {
    try {
      const { ino, ctimeMs } = await stat(OSD_PROGRAM);
      await Promise.all([stat(PACKAGES["ceph-mon"]!), stat(PACKAGES["ceph-mgr"]!)]);
      if (this.#known?.stamp !== `${ino} ${ctimeMs}`) {
        const { stdout } = await runProgram(OSD_PROGRAM, ["--version"], { timeoutMs: 5_000 });
        this.#known = { stamp: `${ino} ${ctimeMs}`, version: /\d+\.\d+\.\d+/.exec(stdout)?.[0] ?? "" };
      }
      return this.#known.version;
    } catch (error) {
      if (!isExpected(error, ANY_OPERATIONAL)) throw error;
      return isExpected(error, "ENOENT") ? null : (this.#known?.version ?? "");
    }
  }
}
