/**
 * Builds dist/roost_VERSION_ARCH.deb around dist/roost: binary, units, completion, man page, config file.
 * Also writes the SBOM, SHA256SUMS and SHA256SUMS.sig.
 *
 *   npm run package                 builds the binary first
 *   npm run package -- --binary F   takes this binary, and its version
 *   npm run package -- --key F      signs with this Ed25519 private key (PEM); default: the file that ROOST_RELEASE_KEY names
 *   npm run package -- --quick      compresses little: for tests
 */
import { execFileSync } from "node:child_process";
import { chmodSync, copyFileSync, cpSync, mkdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { basename, dirname, join, relative, resolve } from "node:path";
import { parseArgs } from "node:util";
import { configTemplate } from "../src/model/node/config.ts";
import { AGENT_UNIT, agentUnit, WATCHDOG_UNIT, WATCHDOG_UNIT_TEXT } from "../src/daemon/systemd/units.ts";
import { readDocs } from "./docs/site.ts";
import { manPage } from "./package/man.ts";
import { buildSbom, signRelease } from "./package/release.ts";

const ROOT = join(import.meta.dirname, "..");
const PROGRAM = "/usr/bin/roost";
const ARCHITECTURES: Readonly<Record<string, { deb: string; qemu: string }>> = {
  x64: { deb: "amd64", qemu: "qemu-system-x86" },
  arm64: { deb: "arm64", qemu: "qemu-system-arm" },
};

/** What a host needs to run VMs. libvirt-daemon-system brings virtlogd, without which the logs of serial consoles grow without bound. */
const DEPENDS = ["libvirt-daemon-system", "libvirt-clients", "qemu-utils", "dnsmasq-base", "nftables", "iproute2", "kmod", "curl"];
const RECOMMENDS = [
  "systemd-container",
  "xz-utils",
  "zstd",
  "lzop",
  "ovmf",
  "swtpm",
  "swtpm-tools",
  "qemu-block-extra",
  "gpgv",
  "ubuntu-cloud-keyring",
  "haproxy",
  "wireguard-tools",
];
/** Ceph takes over 200 MB, and `roost storage init` says how to install it. */
const SUGGESTS = [
  "libguestfs-perl",
  "lvm2",
  "thin-provisioning-tools",
  "multipath-tools",
  "sg3-utils",
  "nvme-cli",
  "tgt",
  "tgt-rbd",
  "ceph-mon",
  "ceph-mgr",
  "ceph-osd",
  "smartmontools",
  "fence-agents",
  "chrony",
  "lego",
  "xen-system-amd64",
  "grub-xen-host",
  "qemu-system-xen",
  "tpm2-tools",
];

function control(version: string, installedKib: number): string {
  const { deb, qemu } = architecture();
  return `Package: roost
Version: ${version}
Architecture: ${deb}
Section: admin
Priority: optional
Maintainer: roost maintainers <maintainers@roost.invalid>
Installed-Size: ${installedKib}
Depends: ${[qemu, ...DEPENDS].join(", ")}
Recommends: ${RECOMMENDS.join(", ")}
Suggests: ${SUGGESTS.join(", ")}
Description: turns Linux hosts into one cluster of virtual machines
 Every host runs the same binary. When a host fails, its VMs restart on the
 others within seconds, and never run twice.
 There is no central server and no database to install.
 .
 To get started, run "roost up" on the first host and "roost join" on the
 others, or read "roost docs tutorial".
`;
}

function architecture(): { deb: string; qemu: string } {
  const known = ARCHITECTURES[process.arch];
  if (known === undefined) throw new Error(`packaging is not supported on ${process.arch}`);
  return known;
}

/** Returns the path of the package. */
export function buildPackage({ binary, folder, quick }: { binary: string; folder: string; quick: boolean }): string {
  const ask = (...words: string[]): string => execFileSync(binary, words, { encoding: "utf8" });
  const [, version] = /(\d+\.\d+\.\d+\S*)/.exec(ask("--version")) ?? [];
  if (version === undefined) throw new Error(`${binary} did not report its version`);
  const tree = join(folder, "package");
  rmSync(tree, { recursive: true, force: true });
  const add = (path: string, text: string | Buffer, mode = 0o644): void => {
    mkdirSync(dirname(join(tree, path)), { recursive: true });
    writeFileSync(join(tree, path), text, { mode });
    chmodSync(join(tree, path), mode);
  };
  mkdirSync(join(tree, dirname(PROGRAM)), { recursive: true });
  copyFileSync(binary, join(tree, PROGRAM));
  chmodSync(join(tree, PROGRAM), 0o755);
  add(`/lib/systemd/system/${AGENT_UNIT}`, agentUnit(PROGRAM));
  add(`/lib/systemd/system/${WATCHDOG_UNIT}`, WATCHDOG_UNIT_TEXT);
  add("/usr/share/bash-completion/completions/roost", ask("completion", "bash"));
  add("/usr/share/zsh/vendor-completions/_roost", ask("completion", "zsh"));
  add("/usr/share/fish/vendor_completions.d/roost.fish", ask("completion", "fish"));
  add("/usr/share/man/man1/roost.1", manPage(version, ask));
  execFileSync("gzip", ["-9n", join(tree, "/usr/share/man/man1/roost.1")]);
  add("/etc/roost/config.yaml", configTemplate());
  add("/usr/lib/roost/xen.py", readFileSync(join(ROOT, "examples", "plugins", "xen.py")), 0o755);
  add("/usr/share/doc/roost/copyright", `${readFileSync(join(ROOT, "LICENSE"), "utf8")}\n${ask("licenses")}`);
  const docs = readDocs();
  for (const [path, contents] of docs) add(`/usr/share/doc/roost/${path}`, contents);
  const kib = Math.ceil((statSync(binary).size + Buffer.concat([...docs.values()]).length) / 1024) + 200;
  add("/DEBIAN/control", control(version, kib));
  add("/DEBIAN/conffiles", "/etc/roost/config.yaml\n");
  for (const name of ["postinst", "prerm", "postrm"]) {
    cpSync(join(ROOT, "scripts", "package", name), join(tree, "DEBIAN", name));
    chmodSync(join(tree, "DEBIAN", name), 0o755);
  }
  const path = join(folder, `roost_${version}_${architecture().deb}.deb`);
  // Debian 12 reads zstd. xz would make it a tenth smaller, and take minutes.
  const words = ["--build", "--root-owner-group", "-Zzstd", quick ? "-z1" : "-z10", tree, `${path}.new`];
  execFileSync("dpkg-deb", words, { stdio: ["ignore", "ignore", "inherit"] });
  renameSync(`${path}.new`, path);
  rmSync(tree, { recursive: true });
  return path;
}

if (import.meta.main) {
  const { values } = parseArgs({ options: { binary: { type: "string" }, key: { type: "string" }, quick: { type: "boolean" } } });
  const keyFile = values.key ?? process.env["ROOST_RELEASE_KEY"];
  const key = keyFile === undefined ? null : readFileSync(keyFile, "utf8");
  if (values.binary === undefined) execFileSync("node", [join(ROOT, "scripts", "bundle.ts")], { stdio: "inherit" });
  const binary = resolve(values.binary ?? join(ROOT, "dist", "roost"));
  const dist = join(ROOT, "dist");
  const path = buildPackage({ binary, folder: dist, quick: values.quick === true });
  const [, version = ""] = basename(path).split("_");
  const sbom = `roost_${version}.cdx.json`;
  writeFileSync(join(dist, sbom), buildSbom(version, execFileSync(binary, ["licenses"], { encoding: "utf8" })));
  signRelease(dist, [basename(path), sbom, ...(binary === join(dist, "roost") ? ["roost"] : [])], key);
  if (key === null)
    process.stderr.write("The release is not signed, so `roost upgrade --all` will reject it. Pass `--key FILE` (see SECURITY.md).\n");
  process.stdout.write(`${relative(process.cwd(), path)}: ${(statSync(path).size / 1e6).toFixed(1)} MB\n`);
}
