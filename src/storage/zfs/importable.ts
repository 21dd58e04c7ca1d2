/** ZFS pools that this host has not imported. roost puts the owner's node ID in a pool's comment, which can be read without an import. */
import { ProgramError } from "../../base/process/run.ts";
import { zpool } from "./host.ts";

/** Guests' volumes, which could hold a pool with the same name, have no links in these directories. */
const SEARCH_DIRS = ["-d/dev/disk/by-id", "-d/dev/disk/by-partuuid"];

/**
 * A guest with one of the host's disks can still forge a pool. With an alternate root, the host neither imports it at boot nor mounts its file
 * systems over its own directories.
 */
export const IMPORT_OPTIONS = ["-N", "-R/run/roost-zfs", ...SEARCH_DIRS];

/** A comment has at most 32 characters, which a UUID has without its dashes. */
export function toComment(nodeId: string): string {
  return nodeId.replace(/^(\w{8})-(\w{4})-(\w{4})-(\w{4})-(\w{12})$/, "$1$2$3$4$5");
}

/** Changes nothing. Null if there is no such pool. */
export async function findImportable(name: string): Promise<{ nodeId: string | undefined } | null> {
  const listing = await zpool("import", ...SEARCH_DIRS).catch((error: unknown) => {
    if (error instanceof ProgramError && error.stderr.includes("no pools available")) return "";
    throw error;
  });
  return parseImportable(listing, name);
}

/** @param listing the output of `zpool import` */
export function parseImportable(listing: string, name: string): { nodeId: string | undefined } | null {
  const section = listing.split(/^ *pool: /m).find((one) => one.startsWith(`${name}\n`));
  if (section === undefined) return null;
  const comment = /^ *comment: (\S+)$/m.exec(section)?.[1];
  return { nodeId: comment?.replace(/^(\w{8})(\w{4})(\w{4})(\w{4})(\w{12})$/, "$1-$2-$3-$4-$5") };
}
