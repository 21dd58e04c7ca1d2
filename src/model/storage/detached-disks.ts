/** Disks whose file was deleted, renamed or replaced while the VM is running. */
import { RoostError } from "../../base/errors.ts";

export interface DetachedDisk {
  /** Such as `vda`, or `nvram`. */
  target: string;
  path: string;
  /** `/proc/PID/fd/N` on the VM's node. N stays a placeholder if the file was renamed. */
  openAs: string;
}

export function describeDetached(disks: readonly DetachedDisk[]): string {
  const list = disks.map(({ target, path }) => `${target} (${path})`).join(", ");
  return `QEMU holds the only current copy of ${list}: the file was deleted, renamed or replaced`;
}

export function describeRescue(vmName: string, disks: readonly DetachedDisk[]): string {
  const copies = disks.map(
    ({ openAs, path }) => `cp --sparse=always ${openAs} ${path}.saved && mv --backup=numbered ${path}.saved ${path}`,
  );
  const lookup = disks.some(({ openAs }) => openAs.endsWith("/N")) ? " (ls -l of that directory shows N)" : "";
  return `Do not stop or migrate the VM yet. To save its data: roost vm pause ${vmName} --wait; on its node: ${copies.join(" && ")}${lookup}; only if that succeeded: roost vm force-shutdown ${vmName} --wait; roost vm start ${vmName}`;
}

/** @throws RoostError `precondition` if there are any such disks */
export function requireNoDetached(vmName: string, disks: readonly DetachedDisk[]): void {
  if (disks.length === 0) return;
  throw new RoostError(
    { kind: "precondition", reason: `vm ${vmName}: ${describeDetached(disks)}` },
    `${describeRescue(vmName, disks)}. To discard the data instead, use --force`,
  );
}
