/** This node's OSDs. All that an OSD needs is in the label on its disk, so its directory is rebuilt before each start. */
import { mkdir, readdir, readFile, realpath, stat, symlink, truncate, writeFile } from "node:fs/promises";
import { basename, join } from "node:path";
import { nullIfMissing, precondition } from "../../base/errors.ts";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import type { ServiceStatus } from "../../base/process/services.ts";
import { formatList } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import { type CephDisk, findCeph, hasGrown, mayBeForgottenOsd, toClusterSignature } from "../../model/ceph/ceph.ts";
import { TOO_FULL_TO_START } from "../../model/ceph/safety.ts";
import type { View } from "../../model/view.ts";
import { type BlockDevice, eraseDevice, findOsdDevice, listBlockDevices, readOsdUuid } from "./disks.ts";
import { requireCurrent, SERVICE_PREFIX, STORE_TIMEOUT_MS, type Workspace } from "./workspace.ts";
import { checkErasable } from "../../model/volume/host-disk.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";

export const OSD_PREFIX = `${SERVICE_PREFIX}osd-`;
const REPLACE_HINT = "replace it with `roost storage disk replace`";
/** A full OSD logs one of these, and then aborts with some 200 more lines. */
const OUT_OF_SPACE = /bluefs _allocate allocation failed|bluefs enospc|No space left on device not handled/;
const LABEL_TIMEOUT_MS = 60_000;

interface OsdLabel {
  /** In bytes. */
  size: number;
  ceph_fsid?: string;
  ready?: string;
}

/**
 * Resolves to null if the OSD should not be running.
 * @param requireStartable runs before each start
 */
export async function reconcileOsd(
  workspace: Workspace,
  disk: CephDisk,
  requireStartable: () => Promise<void>,
): Promise<ServiceStatus | null> {
  const { id, osdId } = disk;
  if (osdId === null || disk.phase === "lost") {
    await workspace.stop(OSD_PREFIX + id);
    return null;
  }
  const dir = workspace.path(`osd-${id}`);
  const keyring = workspace.path(`osd-${id}.keyring`);
  const { address } = workspace;
  return await workspace.ensure({
    name: OSD_PREFIX + id,
    type: "osd",
    id: String(osdId),
    args: ["--osd-data", dir, "--keyring", keyring, "--public-addr", address, "--cluster-addr", address],
    explainExit: (output) => (OUT_OF_SPACE.test(output) ? TOO_FULL_TO_START : undefined),
    async prepare() {
      await workspace.writeKeyring(`osd-${id}`, `osd.${osdId}`, `osd.${id}`);
      await requireStartable();
      const { labeled, isFormatted } = await openOsd(workspace, disk);
      if (!isFormatted) return [dir, keyring, await format(workspace, disk, labeled, dir)];
      if (await isResized(workspace, disk))
        await workspace.runTool("ceph-bluestore-tool", ["bluefs-bdev-expand", "--path", dir, "--no-mon-config"], STORE_TIMEOUT_MS);
      return [dir, keyring, labeled!];
    },
  });
}

/** True if the device or file has grown beyond its row. It does no I/O to the disk, which may hang. */
export function isResized(workspace: Workspace, disk: CephDisk): Promise<boolean> {
  const measure = async (path: string): Promise<number> =>
    disk.device === null ? (await stat(path)).size : 512 * Number(await readFile(`/sys/class/block/${basename(path)}/size`, "utf8"));
  const measured = realpath(workspace.path(`osd-${disk.id}`, "block")).then(measure);
  return measured.then((sizeBytes) => hasGrown(disk, sizeBytes), ignore(ANY_ERRNO, false));
}

/** Rebuilds the directory of an OSD that is not running. It stays empty unless the disk is formatted. */
export async function openOsd(
  workspace: Workspace,
  disk: CephDisk,
): Promise<{ dir: string; labeled: string | null; isFormatted: boolean }> {
  const dir = workspace.path(`osd-${disk.id}`);
  await removeTree(dir);
  await mkdir(dir, { mode: 0o700 });
  const labeled = await findLabeledDevice(workspace, disk);
  // `ceph-osd --mkfs` sets `ready` last. Without it, the OSD has never stored any data.
  if (labeled === null || (await readOsdLabel(labeled)).ready !== "ready") return { dir, labeled, isFormatted: false };
  await workspace.runTool("ceph-bluestore-tool", ["prime-osd-dir", "--dev", labeled, "--path", dir, "--no-mon-config"]);
  await symlink(labeled, join(dir, "block"));
  return { dir, labeled, isFormatted: true };
}

