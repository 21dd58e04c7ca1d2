/** This node's monitor and manager. A monitor store is deleted only after the other monitors have confirmed that they do without it. */
import { existsSync } from "node:fs";
import { mkdir, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { deferAsync } from "../../base/defer.ts";
import { ANY_ERROR, ignore } from "../../base/failures.ts";
import { syncPath, writeDurably } from "../../base/files/atomic-write.ts";
import type { ServiceStatus } from "../../base/process/services.ts";
import { object, text } from "../../base/schema.ts";
import { parseJsonAs } from "../../base/text/json.ts";
import { type CephMonitor, formatMonitorHosts, ADMIN_KEY, MONITOR_KEY } from "../../model/ceph/ceph.ts";
import type { NodeCeph } from "../../model/ceph/node-info.ts";
import { listHostAddresses } from "../../network/host-interfaces.ts";
import { listMonitors, monitorMapSchema } from "../../storage/ceph/maps.ts";
import { askDaemon } from "./admin-socket.ts";
import { formatKeyring } from "./config.ts";
import { copyFormerStore, FORMER_STORE, markStore, restoreMapsFromDisk, retireOutdatedStore } from "./recovery.ts";
import { requireCurrent, SERVICE_PREFIX, type Workspace } from "./workspace.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";

const MONITOR = `${SERVICE_PREFIX}mon`;
const MANAGER = `${SERVICE_PREFIX}mgr`;
const monitorStatusSchema = object({ name: text, state: text, monmap: monitorMapSchema });

/** Resolves to null if no monitor should be running. */
export async function reconcileMonitor(workspace: Workspace): Promise<ServiceStatus | null> {
  const { effects, local } = workspace;
  const { nodeId } = effects;
  const listed = local.monitors.find((monitor) => monitor.nodeId === nodeId);
  await retireOutdatedStore(workspace);
  const hasStore = existsSync(workspace.path("mon"));
  if (!hasStore) await workspace.stop(MONITOR);
  if (listed === undefined && !(local.wantsMonitor && local.isFormed)) {
    if (!hasStore) return null;
    // It may have joined after the last report, and the others may need its vote.
    if (await isMember(workspace)) return null;
    await workspace.stop(MONITOR);
    await deleteMonitor(workspace);
    return null;
  }
  // After a change of address, it keeps the old one until the coordinator has removed it. Then it joins again.
  const address = formatAddress(listed ?? { nodeId, address: workspace.address });
  // A store from a disk hands out client ids from the start again, and OSDs would take such a client's writes for repetitions. The monitor
  // reserves this many, and skips them when it restarts without the option.
  const skipIds = local.rebuild?.source?.diskId ? ["--mon-globalid-prealloc", String(Math.floor(local.rebuild.startedAtMs / 1_000))] : [];
  return await workspace.ensure({
    name: MONITOR,
    type: "mon",
    id: nodeId,
    args: [...skipIds, "--public-addrv", address],
    async prepare() {
      // A monitor that has been removed refuses to start with its old store.
      const isObsolete = hasStore && listed === undefined && !(await isMember(workspace).catch(ignore("RoostError", true)));
      if (isObsolete) await deleteMonitor(workspace);
      if (isObsolete || !hasStore) await createMonitor(workspace);
      const keyring = workspace.path("mon", "keyring");
      if (!existsSync(keyring)) await writeDurably(keyring, formatKeyring(MONITOR_KEY, await effects.readKey(MONITOR_KEY)));
      return [workspace.path("mon")];
    },
  });
}

/**
 * @param dir the workspace's directory
 * @param listed this node's monitor in the state, if it has one
 * @param address the host's address in the storage network now
 */
export async function inspectMonitor(dir: string, listed: CephMonitor | undefined, address: string | null): Promise<NodeCeph["monitor"]> {
  const status = await askMonitor(dir)
    .catch(ignore(["ENOENT", "ECONNREFUSED"], { state: "stopped" as const, address: undefined }))
    .catch(ignore(ANY_ERROR));
  if (listed === undefined) return status?.state === "in-quorum" ? "in-quorum" : undefined;
  if (status?.state === "stopped" && !existsSync(join(dir, "mon"))) return "no-store";
  const hasAddress = address === listed.address || listHostAddresses().some((own) => own.address === listed.address);
  // A monitor listens where its own map says. If a restored state has an older address, even a monitor in quorum is out of reach.
  const hasMoved = status?.address !== undefined && status.address !== listed.address;
  return hasAddress && !hasMoved ? status?.state : "no-address";
}

/** The address is undefined until the monitor has joined. */
async function askMonitor(dir: string): Promise<{ state: "in-quorum" | "running"; address: string | undefined }> {
  const reply = await askDaemon(join(dir, "run", "mon.asok"), { prefix: "mon_status", format: "json" });
  const { name, state, monmap } = parseJsonAs(monitorStatusSchema, reply, "the monitor's status");
  return {
    state: state === "leader" || state === "peon" ? "in-quorum" : "running",
    address: listMonitors(monmap).find(({ nodeId }) => nodeId === name)?.address,
  };
}

export async function reconcileManager(workspace: Workspace): Promise<ServiceStatus | null> {
  const { effects, local } = workspace;
  if (!local.wantsMonitor || !local.isFormed) {
    await workspace.stop(MANAGER);
    return null;
  }
  return await workspace.ensure({
    name: MANAGER,
    type: "mgr",
    id: effects.nodeId,
    args: ["--public-addr", workspace.address],
    prepare: async () => [await workspace.writeKeyring("mgr", `mgr.${effects.nodeId}`)],
  });
}

/** After a rotation, all monitors restart at about the same time, because they need the same key to form a quorum. Guests' I/O does not need them. */
export async function refreshMonitorKeys(workspace: Workspace): Promise<void> {
  const { effects, local } = workspace;
  if (!local.wantsMonitor && !local.monitors.some(({ nodeId }) => nodeId === effects.nodeId)) return;
  await workspace.dropStaleKeyring("mon/keyring", MONITOR_KEY, MONITOR);
  await workspace.dropStaleKeyring("admin.keyring", ADMIN_KEY, null);
  if (existsSync(workspace.path("mon"))) await workspace.writeKeyring("admin", ADMIN_KEY);
  if (local.wantsMonitor) await workspace.dropStaleKeyring("mgr.keyring", `mgr.${effects.nodeId}`, MANAGER);
}

export async function isMember(workspace: Workspace): Promise<boolean> {
  const { mons } = await workspace.query<{ mons: { name: string }[] }>("mon dump");
  return mons.some(({ name }) => name === workspace.effects.nodeId);
}

/** The store holds every key of the cluster storage. */
export async function deleteMonitor(workspace: Workspace): Promise<void> {
  workspace.effects.log.info("deleting the store of this node's former monitor");
  const remove = (name: string): Promise<void> => removeTree(workspace.path(name));
  for (const name of ["admin.keyring", "mgr.keyring", "mon.tmp", FORMER_STORE]) await remove(name);
  await rename(workspace.path("mon"), workspace.path("mon.tmp"));
  await remove("mon.tmp");
}

/**
 * Only the founders and the source of a rebuild start from a monitor map of their own. Later, the map has to come from monitors with quorum. Otherwise, two monitors that
 * have lost their data could elect each other and form a second, empty cluster.
 */
async function createMonitor(workspace: Workspace): Promise<void> {
  const { effects, local } = workspace;
  await requireCurrent(effects, local);
  const store = workspace.path("mon.tmp");
  const source = local.rebuild?.source?.nodeId === effects.nodeId ? local.rebuild.source : null;
  await removeTree(store);
  await mkdir(store, { mode: 0o700 });
  if (source?.diskId === null) await copyFormerStore(workspace, store, formatAddress(local.monitors[0]!));
  else await formatStore(workspace, store, source?.diskId ?? null);
  await markStore(workspace, store);
  await rename(store, workspace.path("mon"));
  await syncPath(workspace.path());
}

/** @param diskId the disk whose maps it starts with */
async function formatStore(workspace: Workspace, store: string, diskId: string | null): Promise<void> {
  const { effects, local } = workspace;
  const map = workspace.path("monmap");
  const keyring = workspace.path("mon.keyring");
  await workspace.writeKeyring("admin", ADMIN_KEY);
  if (local.isFormed && diskId === null) await writeFile(map, await workspace.ask({ prefix: "mon getmap" }));
  else {
    const founders = local.monitors.flatMap((monitor) => ["--addv", monitor.nodeId, formatAddress(monitor)]);
    // A cluster that has been upgraded still has `aes` keys, which a new map of 19.2.6 or later would refuse.
    const hasOldKeys = (await effects.readKey(ADMIN_KEY)).startsWith("AQ") && !(await effects.readKey(MONITOR_KEY)).startsWith("AQ");
    const options = ["--enable-all-features", ...(hasOldKeys ? ["--auth-allowed-ciphers", "aes,aes256k"] : [])];
    await workspace.runTool("monmaptool", ["--create", "--clobber", "--fsid", local.fsid, ...options, ...founders, map]);
  }
  const entries = await Promise.all([MONITOR_KEY, ADMIN_KEY].map(async (name) => formatKeyring(name, await effects.readKey(name))));
  await writeFile(keyring, entries.join(""), { mode: 0o600 });
  await using _ = deferAsync(() => rm(keyring));
  await workspace.runTool("ceph-mon", ["--mkfs", "--id", effects.nodeId, "--mon-data", store, "--monmap", map, "--keyring", keyring]);
  if (diskId !== null) await restoreMapsFromDisk(workspace, diskId, store, map, keyring);
}

function formatAddress(monitor: CephMonitor): string {
  return `[${formatMonitorHosts([monitor])}]`;
}
