/**
 * Removes scratch devices. A thick one is discarded first, so that a thin array gets its space back. That can take minutes, so it runs in the
 * background and outside the pool's lock.
 *
 * A late discard would destroy the volume that has the same extents next. So it goes through a mapping like any other write, and only the
 * device's owner removes it, once that mapping is closed. Another node becomes the owner only by evicting it.
 */
import { SerialQueue } from "../../base/async/concurrency.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { ANY_OPERATIONAL, ignore } from "../../base/failures.ts";
import type { Catalog } from "./catalog.ts";
import type { Devices } from "./devices.ts";
import { discardBlocks } from "./host.ts";

/** After a device's name: a second mapping, for a part that its users must not see while it is zeroed or discarded. */
export const ALIAS = "+";

export class Removals {
  readonly #devices: Devices;
  /** One at a time, to spare the array. */
  readonly #queue = new SerialQueue();
  /** By device: resolves when its removal has ended, or has taken too long to wait for. */
  readonly #running = new Map<string, Promise<void>>();
  /** By device: why the last attempt has failed. */
  readonly #failures = new Map<string, unknown>();
  #abort = new AbortController();

  constructor(devices: Devices) {
    this.#devices = devices;
  }

  /** Removes those that are this node's to remove, and that no other node is reading. Returns what has failed, and will be retried. */
  async remove(catalog: Catalog, names: readonly string[]): Promise<unknown[]> {
    const due = names.filter((device) => this.#isDue(catalog, device));
    await Promise.all(due.map((device) => this.#running.get(device) ?? this.#start(device)));
    return due.filter((device) => this.#failures.has(device)).map((device) => this.#failures.get(device));
  }

  /** Resolves when none is running. The devices that are left stay scratch. */
  async stop(): Promise<void> {
    this.#abort.abort();
    await this.#queue.run(async () => {});
    this.#abort = new AbortController();
  }

  #start(device: string): Promise<void> {
    const { store, options } = this.#devices;
    const { signal } = this.#abort;
    const removal = this.#queue
      .run(() => this.#remove(device, signal))
      .then(
        () => void this.#failures.delete(device),
        (error: unknown) => void this.#failures.set(device, error),
      )
      .finally(() => this.#running.delete(device));
    const waited = store.thin ? removal : withTimeout(removal, options.limits.statusMs, "removing a volume").catch(ignore("timeout"));
    this.#running.set(device, waited);
    return waited;
  }

  async #remove(device: string, signal: AbortSignal): Promise<void> {
    const devices = this.#devices;
    if (devices.store.thin === undefined && !signal.aborted) await this.#discard(device, signal);
    if (signal.aborted) return;
    await devices.transact(async (catalog) => {
      if (!(await this.#seize(catalog, device))) return;
      await devices.store.remove(device);
      catalog.scratch.delete(device);
      catalog.users = catalog.users.filter((user) => user.device !== device);
    });
  }

  /** Best effort, because many arrays cannot discard, and the pool must get the space back anyway. */
  async #discard(device: string, signal: AbortSignal): Promise<void> {
    const devices = this.#devices;
    const { sizeBytes } = (await devices.store.list()).get(device) ?? {};
    if (sizeBytes === undefined) return;
    const path = await devices.transact(async (catalog) => {
      if (!(await this.#seize(catalog, device))) return null;
      // Whoever still has the volume's own path must fail to open it, and not read zeros.
      return await devices.map(catalog, { device, format: "raw", sizeBytes }, device + ALIAS).catch(ignore(ANY_OPERATIONAL, null));
    });
    if (path !== null) await discardBlocks(path, sizeBytes, devices.options.limits.copyMs, signal).catch(ignore(ANY_OPERATIONAL));
  }

  /** Needs the lock. Makes this node the device's owner, and unmaps it. False if it is no longer due. Throws while it is open. */
  async #seize(catalog: Catalog, device: string): Promise<boolean> {
    const devices = this.#devices;
    const { nodeId } = devices.options;
    if (!this.#isDue(catalog, device)) return false;
    const owner = catalog.scratch.get(device)!;
    if (owner !== nodeId) await devices.store.sharing?.evict(owner);
    catalog.scratch.set(device, nodeId);
    if (devices.store.thin === undefined) await devices.unmap(catalog, device + ALIAS);
    await devices.unmap(catalog, device);
    return true;
  }

  #isDue({ scratch, users }: Catalog, device: string): boolean {
    const { nodeId, members } = this.#devices.options;
    const isOtherMember = (id: string): boolean => id !== nodeId && members?.isRemoved(id) !== true;
    const owner = scratch.get(device);
    if (owner === undefined || (this.#devices.store.sharing !== undefined && isOtherMember(owner))) return false;
    return !users.some((user) => user.device === device && isOtherMember(user.nodeId));
  }
}
