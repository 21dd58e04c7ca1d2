/** Backups of simulated domains. Their guests never write, so each disk is its own point-in-time copy. */
import { conflict, RoostError } from "../../base/errors.ts";
import type { DiskBackups } from "../backups.ts";
import { refKey } from "../driver-helpers.ts";
import type { DomainRef } from "../driver.ts";
import { toDomainDevices } from "./devices.ts";
import type { StoredDomain } from "./store.ts";

interface SessionCalls {
  /** Runs an operation with its injected faults. */
  run: <T>(operation: keyof DiskBackups, ref: DomainRef, action: null, body: () => Promise<T>) => Promise<T>;
  require: (ref: DomainRef) => Promise<StoredDomain>;
  pause: (ref: DomainRef) => Promise<unknown>;
}

export class SimulatedBackups {
  /** Ids by `refKey`. */
  readonly #current = new Map<string, string>();
  #count = 0;

  end(ref: DomainRef): void {
    this.#current.delete(refKey(ref));
  }

  sessionPart({ run, require, pause }: SessionCalls): DiskBackups {
    return {
      inspectDisks: (ref, disks) =>
        run("inspectDisks", ref, null, async () => {
          const attached = toDomainDevices(await require(ref)).disks;
          return disks.flatMap(({ target }) =>
            attached.includes(target) ? { target, isInSource: true, hasBacking: false, sizeBytes: null, bitmaps: null } : [],
          );
        }),
      changeBitmaps: () => Promise.reject(new RoostError({ kind: "unsupported", what: "change tracking on a simulated hypervisor" })),
      pauseForCapture: (ref) => run("pauseForCapture", ref, null, async () => void (await pause(ref))),
      beginBackup: (ref, disks) =>
        run("beginBackup", ref, null, async () => {
          await require(ref);
          if (this.#current.has(refKey(ref))) throw conflict("backup-in-progress", "another backup of the VM is in progress");
          const id = String(++this.#count);
          this.#current.set(refKey(ref), id);
          return { id, locations: disks.map(({ source }) => source) };
        }),
      currentBackup: (ref) => run("currentBackup", ref, null, () => Promise.resolve(this.#current.get(refKey(ref)) ?? null)),
      endBackup: (ref, id) =>
        run("endBackup", ref, null, () => Promise.resolve(this.#current.get(refKey(ref)) === id ? this.end(ref) : undefined)),
    };
  }
}
