/**
 * Code that handles pools may touch their files only through src/base/files/no-follow.ts and in a jail (programs.ts). So every other way to reach
 * a file is listed here, with what it is for. Before you extend a line, make sure that no path in a pool or a backup store can get there.
 */
import { type Files, stripLiterals } from "./checks.ts";

/** The directories of src that are handed paths in pools and stores. */
const SCOPE = /^src\/(?:storage|agent|hypervisor)\//;

/** Within those, the parts that never see such a path. */
const EXEMPT =
  /^src\/(?:agent\/(?:ceph|edge|keeper|network|node|runs|self-test|usage|vm\/console)|hypervisor\/(?:script|simulated))(?:\/|$)/;

const ALLOWED: Readonly<Record<string, string>> = {
  // The node's data directory.
  "agent/pool/known-pools.ts": "mkdir readdir readFile rm writeDurably",
  "agent/vm/cloud-init/seed.ts": "mkdir readdir rm stat writeFile",
  "storage/staging.ts": "mkdir readdir rename rm stat truncate writeFile",
  // Sockets, keys and pid files in its runtime directories.
  "agent/backup/exports.ts": "chmod chown",
  "agent/transfer/transport.ts": "chmod lchown mkdir",
  "hypervisor/libvirt/backups.ts": "existsSync mkdir readFile rm writeFile",
  "hypervisor/libvirt/block-pull.ts": "mkdir",
  "hypervisor/libvirt/disk-chains.ts": "readdir readFile stat",
  "hypervisor/libvirt/domain-log.ts": "open readdir",
  "hypervisor/process/last-status.ts": "link mkdir readdir rename unlink watch",
  "hypervisor/libvirt/file-ownership.ts": "chown mkdir readFile",
  "hypervisor/libvirt/migration.ts": "chmod chown lstat",
  "hypervisor/libvirt/secrets.ts": "readFile",
  "storage/iscsi/addresses.ts": "mkdir readFile rename rm writeFile",
  "storage/rbd/connection.ts": "mkdir rm writeDurably",
  // Private temporary directories.
  "agent/migration/local-disks.ts": "writeFile",
  "agent/vm/disks/secure-boot.ts": "glob readFile writeFile",
  "agent/vm/disks/swap.ts": "truncate writeFile",
  "hypervisor/libvirt/health.ts": "existsSync access",
  "hypervisor/libvirt/kvm-probe.ts": "readFile writeFile",
  "storage/backup/guest-files.ts": "glob mkdir mkdtemp writeFile",
  "storage/images/cloud-images.ts": "existsSync readFile realpath writeFile",
  // The host's /proc, /sys, /dev, /etc and software.
  "agent/vm/disks/host-disks.ts": "openExclusively readFile realpath stat",
  "hypervisor/firmware.ts": "existsSync",
  "hypervisor/hardware-inventory.ts": "readdir readFile readlink",
  "hypervisor/libvirt/consoles.ts": "open readdir readFile",
  "hypervisor/libvirt/driver.ts": "existsSync",
  "hypervisor/libvirt/host-devices.ts": "glob readFile",
  "hypervisor/libvirt/io-uring.ts": "readFile",
  "hypervisor/libvirt/limits.ts": "existsSync mkdir rm writeFile",
  "hypervisor/libvirt/setup.ts": "existsSync",
  "hypervisor/libvirt/suspend.ts": "readFile",
  "hypervisor/process/kill.ts": "readFile unlink",
  "hypervisor/process/pci-dma.ts": "open readdir",
  "hypervisor/process/processes.ts": "readdirSync readFileSync readFile",
  "storage/block/adoption.ts": "existsSync",
  "storage/block/host.ts": "existsSync mkdir openExclusively readdir readFile realpath writeDurably",
  "storage/block/increments.ts": "open",
  "storage/zfs/foreign.ts": "openExclusively readdir readlink realpath",
  "storage/zfs/host.ts": "readFile",
  "storage/arc.ts": "readFile writeFile",
  "storage/zfs/store.ts": "realpath",
  "storage/block/raw-device.ts": "open",
  "storage/lvm-thin/store.ts": "existsSync rm",
  "storage/lvm/nvme.ts": "existsSync readFile writeFile",
  "storage/lvm/scsi.ts": "existsSync readdir readFile realpath rm",
  "storage/lvm/volume-group.ts": "existsSync mkdir",
  "storage/dir/mount.ts": "open readdir readFile readlink stat",
  // Directories for sockets, and descriptors that no-follow.ts has opened.
  "storage/copy/export.ts": "mkdtemp rm",
  "storage/import/vm/vma-thread.ts": "writeSync",
  // These see paths in pools, but only ask for metadata.
  "hypervisor/libvirt/detached-disks.ts": "readdir readFile readlink",
  "hypervisor/libvirt/session.ts": "access readFile",
  "storage/backup/header.ts": "statfs",
  "storage/dir/pool.ts": "access statfs",
  "storage/iscsi/storage-node.ts": "statfs",
  // Only `lstat` sees paths in pools. The others are for its settings and its socket.
  "storage/iscsi/gateway.ts": "existsSync lstat mkdir readFile writeFile writeDurably",
  // The TPMs' runtime directories.
  "hypervisor/process/tpm.ts": "existsSync mkdir readFile rm writeFile",
};

