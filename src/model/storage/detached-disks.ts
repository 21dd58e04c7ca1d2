/** Disks whose file was deleted, renamed or replaced while the VM is running. */
import { RoostError } from "../../base/errors.ts";
import { isGeneratedFileName } from "./volume-names.ts";

export interface DetachedDisk {
  /** Such as `vda`, or `nvram`. */
  target: string;
  path: string;
  /** `/proc/PID/fd/N` on the VM's node. N stays a placeholder if the file was renamed. */
  openAs: string;
}

export function describeDetached(disks: readonly DetachedDisk[]): string {
  const list = disks.map(({ target, path }) => `${target} (${path})`).join(", ");
  return `QEMU holds the only current copy of ${list}, because the file was deleted, renamed or replaced`;
}

export function describeRescue(vmName: string, disks: readonly DetachedDisk[]): string {
  const flags = disks.map(({ target }) => `--disk ${target}`).join(" ");
  // A live move copies neither UEFI variables nor files that the VM uses in place.
  if (disks.every(({ target, path }) => target !== "nvram" && isGeneratedFileName(path.slice(path.lastIndexOf("/") + 1))))
    return `do not stop or migrate the VM yet. To save its data while it keeps running, run \`roost vm move-disks ${vmName} ${flags} --pool POOL --wait\`; POOL may be the current pool`;
  const copies = disks.map(
    ({ openAs, path }) => `cp --sparse=always ${openAs} ${path}.saved && mv --backup=numbered ${path}.saved ${path}`,
  );
  const lookup = disks.some(({ openAs }) => openAs.endsWith("/N")) ? " (find N with `ls -l` in that directory)" : "";
  return `do not stop or migrate the VM yet. To save its data, run \`roost vm pause ${vmName} --wait\`, then on its node run \`${copies.join(" && ")}\`${lookup}. Once the copy has succeeded, and not before, run \`roost vm stop ${vmName} --force --wait\` and \`roost vm start ${vmName}\``;
}

/** @throws RoostError `precondition` if there are any such disks */
export function requireNoDetached(vmName: string, disks: readonly DetachedDisk[]): void {
  if (disks.length === 0) return;
  throw new RoostError(
    { kind: "precondition", reason: `VM ${vmName}: ${describeDetached(disks)}` },
    `${describeRescue(vmName, disks)}. To discard the data instead, pass \`--force\``,
  );
}
