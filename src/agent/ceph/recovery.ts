/** A node's part in rebuilding the monitors (model/ceph/recovery.ts). The store of its former monitor is kept until the next rebuild. */
import { existsSync } from "node:fs";
import { cp, mkdir, readFile, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { precondition } from "../../base/errors.ts";
import { ignore, logFailure } from "../../base/failures.ts";
import { syncPath, writeDurably } from "../../base/files/atomic-write.ts";
import { findCeph } from "../../model/ceph/ceph.ts";
import type { NodeCeph } from "../../model/ceph/node-info.ts";
import { openOsd } from "./osd.ts";
import { SERVICE_PREFIX, stopDaemons, STORE_TIMEOUT_MS, type Workspace } from "./workspace.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";

export const FORMER_STORE = "mon.old";
/** In a monitor's store: the `Ceph.rebuiltIn` that it belongs to. */
const MARKER = "rebuilt-in";

/** Stops all daemons, and reads the epoch of each copy of the OSD map. */
export async function surveyMaps(workspace: Workspace): Promise<NonNullable<NodeCeph["survey"]>> {
  const { effects, local } = workspace;
  await stopDaemons(effects, local, () => true);
  await retireOutdatedStore(workspace);
  const readEpoch = async (diskId: string | null): Promise<number> => {
    if (diskId === null) {
      const versions = await workspace.runTool("ceph-monstore-tool", [
        workspace.path(FORMER_STORE),
        "show-versions",
        "--",
        "--map-type",
        "osdmap",
      ]);
      return Number(/last\s+committed:\s*(\d+)/.exec(versions)?.[1]);
    }
    return await readDiskEpoch(workspace, diskId);
  };
  const diskIds = local.disks.filter(({ phase }) => phase === "active" || phase === "draining").map(({ id }) => id);
  const copies = await Promise.all(
    [...(existsSync(workspace.path(FORMER_STORE)) ? [null] : []), ...diskIds].map(async (diskId) => ({
      diskId,
      epoch: (await readEpoch(diskId).catch(logFailure(effects.log, `failed to read the maps of ${diskId ?? "the monitor"}`))) || 0,
    })),
  );
  return { rebuiltIn: local.rebuiltIn, copies };
}

/** NaN if the tool does not print it. */
async function readDiskEpoch(workspace: Workspace, diskId: string): Promise<number> {
  // `dump-super` has the epoch too, but exits with an arbitrary code.
  const args = ["--op", "get-osdmap", "--file", workspace.path(`osd-${diskId}`, "osdmap")];
  return Number(/osdmap#(\d+)/.exec(await runOnOsd(workspace, diskId, args))?.[1]);
}

/**
 * The rebuilt monitors have issued the epochs after their source's again, with other contents. An OSD that has seen the first ones would
 * disagree with the others about which replica is current.
 * @throws RoostError `precondition` if the disk has missed a rebuild, and has such maps
 */
export async function requireNoNewerMaps(workspace: Workspace, diskId: string): Promise<void> {
  const maxEpoch = findCeph(workspace.effects.store.view())?.maxEpochs?.[diskId];
  // Its first start gives it the new monitors' maps, so it can be checked only once.
  const marker = workspace.path(`osd-${diskId}.checked`);
  if (maxEpoch === undefined || (await readFile(marker, "utf8").catch(ignore("ENOENT"))) === String(maxEpoch)) return;
  if (!((await readDiskEpoch(workspace, diskId)) <= maxEpoch))
    throw precondition(
      "osd-missed-rebuild",
      "it has newer maps than the monitors were rebuilt from, so it cannot rejoin",
      "once all data is available without it, replace it with `roost storage disk replace`",
    );
  await writeDurably(marker, String(maxEpoch));
}

/** A monitor from before the last rebuild must never run again, because it could outvote the new ones. */
export async function retireOutdatedStore(workspace: Workspace): Promise<void> {
  const store = workspace.path("mon");
  if (!existsSync(store) || Number(await readFile(join(store, MARKER), "utf8").catch(ignore("ENOENT", 0))) >= workspace.local.rebuiltIn)
    return;
  await workspace.stop(`${SERVICE_PREFIX}mon`);
  // The result of a failed attempt must not replace the original.
  const isFailed = workspace.local.rebuild?.failed.some(({ nodeId }) => nodeId === workspace.effects.nodeId) === true;
  const target = workspace.path(isFailed ? "mon.tmp" : FORMER_STORE);
  await removeTree(target);
  await rename(store, target);
  await syncPath(workspace.path());
}

export async function markStore(workspace: Workspace, store: string): Promise<void> {
  await writeDurably(join(store, MARKER), String(workspace.local.rebuiltIn));
}

/** Fills `store` with a copy of the former one, in which this monitor is the only one. */
export async function copyFormerStore(workspace: Workspace, store: string, address: string): Promise<void> {
  const { nodeId } = workspace.effects;
  const map = workspace.path("monmap");
  const monitor = ["--id", nodeId, "--mon-data", store];
  await cp(workspace.path(FORMER_STORE), store, { recursive: true });
  await workspace.runTool("sync", ["--file-system", store]);
  await workspace.runTool("ceph-mon", [...monitor, "--extract-monmap", map]);
  const members = (await workspace.runTool("monmaptool", ["--print", map])).matchAll(/^\d+: \S+ mon\.(\S+)/gm);
  await workspace.runTool("monmaptool", [...[...members].flatMap(([, name]) => ["--rm", name!]), map]);
  await workspace.runTool("monmaptool", ["--addv", nodeId, address, map]);
  await workspace.runTool("ceph-mon", [...monitor, "--inject-monmap", map]);
  // It is written again, with the new key.
  await rm(join(store, "keyring"), { force: true });
}

/** Replaces the database of a new store with one that has the disk's maps. It has no settings, and only the keys in `keyring`. */
export async function restoreMapsFromDisk(
  workspace: Workspace,
  diskId: string,
  store: string,
  map: string,
  keyring: string,
): Promise<void> {
  await removeTree(join(store, "store.db"));
  await mkdir(join(store, "store.db"));
  await runOnOsd(workspace, diskId, ["--op", "update-mon-db", "--mon-store-path", store]);
  await workspace.runTool("ceph-monstore-tool", [store, "rebuild", "--", "--keyring", keyring, "--monmap", map]);
}

async function runOnOsd(workspace: Workspace, diskId: string, args: string[]): Promise<string> {
  const { dir } = await openOsd(
    workspace,
    workspace.local.disks.find(({ id }) => id === diskId)!,
  );
  // Otherwise `update-mon-db` stores an empty key, which crashes the monitor when the OSD logs in. The coordinator replaces this one.
  const entity = `osd.${(await readFile(join(dir, "whoami"), "utf8")).trim()}`;
  await workspace.runTool("ceph-authtool", ["--create-keyring", join(dir, "keyring"), "--name", entity, "--gen-key"]);
  return await workspace.runTool("ceph-objectstore-tool", ["--no-mon-config", "--data-path", dir, ...args], STORE_TIMEOUT_MS);
}
