/** Debian root file systems with roost's dependencies, for lab nodes, hosts with systemd and emulated hosts. They are built once, in `.lab`. */
import { createHash } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { mkdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { precondition } from "../../src/base/errors.ts";
import { CHECKOUT, type Progress } from "./paths.ts";
import { run } from "./run.ts";

const CODENAMES = { "12": "bookworm", "13": "trixie" } as const;
export type DebianRelease = keyof typeof CODENAMES;

/** The package's dependencies, so that installing it needs no network, plus the tools of a typical installation. */
const PACKAGES = [
  ..."systemd-sysv dbus udev libatomic1 libvirt-daemon-system libvirt-clients qemu-system-x86 qemu-utils".split(" "),
  ..."dnsmasq-base nftables iproute2 procps kmod curl openssh-client ovmf swtpm swtpm-tools systemd-container apparmor".split(" "),
];

export interface RootOptions {
  release: DebianRelease;
  /** Installed in addition. */
  packages?: readonly string[];
  /** A metapackage, such as `linux-image-amd64`. Its kernel is unpacked into /boot and /lib/modules. */
  kernel?: string;
}

export function parseRelease(text: string): DebianRelease {
  if (Object.hasOwn(CODENAMES, text)) return text as DebianRelease;
  throw precondition("lab", `the Debian release must be ${Object.keys(CODENAMES).join(" or ")}, got ${JSON.stringify(text)}`);
}

/** The version of this machine's system, whichever that is. */
export function readVersionId(): string {
  return /^VERSION_ID="?([^"\n]*)/m.exec(readFileSync("/etc/os-release", "utf8"))?.[1] ?? "";
}

/** The release that this machine runs. */
export function getMachineRelease(): DebianRelease {
  return parseRelease(readVersionId());
}

/** Returns the path of the root file system. Building it needs root, and takes about a minute and 600 MB. */
export async function ensureDebianRoot({ release, packages = [], kernel }: RootOptions, progress: Progress): Promise<string> {
  const recipe = [
    ..."mmdebstrap --variant=minbase --mode=root --format=dir --dpkgopt=force-unsafe-io".split(" "),
    `--include=${[...PACKAGES, ...packages].join(",")}`,
    `--aptopt=APT::Install-Recommends "false"`,
    ...["locale", "man"].map((name) => `--dpkgopt=path-exclude=/usr/share/${name}/*`),
    ...(kernel === undefined ? [] : [`--customize-hook=${formatKernelHook(kernel)}`]),
    '--customize-hook=rm -f "$1"/etc/machine-id "$1"/etc/resolv.conf',
    CODENAMES[release],
  ];
  const root = join(CHECKOUT, ".lab", `debian-${release}-${createHash("sha256").update(recipe.join("\n")).digest("hex").slice(0, 8)}`);
  if (existsSync(root)) return root;
  progress(`building a Debian ${release} root file system (first run only)`);
  await mkdir(join(CHECKOUT, ".lab"), { recursive: true });
  const partial = `${root}.${process.pid}`;
  try {
    // Use a private mount namespace, so that an interrupted run leaves no /dev mounted in a directory that is then deleted.
    await run(["unshare", "--mount", ...recipe, partial], { timeoutMs: 900_000 });
    // Another test may have built it meanwhile.
    if (!existsSync(root)) await rename(partial, root);
  } finally {
    await rm(partial, { recursive: true, force: true });
  }
  return root;
}

/** Installing the kernel would build an initramfs that nobody boots. depmod decompresses every module, so the large groups are left out. */
function formatKernelHook(metapackage: string): string {
  const unused = [
    "sound",
    ..."gpu media iio staging infiniband comedi net/wireless net/ethernet".split(" ").map((name) => `drivers/${name}`),
  ];
  return [
    'cd "$1" && export APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"',
    `apt-get -o APT::Sandbox::User=root download $(apt-cache depends ${metapackage} | sed -n 's/.*Depends: //p')`,
    `dpkg-deb --fsys-tarfile linux-image-*.deb | tar -x --keep-directory-symlink ${unused.map((path) => `--exclude='*/kernel/${path}'`).join(" ")}`,
    "rm linux-image-*.deb",
    "chroot . depmod $(ls lib/modules)",
  ].join(" && ");
}