/** The ids of the disks that have files here. */
export async function listLocalOsds(workspace: Workspace): Promise<string[]> {
  return (await readdir(workspace.path())).flatMap((name) => /^osd-(.+)\.keyring$/.exec(name)?.[1] ?? []);
}

/** The state may have been restored from a backup, and the maps rebuilt, so that neither knows a disk that still has data. */
export async function isPurged(workspace: Workspace, id: string): Promise<boolean> {
  if (findCeph(workspace.effects.store.view())?.purgedDisks?.includes(id) !== true) return false;
  const { osds } = await workspace.query<{ osds: { uuid: string }[] }>("osd dump");
  return !osds.some(({ uuid }) => uuid === id);
}

/** A device keeps its label, so that using it again takes a confirmation. */
export async function deleteOsd(workspace: Workspace, id: string): Promise<void> {
  await workspace.effects.services.stop(OSD_PREFIX + id);
  for (const suffix of ["", ".img", ".checked", ".keyring"]) await removeTree(workspace.path(`osd-${id}${suffix}`));
  workspace.effects.log.info("deleted the files of a removed disk", { diskId: id });
}

async function findLabeledDevice(workspace: Workspace, { id, device }: CephDisk): Promise<string | null> {
  const expected = await nullIfMissing(realpath(device ?? workspace.path(`osd-${id}.img`)));
  if (expected !== null && (await readOsdUuid(expected)) === id) return expected;
  const renamed = device === null ? null : await findOsdDevice(id);
  return renamed && (await realpath(renamed));
}

export async function readOsdLabel(device: string): Promise<OsdLabel> {
  const args = ["show-label", "--dev", device, "--no-mon-config"];
  const { stdout } = await runProgram("ceph-bluestore-tool", args, {
    privileges: PRIVILEGES.fileTool,
    files: { trusted: [device] },
    env: { CEPH_CONF: "/dev/null" },
    timeoutMs: LABEL_TIMEOUT_MS,
    package: "ceph-osd",
  });
  return Object.values(JSON.parse(stdout) as Record<string, OsdLabel>)[0]!;
}

/** @param labeled the device on which an earlier attempt was interrupted */
async function format(workspace: Workspace, disk: CephDisk, labeled: string | null, dir: string): Promise<string> {
  const { id, device, sizeBytes } = disk;
  if (disk.phase !== "adding") throw precondition("osd-lost", "the disk is missing or has lost its data", REPLACE_HINT);
  const view = await requireCurrent(workspace.effects, workspace.local);
  let path = workspace.path(`osd-${id}.img`);
  if (device === null) {
    await writeFile(path, "", { mode: 0o600 });
    await truncate(path, sizeBytes);
  } else {
    const [found] = (await nullIfMissing(listBlockDevices(labeled ?? device))) ?? [];
    const refusal =
      found === undefined
        ? "it does not exist"
        : (checkErasable(view.nodes.get(disk.nodeId), await realpath(found.path)) ?? checkFormat(view, disk, found));
    if (found === undefined || refusal !== null)
      throw precondition("osd-format-failed", `cannot format ${device}: ${refusal}`, REPLACE_HINT);
    await eraseDevice(found);
    path = await realpath(found.path);
  }
  workspace.effects.log.info("formatting a disk", { diskId: id, path });
  await symlink(path, join(dir, "block"));
  const keyring = ["--keyring", workspace.path(`osd-${id}.keyring`)];
  await workspace.runTool("ceph-osd", [
    "--mkfs",
    "--id",
    String(disk.osdId),
    "--osd-uuid",
    id,
    "--osd-data",
    dir,
    ...keyring,
    "--no-mon-config",
  ]);
  return path;
}

/** Why the device must not be formatted, or null. It may have changed since the operator chose it, or the name may now mean another one. */
export function checkFormat(
  view: Pick<View, "ceph" | "cephDisks">,
  { id, sizeBytes, wipe = [] }: CephDisk,
  device: BlockDevice,
): string | null {
  const ceph = view.ceph.get("self");
  const isForgotten = mayBeForgottenOsd(ceph, device.signatures);
  if (device.osdUuids.some((uuid) => uuid !== id && (isForgotten || view.cephDisks.has(uuid))))
    return "it holds another disk of the cluster storage";
  if (device.obstacle !== "") return device.obstacle;
  if (device.sizeBytes !== sizeBytes) return `its size has changed to ${formatBytes(device.sizeBytes)}`;
  const own = [`Ceph OSD ${id}`, toClusterSignature(ceph?.fsid ?? "")];
  const unconfirmed = device.signatures.filter((signature) => !own.includes(signature) && !wipe.includes(signature));
  return unconfirmed.length === 0 ? null : `it now contains ${formatList(unconfirmed)}`;
}
