/** Keeps a backup or snapshot open for a while after its files were read, because opening it starts a VM. */
import { addAbortListener } from "node:events";
import { asRoostError, exhausted, notFound } from "../../base/errors.ts";
import { runInBackground, settled } from "../../base/failures.ts";
import { isNvram } from "../../model/volume/nvram.ts";
import type { View } from "../../model/view.ts";
import type { GuestFiles, GuestFilesSource, GuestPath, Listing } from "../../storage/backup/guest-files.ts";
import { requireSelfContained } from "../../storage/copy/copy-volume.ts";
import { exportUnlocked } from "../../storage/copy/export.ts";
import type { VolumeTransfers } from "../transfer/volumes.ts";
import { exportAddress } from "./exports.ts";
import type { BackupDiskExport, BackupStores } from "./stores.ts";
import type { NbdAddress } from "../../model/volume/disk.ts";

/** The scheduler does not know of these VMs, so there are only a few. One vdc cannot take them all. */
const MAX_OPEN = { node: 3, vdc: 2 };
const IDLE_MS = 300_000;
const CHECK_MS = 2_000;
/** A download that falls `IDLE_MS` behind this rate loses its slot when someone else needs it. */
const MIN_BYTES_PER_MS = 100;

export interface FileSource {
  table: "vmBackups" | "snapshots";
  id: string;
  /** Null for another cluster's backup. */
  vdc: string | null;
}

interface Deps {
  view: () => View;
  stores: Pick<BackupStores, "readManifest" | "openDisk">;
  volumes: Pick<VolumeTransfers, "open">;
  openFiles: (source: GuestFilesSource) => Promise<GuestFiles>;
}

interface Entry extends FileSource {
  files: Promise<GuestFiles>;
  exports: BackupDiskExport[];
  users: Set<symbol>;
  usedAtMs: number;
  /** Until then, its users cannot be displaced. */
  reservedUntilMs: number;
  close(): Promise<void>;
}

export class FileBrowser {
  readonly #deps: Deps;
  readonly #entries = new Set<Entry>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  async list(source: FileSource, at: GuestPath): Promise<Listing> {
    using use = this.#acquire(source);
    return await use.files.then((files) => files.list(at)).catch(use.explain);
  }

  async *download(source: FileSource, at: GuestPath, signal: AbortSignal): AsyncGenerator<{ data: Buffer }> {
    using use = this.#acquire(source);
    // A caller that has left may never resume this generator.
    using _ = addAbortListener(signal, use[Symbol.dispose]);
    try {
      for await (const data of (await use.files).download(at, signal)) {
        use.noteProgress(data.length);
        yield { data };
      }
    } catch (error) {
      await use.explain(error);
    }
  }

  async close(): Promise<void> {
    await Promise.all([...this.#entries].map((entry) => entry.close()));
  }

  #acquire(source: FileSource) {
    const entry = [...this.#entries].find(({ table, id }) => table === source.table && id === source.id) ?? this.#add(source);
    const user = Symbol();
    if (entry.users.size === 0) entry.reservedUntilMs = performance.now() + IDLE_MS;
    entry.users.add(user);
    return {
      files: entry.files,
      noteProgress: (bytes: number): void => {
        entry.reservedUntilMs = Math.min(entry.reservedUntilMs + bytes / MIN_BYTES_PER_MS, performance.now() + IDLE_MS);
      },
      /** libguestfs sees only an I/O error. */
      explain: async (error: unknown): Promise<never> => {
        const causes = asRoostError(error).fault.kind === "not-found" ? [] : await Promise.all(entry.exports.map((one) => one.lastError()));
        throw causes.find((cause) => cause !== null) ?? error;
      },
      [Symbol.dispose]: (): void => {
        entry.users.delete(user);
        entry.usedAtMs = performance.now();
      },
    };
  }

  #add(source: FileSource): Entry {
    this.#evict(MAX_OPEN.vdc, ({ vdc }) => vdc === source.vdc);
    this.#evict(MAX_OPEN.node, () => true);
    const stack = new AsyncDisposableStack();
    const exports: BackupDiskExport[] = [];
    const files = this.#open(source, stack, exports);
    const close = async (): Promise<void> => {
      clearInterval(timer);
      this.#entries.delete(entry);
      await settled(files);
      await stack.disposeAsync();
    };
    const entry: Entry = { ...source, files, exports, users: new Set(), usedAtMs: 0, reservedUntilMs: 0, close };
    const closeSoon = (): void => runInBackground("closing a file browser", close());
    const timer = setInterval(() => {
      // Open disks would keep the space of a deleted source from being freed.
      if (!this.#deps.view()[source.table].has(source.id) || (entry.users.size === 0 && performance.now() - entry.usedAtMs > IDLE_MS))
        closeSoon();
    }, CHECK_MS).unref();
    files.then(({ stopped }) => addAbortListener(stopped, closeSoon), closeSoon);
    this.#entries.add(entry);
    return entry;
  }

  #evict(limit: number, counts: (entry: Entry) => boolean): void {
    const open = [...this.#entries].filter(counts);
    if (open.length < limit) return;
    const [oldest] = open
      .filter(({ users, reservedUntilMs }) => users.size === 0 || reservedUntilMs < performance.now())
      .toSorted((a, b) => a.users.size - b.users.size || a.usedAtMs - b.usedAtMs);
    if (oldest === undefined)
      throw exhausted("too-many-browsers", "too many backups and snapshots are being read", "try again in a moment");
    runInBackground("closing a file browser", oldest.close());
  }

  async #open({ table, id }: FileSource, stack: AsyncDisposableStack, exports: BackupDiskExport[]): Promise<GuestFiles> {
    const { view, stores, volumes, openFiles } = this.#deps;
    const keep = <T extends { close(): Promise<void> }>(opened: T): T => stack.adopt(opened, () => opened.close());
    const { disks = [], config = null } = table === "vmBackups" ? await stores.readManifest(id) : (view().snapshots.get(id) ?? {});
    const included = disks.filter((disk) => !isNvram(disk));
    const addresses: NbdAddress[] = [];
    for (const { target, volumeId } of included) {
      if (table === "vmBackups") {
        const opened = keep(await stores.openDisk(id, target));
        exports.push(opened);
        addresses.push(exportAddress(opened));
        continue;
      }
      const volume = view().volumes.get(volumeId);
      if (volume === undefined) throw notFound("disk", target);
      const { location } = keep(await volumes.open(volume, AbortSignal.timeout(IDLE_MS)));
      await requireSelfContained(location);
      addresses.push(keep(await exportUnlocked(location, undefined)).address);
    }
    return stack.use(await openFiles({ config, targets: included.map(({ target }) => target), addresses }));
  }
}
