/** `boot.root`: the root file system of a directly booted kernel. Pure. */
import { quote, type Validator } from "./validator.ts";
import type { DiskDefinition, VmDefinition } from "./vm.ts";

/** A disk's target and an optional partition number. */
const TARGET = /^([vsh]d[a-z])(\d{0,3})$/;
const VERBATIM = /^(?:\/dev\/|(?:PART)?(?:UUID|LABEL)=)[\w./:=-]{1,128}$/;

export function validateRoot({ boot, disks, hypervisor }: VmDefinition, errors: Validator): void {
  if (boot?.root === undefined) return;
  if (/(?:^|\s)root=/.test(boot.cmdline)) errors.add("boot.root", "cannot be combined with `root=` in `boot.cmdline`");
  if (!VERBATIM.test(boot.root) && findGuestDevice(disks, boot.root, hypervisor) === null)
    errors.add(
      "boot.root",
      `expected the target of a disk with an optional partition (vda1), a path in /dev, UUID=… or LABEL=…, not ${quote(boot.root)}`,
    );
}

export function getKernelCmdline({ boot, disks, hypervisor }: Pick<VmDefinition, "boot" | "disks" | "hypervisor">): string {
  if (boot?.root === undefined) return boot?.cmdline ?? "";
  return `root=${findGuestDevice(disks, boot.root, hypervisor) ?? boot.root} ${boot.cmdline}`.trimEnd();
}

/** Linux ignores targets: it names the disks of each driver in the order that it finds them. So target sda is /dev/vda on the virtio bus. */
function findGuestDevice(disks: readonly DiskDefinition[], root: string, hypervisor: string | undefined): string | null {
  const [, target, partition = ""] = TARGET.exec(root) ?? [];
  const hardDisks = disks.filter(({ device }) => device === "disk");
  const disk = hardDisks.find((one) => one.target === target);
  if (disk === undefined) return null;
  // Xen tells the guest what to call each disk.
  if (hypervisor === "xen" && disk.target.startsWith("vd")) return `/dev/x${root}`;
  const prefix = getDriverPrefix(disk.bus);
  const index = hardDisks.filter((one) => getDriverPrefix(one.bus) === prefix && one.target.slice(2) < disk.target.slice(2)).length;
  if (prefix === "nvme") return `/dev/nvme${index}n1${partition && `p${partition}`}`;
  return `/dev/${prefix}${String.fromCharCode(97 + index)}${partition}`;
}

function getDriverPrefix(bus: string): string {
  return { virtio: "vd", nvme: "nvme" }[bus] ?? "sd";
}
