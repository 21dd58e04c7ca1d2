/** The real `lvm` driver and the real LVM, on loop devices. Multipath, reservations and activation are the stand-ins in ./san-bin. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const BIN = join(import.meta.dirname, "san-bin");
const STAND_INS = ["dmsetup", "mpathpersist", "multipath", "multipathd", "sg_persist", "sg_turs"];
/** What each host has for itself. */
const HOST_DIRS = ["/dev/mapper", "/dev/disk", "/etc/multipath", "/etc/lvm/backup"];

export function shell(script: string): string {
  return execFileSync("bash", ["-ec", script], { encoding: "utf8", stdio: "pipe" }).trim();
}

/** It changes the mounts of the whole process, so that must have a mount namespace of its own. */
export class LoopSan implements Disposable {
  readonly dir = mkdtempSync("/tmp/roost-san-");
  /** By WWID. */
  readonly #devices = new Map<string, string>();

  constructor() {
    const { dir } = this;
    shell(`mount -t tmpfs san ${dir}; cd ${dir}; mkdir bin upper work; mount -t tmpfs run /run
      mount -t overlay etc -o lowerdir=/etc,upperdir=${dir}/upper,workdir=${dir}/work /etc; mkdir -p ${HOST_DIRS.join(" ")}`);
    writeFileSync("/etc/lvm/lvmlocal.conf", "global { activation = 0 } devices { obtain_device_list_from_udev = 0 }\n");
    symlinkSync(join(BIN, "lvm"), join(dir, "bin", "lvm"));
    for (const name of STAND_INS) symlinkSync(join(BIN, "tools"), join(dir, "bin", name));
    process.env["PATH"] = `${dir}/bin:${process.env["PATH"]}`;
  }

  /** Everything that follows happens on this host, which sees all LUNs. */
  switchTo(host: string): void {
    for (const target of HOST_DIRS) {
      mkdirSync(join(this.dir, host, target), { recursive: true });
      execFileSync("mount", ["--bind", join(this.dir, host, target), target]);
    }
    mkdirSync("/dev/disk/by-id", { recursive: true });
    for (const [wwid, device] of this.#devices) if (!existsSync(toLunPath(wwid))) symlinkSync(device, toLunPath(wwid));
  }

  /** Returns its WWID. Hosts see it after `switchTo`. */
  addLun(copyOf?: string): string {
    const wwid = `3600a09803830300${this.#devices.size}`;
    const create = copyOf === undefined ? "truncate --size=320M" : `cp --sparse=always ${this.toFile(copyOf)}`;
    const device = shell(`${create} ${this.toFile(wwid)}; losetup --find --show ${this.toFile(wwid)}`);
    // A loop device stays read-only after its last user has made it so.
    shell(`blockdev --setrw ${device}`);
    this.#devices.set(wwid, device);
    writeFileSync(join(this.dir, `keys.${wwid}`), "");
    return wwid;
  }

  toFile(wwid: string): string {
    return join(this.dir, `lun.${wwid}`);
  }

  listKeys(wwid: string): string[] {
    return [...new Set(readFileSync(join(this.dir, `keys.${wwid}`), "utf8").match(/\w+/g))];
  }

  /** The files and active volumes that a pool has added to the current host. */
  listHostChanges(): string[] {
    return shell("find /etc/multipath /dev/mapper ! -type d | sort").match(/.+/g) ?? [];
  }

  [Symbol.dispose](): void {
    shell(`losetup --noheadings --output=NAME,BACK-FILE | grep -F ${this.dir}/ | cut -d ' ' -f 1 | xargs -r losetup --detach
      umount --lazy ${this.dir}`);
    rmdirSync(this.dir);
  }
}

export function toLunPath(wwid: string): string {
  return `/dev/disk/by-id/scsi-${wwid}`;
}