/** What a source imports to open files. `*` stands for an import that hides the names. */
function listAccess(source: string): string[] {
  return [...source.matchAll(/^import (?!type )([^;]*?) from "([^"]+)";|\bimport\("([^"]+)"\)/gm)].flatMap(
    ([, clause = "", ...modules]) => {
      const module = modules.join("");
      const names = clause.startsWith("{") ? (clause.match(/(?<=[{,]\s*)(?!type |constants\b)\w+/g) ?? []) : ["*"];
      return /^(?:node:)?fs(?:\/promises)?$|\/base\/files\/(?!no-follow|runtime-dirs|pending-writes|iso|framed-file)/.test(module)
        ? names
        : [];
    },
  );
}

export function fileAccessFindings(files: Files): string[] {
  return [...files].flatMap(([path, source]) => {
    if (!SCOPE.test(path) || EXEMPT.test(path)) return [];
    const allowed = ALLOWED[path.slice("src/".length)]?.split(" ") ?? [];
    const used = listAccess(source);
    return [
      ...used.filter((name) => !allowed.includes(name)).map((name) => `${path}: ${name} follows links; see scripts/tidy/file-access.ts`),
      ...allowed.filter((name) => !used.includes(name)).map((name) => `${path}: ${name} is allowed, but no longer used`),
    ];
  });
}

/** The files that may connect to a path with `node:net`, because only root can write to its directory. */
const TRUSTED_SOCKETS = new Set([
  "src/agent/keeper/client.ts",
  "src/agent/keeper/process.ts",
  "src/agent/keeper/successor.ts",
  "src/base/files/runtime-dirs.ts",
  "src/base/rpc/local-client.ts",
  "src/base/rpc/unix-socket.ts",
  "src/hypervisor/libvirt/rpc/connection.ts",
  "src/hypervisor/simulated/migration.ts",
]);

/** The client removes only its user's private directories, and has no /proc on other systems. */
const CLIENT = /^src\/(?:cli|compat\/terraform)\//;

/** Anywhere else in src, the calls that src/base/files/runtime-dirs.ts replaces. A connection is taken for TCP if its line names a port. */
export function runtimeDirFindings(files: Files): string[] {
  return [...files].flatMap(([path, source]) => {
    if (!/^src\/.*\.ts$/.test(path) || CLIENT.test(path)) return [];
    const code = stripLiterals(source);
    const mayConnect = !TRUSTED_SOCKETS.has(path) && /\b(?:connect|createConnection)\b[^;]*from "node:net"/.test(source);
    const isMissing = {
      removeTree: /\brm(?:Sync)?\([^;]*\brecursive\b/.test(code),
      createTempDir: /\bmkdtempDisposable/.test(code),
      connectSocket: mayConnect && /(?<![.\w#]|async )(?:connect|createConnection)\((?!.*(?:\bport|Port|PORT)\b)/.test(code),
    };
    return Object.entries(isMissing).flatMap(([name, missing]) => (missing ? `${path}: use ${name}, which follows no links` : []));
  });
}
