/** ZFS's tool, and what ZFS needs from its host: a limit for its cache, the ARC, and that nothing looks into guests' disks. */
import { readFile } from "node:fs/promises";
import { nullIfMissing } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import type { PoolWarning } from "../../model/node/node.ts";
import { limitArc } from "../arc.ts";
import { installUdevRules, runHostTool, updateHostFile } from "../block/host.ts";

/** Prints the name of the zvol behind a device. */
export const ZVOL_ID = "/lib/udev/zvol_id";
/** Not in /run, because zvols appear before the agent starts. */
const UDEV_RULES_PATH = "/etc/udev/rules.d/55-roost-zfs.rules";
const UDEV_RULES = `KERNEL=="zd*", ACTION!="remove", PROGRAM=="${ZVOL_ID} $devnode", RESULT=="*/roost-catalog|*/roost-${"[0-9a-f]".repeat(12)}-*", \
ENV{UDEV_DISABLE_PERSISTENT_STORAGE_RULES_FLAG}="1", OPTIONS:="nowatch"\n`;
const LVM_CONFIG_PATH = "/etc/lvm/lvmlocal.conf";
const LVM_FILTER = '"r|^/dev/zvol/.*/roost-[^/]*$|"';

export const zfs = (...args: string[]): Promise<string> => runHostTool("zfsutils-linux", "zfs", ...args);
export const zpool = (...args: string[]): Promise<string> => runHostTool("zfsutils-linux", "zpool", ...args);

export async function listRows(properties: string, ...args: string[]): Promise<string[][]> {
  return ((await zfs("list", "-Hpo", properties, ...args)).match(/.+/g) ?? []).map((line) => line.split("\t"));
}

export async function loadModule(): Promise<void> {
  await runHostTool("kmod", "modprobe", "zfs");
}

export async function prepareHost(): Promise<void> {
  await installUdevRules(UDEV_RULES_PATH, UDEV_RULES);
  await limitArc();
}

/** LVM has only one global filter, so that of an operator is theirs to change. */
export async function hideZvolsFromLvm(): Promise<PoolWarning[]> {
  const config = await nullIfMissing(readFile(LVM_CONFIG_PATH, "utf8"));
  if (config === null) return [];
  const filter = await runHostTool("lvm2", "lvmconfig", "--typeconfig=full", "devices/global_filter").catch(ignore("unavailable", ""));
  if (/"r.(?:[^"]*(?:zd|zvol)|\.\*.")/.test(filter)) return [];
  if (filter.trim() !== 'global_filter=["a|.*|"]')
    return [{ what: "the host's LVM may scan guests' disks", do: `add ${LVM_FILTER} to the start of global_filter in /etc/lvm/lvm.conf` }];
  await updateHostFile(LVM_CONFIG_PATH, `${config}\n# Added by roost.\ndevices {\n\tglobal_filter = [${LVM_FILTER}]\n}\n`);
  return [];
}
