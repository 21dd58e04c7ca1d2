/** Reads which files a domain's disks consist of from libvirtd's status files. That needs no answer from libvirtd, and is cheap enough to poll. */
import { readdir, readFile, stat } from "node:fs/promises";
import { join } from "node:path";
import { ignore } from "../../base/failures.ts";
import type { DiskChain, DomainRef } from "../driver.ts";
import { STATUS_DIRS, type StatusDirs, toKeptStatusPath } from "../process/last-status.ts";
import { nameHasMark, processMark } from "./domain-mark.ts";
import { childElements, diskTarget, type Element, findChild, getAttributes, parseDomain, tagName } from "./xml/elements.ts";

/** A libvirtd that does not run as root has its files elsewhere. */
const ABSENT = ["ENOENT", "EACCES"] as const;
const MAX_CACHED = 2_000;

export class DiskChainReader {
  readonly #dirs: StatusDirs;
  /** By process mark. */
  readonly #cache = new Map<string, { path: string; version: string; chains: DiskChain[] }>();

  constructor(dirs = STATUS_DIRS) {
    this.#dirs = dirs;
  }

  /** Implements `Driver.diskChains`. */
  async read(ref: DomainRef): Promise<DiskChain[] | null> {
    const mark = processMark(ref);
    const known = this.#cache.get(mark);
    if (known !== undefined && (await readVersion(known.path)) === known.version) return known.chains;
    const names = await readdir(this.#dirs.live).catch(ignore(ABSENT, []));
    const live = names.filter((name) => name.endsWith(".xml") && nameHasMark(name.slice(0, -4), mark));
    for (const path of [...live.map((name) => join(this.#dirs.live, name)), toKeptStatusPath(this.#dirs, ref.vmId)]) {
      const version = await readVersion(path);
      const [xml = ""] = /<domain [^]*<\/domain>/.exec(await readFile(path, "utf8").catch(ignore(ABSENT, ""))) ?? [];
      if (version === null || !nameHasMark(/<name>(.*?)</.exec(xml)?.[1] ?? "", mark)) continue;
      if (this.#cache.size >= MAX_CACHED) this.#cache.clear();
      const chains = parseDiskChains(xml);
      if (!path.startsWith(`${this.#dirs.live}/`)) return await dropDeleted(chains);
      this.#cache.set(mark, { path, version, chains });
      return chains;
    }
    return null;
  }
}

/** An overlay that has been deleted since was merged or discarded. */
async function dropDeleted(chains: readonly DiskChain[]): Promise<DiskChain[]> {
  const kept: DiskChain[] = [];
  for (const chain of chains) if (chain.layers.length < 2 || (await readVersion(chain.layers[0]!.address)) !== null) kept.push(chain);
  return kept;
}

async function readVersion(path: string): Promise<string | null> {
  const found = await stat(path, { bigint: true }).catch(ignore(ABSENT, null));
  return found && `${found.ino} ${found.mtimeNs} ${found.size}`;
}

function parseDiskChains(xml: string): DiskChain[] {
  const disks = childElements(findChild(parseDomain(xml), "devices")).filter((device) => tagName(device) === "disk");
  return disks.map((disk) => ({ target: diskTarget(disk), layers: listLayers(disk) }));
}

function listLayers(layer: Element | undefined): DiskChain["layers"] {
  const source = layer && findChild(layer, "source");
  if (layer === undefined || source === undefined) return [];
  const { "@_file": file, "@_dev": device, "@_name": name = "", "@_protocol": protocol } = getAttributes(source);
  return [
    { address: file ?? device ?? name, isFile: file !== undefined, isExport: protocol === "nbd" },
    ...listLayers(findChild(layer, "backingStore")),
  ];
}
