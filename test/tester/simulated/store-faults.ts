/** What happens to a backup store's directory or bucket. */
import type { View } from "../../../src/model/view.ts";
import { HEADER_KEY } from "../../../src/storage/backup/backends/backend.ts";
import { Codec } from "../../../src/storage/backup/codec.ts";
import type { StoredManifest } from "../../../src/storage/backup/format.ts";
import { flipByte } from "../faults.ts";
import { type Inode, listFiles } from "../platform/filesystem.ts";
import { type Bucket, getBucket } from "../platform/s3.ts";
import { PATHS } from "../testbed.ts";
import type { SimulatedCluster } from "./cluster.ts";

const MANIFESTS = "backups";

export class StoreFaults {
  readonly #cluster: SimulatedCluster;
  readonly #view: View;
  #repairs: (() => void)[] = [];
  #foreignBackups = 0;

  constructor(cluster: SimulatedCluster, view: View) {
    this.#cluster = cluster;
    this.#view = view;
  }

  /** Like a share that is not mounted: its directory is empty. A bucket denies access. */
  hideStore(name: string): void {
    const place = this.#findBucket(name);
    if (place !== undefined) {
      place.bucket.deniedPrefixes.add(place.prefix);
      this.#repairs.push(() => place.bucket.deniedPrefixes.delete(place.prefix));
    }
    const root = this.#findRoot(name);
    if (root !== undefined) this.#moveAway(root, [...root.children.keys()]);
  }

  /** @param how `moved`: the directory of the manifests is gone. `unlisted`: it lists nothing, but its files can be opened. */
  hideManifests(name: string, how: string): void {
    const root = this.#findRoot(name);
    const directory = root?.children.get(MANIFESTS);
    if (root === undefined || directory === undefined) return;
    if (how === "moved") return this.#moveAway(root, [MANIFESTS]);
    directory.listsNothing = true;
    this.#repairs.push(() => (directory.listsNothing = false));
  }

  /** Writes a twin of a backup's manifest, dated now, as another cluster would. Does nothing in an encrypted store. */
  addForeignBackup(backupId: string): void {
    const { mounts, simulation } = this.#cluster.machines[0]!;
    const store = this.#view.backupStores.get(this.#view.vmBackups.get(backupId)?.storeId ?? "");
    if (store?.address.kind !== "dir" || store.secrets.key !== undefined) return;
    const { path } = store.address;
    const file = mounts.findFilesystem(path).fault === null ? mounts.find(`${path}/${MANIFESTS}/${backupId}`) : undefined;
    if (file === undefined) return;
    const codec = new Codec(null);
    const manifest = codec.decodeDocument(`${MANIFESTS}/${backupId}`, file.read()) as StoredManifest;
    const id = `f${String(++this.#foreignBackups).padStart(11, "0")}`;
    const twin = { ...manifest, id, clusterId: "elsewhere", vmId: `elsewhere-${manifest.vmId.slice(-12)}`, atMs: simulation.wallMs };
    mounts.create(`${path}/${MANIFESTS}/${id}`, "file").write(0, Buffer.concat(codec.encodeDocument(`${MANIFESTS}/${id}`, twin)));
  }

  /** Damages a chunk of the first store, as a failing disk does. No lock prevents that. @param how `flip` or `delete` */
  damageChunk(how: string, index: number): void {
    const place = this.#findBucket("store");
    if (place === undefined) return this.#damageFile(how, index);
    const keys = place.bucket.listKeys(`${place.prefix}chunks/`);
    const key = keys[index % keys.length] ?? "";
    if (how === "delete") place.bucket.objects.delete(key);
    for (const version of place.bucket.objects.get(key) ?? []) version.data &&= flipByte(version.data);
  }

  attack(name: string): void {
    const { bucket, prefix } = this.#findBucket(name)!;
    for (const key of bucket.listKeys(prefix)) for (const { id } of bucket.objects.get(key)!) bucket.delete(key, id);
    for (const [i, key] of bucket.listKeys(prefix).entries()) {
      if (i % 4 !== 0) bucket.put(key, Buffer.from("forged"));
      if (i % 4 === 1) bucket.objects.get(key)![0]!.needsKey = true;
      if (i % 2 === 0) bucket.delete(key, null);
    }
  }

  repair(): void {
    for (const repair of this.#repairs.toReversed()) repair();
    this.#repairs = [];
  }

  #damageFile(how: string, index: number): void {
    const { mounts } = this.#cluster.machines[0]!;
    const chunks = listFiles(mounts.get(PATHS.backups)).filter((file) => file.includes("chunks/"));
    const path = `${PATHS.backups}/${chunks[index % chunks.length]}`;
    if (chunks.length === 0) return;
    if (how === "delete") mounts.unlink(path);
    else mounts.get(path).setPage(0, flipByte(mounts.get(path).read()));
  }

  #findBucket(name: string): { bucket: Bucket; prefix: string } | undefined {
    const address = [...this.#view.backupStores.values()].find((store) => store.name === name)?.address;
    if (address?.kind !== "s3") return undefined;
    return { bucket: getBucket(this.#cluster.simulation, address.bucket), prefix: `${address.prefix}/` };
  }

  #findRoot(name: string): Inode | undefined {
    const address = [...this.#view.backupStores.values()].find((store) => store.name === name)?.address;
    return address?.kind === "dir" ? this.#cluster.machines[0]!.mounts.find(address.path) : undefined;
  }

  #moveAway(root: Inode, names: readonly string[]): void {
    const hidden = new Map([...root.children].filter(([name]) => names.includes(name)));
    for (const name of names) root.children.delete(name);
    this.#repairs.push(() => {
      const hasNewStore = hidden.has(HEADER_KEY) && root.children.has(HEADER_KEY);
      if (!hasNewStore) merge(hidden, root);
    });
  }
}

/** Keeps what was written meanwhile. */
function merge(entries: ReadonlyMap<string, Inode>, directory: Inode): void {
  for (const [name, inode] of entries) {
    const present = directory.children.get(name);
    if (present === undefined) directory.children.set(name, inode);
    else merge(inode.children, present);
  }
}
