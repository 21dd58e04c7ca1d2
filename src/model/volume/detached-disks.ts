/** Disks whose file was deleted, renamed or replaced, or whose storage has failed, while the VM is running. Pure. */
import { isNvram } from "./nvram.ts";
import { isGeneratedFileName } from "./names.ts";

export interface DetachedDisk {
  /** Such as `vda`, `nvram` or `tpm`. */
  target: string;
  path: string;
  /** `/proc/PID/fd/N` on the VM's node. N stays a placeholder if the file was renamed. */
  openAs: string;
  /** QEMU cannot read it either, so closing it loses nothing more. */
  isUnreadable: boolean;
}

/** The advice for a running VM whose file is missing, where it is not known what QEMU has open. */
export const RESCUE_FIRST =
  "do not stop or migrate the VM, because QEMU may hold the only current copy; `roost doctor` shows how to save it while its node is responding";

export function describeDetached(disks: readonly DetachedDisk[]): string {
  return `QEMU holds the only current copy of ${formatDisks(disks)}, because the file was deleted, renamed or replaced`;
}

export function describeUnreadable(disks: readonly DetachedDisk[]): string {
  return `reading ${formatDisks(disks)} fails with an I/O error`;
}

function formatDisks(disks: readonly DetachedDisk[]): string {
  return disks.map(({ target, path }) => `${target} (${path})`).join(", ");
}

export function describeRescue(vmName: string, disks: readonly DetachedDisk[]): string {
  const flags = disks.map(({ target }) => `--disk ${target}`).join(" ");
  // A live move copies neither UEFI and TPM state nor files that the VM uses in place.
  if (disks.every((disk) => !isNvram(disk) && isGeneratedFileName(disk.path.slice(disk.path.lastIndexOf("/") + 1))))
    return `do not stop or migrate the VM yet. roost copies the data to a new file by itself if the pool responds and has enough space. To save it yourself while the VM keeps running, run \`roost vm move-disks ${vmName} ${flags} --pool POOL --wait\`; POOL may be the current pool, if that is still available`;
  const copies = disks.map(
    ({ openAs, path }) => `cp --sparse=always ${openAs} ${path}.saved && mv --backup=numbered ${path}.saved ${path}`,
  );
  const lookup = disks.some(({ openAs }) => openAs.endsWith("/N")) ? " (find N with `ls -l` in that directory)" : "";
  return `do not stop or migrate the VM yet. To save its data, run \`roost vm pause ${vmName} --wait\`, then on its node run \`${copies.join(" && ")}\`${lookup}. Once the copy has succeeded, and not before, run \`roost vm stop ${vmName} --force --wait\`, accept the loss of QEMU's copy, and run \`roost vm start ${vmName}\``;
}
