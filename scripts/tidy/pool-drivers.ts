/**
 * Only a pool driver's own files may name it. All other code asks src/model/pool/drivers.ts for a capability, so that a new driver is not
 * forgotten in a comparison somewhere.
 */
import { type Files, listImports, resolveImport } from "./checks.ts";

/** Where the same word means something else, and the wiring of the iSCSI target. */
const EXCEPTIONS: readonly { why: string; uses: RegExp; paths: RegExp }[] = [
  { why: "a kind of backup store", uses: /^"dir"/, paths: /\/backup[/-]/ },
  { why: "a protocol of QEMU", uses: /^"(?:rbd|iscsi)"/, paths: /hypervisor\/libvirt\/|model\/volume\/(?:disk|qemu-image)\.ts/ },
  { why: "a word of lsblk or Ceph", uses: /^"(?:rbd|iscsi)"/, paths: /agent\/ceph\/disks\.ts|storage\/ceph\/plan\.ts/ },
  { why: "the command for a discovered target", uses: /^"iscsi-san"/, paths: /api\/node\/discovery\.ts/ },
  { why: "the table of features, whose test requires every driver", uses: /^"/, paths: /model\/features\.ts/ },
  { why: "the name of a program", uses: /^"(?:lvm|zfs)"/, paths: /base\/process\/privileges\.ts/ },
  {
    why: "the target is a part of the daemon, and other nodes call it",
    uses: /^src\/storage\/iscsi\/|^"iscsi"/,
    paths: /(?:daemon\/parts\/(?:agent|iscsi)|api\/subsystems|api\/internal\/disks|agent\/pool\/pools|storage\/pool)\.ts/,
  },
];

/** The directory driver also holds the helpers for files on a host, which anything may import. */
const FILE_HELPERS = /^src\/storage\/dir\/(?!pool\.ts)/;

export function poolDriverFindings(files: Files, kinds: readonly string[]): string[] {
  const names = kinds.join("|");
  const own = new RegExp(`^src/(?:model/pool/drivers/|storage/(?:${names})/)`);
  const naming = new RegExp(String.raw`"(?:${names})"|(?:[!=]==|case) \w+_POOL_KIND|_POOL_KIND [!=]==`, "g");
  return [...files].flatMap(([path, source]) => {
    if (!/^src\/(?!gen\/|(?:model\/pool|storage)\/drivers\.ts).*\.tsx?$/.test(path) || own.test(path)) return [];
    const imported = listImports(source).flatMap(({ specifier }) => resolveImport(path, specifier) ?? []);
    const found = [...(source.match(naming) ?? []), ...imported.filter((target) => own.test(target) && !FILE_HELPERS.test(target))];
    return found
      .filter((use) => !EXCEPTIONS.some(({ uses, paths }) => uses.test(use) && paths.test(path)))
      .map((use) => `${path}: ${use}; ask getPoolDriver for a capability`);
  });
}
