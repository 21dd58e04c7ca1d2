/**
 * The kernel's softdog as the guardian. It resets the host one timeout after its last pet. Opening it, writing to it and closing it (even
 * by process death) all count as a pet; see the kernel's drivers/watchdog/watchdog_dev.c. A close right after writing `V` disarms it.
 */
import { closeSync, constants, openSync, writeSync } from "node:fs";
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { WATCHDOG_PET_MS } from "../../model/ha/timing.ts";
import type { Feed } from "./machine.ts";
import type { WatchdogDevice } from "./watchdog-devices.ts";

export interface WatchdogOptions {
  softdog: WatchdogDevice;
  /** Petted along with softdog, to reset a host whose kernel has locked up. No deadline relies on it. */
  hardware: WatchdogDevice | undefined;
  /** What an earlier keeper of this boot told the guardian. Its VMs may still run. */
  inherited: Feed;
  /** Where the next keeper finds the feed. */
  file: { feed(feed: Feed): void; close(): void };
  nowMs: () => number;
  log: Logger;
}

const OPEN_FLAGS = constants.O_WRONLY | constants.O_APPEND;

export class Watchdog {
  readonly petMs = WATCHDOG_PET_MS;
  readonly #options: WatchdogOptions;
  #feed: Feed;
  #fd: number | null = null;
  /** When the device resets the host without another pet; null while this keeper cannot rely on it. */
  #resetAtMs: number | null = null;
  /** Undefined until the first pet; null if no hardware device is in use. */
  #hardwareFd: number | null | undefined;
  /** The last problem that was logged. */
  #lastLogged = "";

  constructor(options: WatchdogOptions) {
    this.#options = options;
    this.#feed = options.inherited;
    this.pet();
  }

  get name(): string | null {
    return this.#resetAtMs === null ? null : `watchdog:${this.#options.softdog.path}`;
  }

  get watchdogMs(): number {
    return this.#options.softdog.timeoutMs;
  }

  feed(feed: Feed): void {
    const before = this.#feed;
    this.#options.file.feed(feed);
    this.#feed = feed;
    // Pet immediately: if the last VM exited just in time, the device is about to fire.
    const isPetted = this.pet();
    if (isPetted || !feed.armed || this.#resetAtMs === null) return;
    if (before.armed && this.#resetAtMs <= feed.deadlineMs) return;
    // Only a pet arms the device, because the last write was `V`. An armed device keeps the earlier deadline, so no pet follows it.
    if (!before.armed) this.feed(before);
    throw new Error(`the watchdog would fire at ${this.#resetAtMs}, after the deadline ${feed.deadlineMs}`);
  }

  /** False if the device cannot be opened, or if a pet would let the host live past the deadline. */
  pet(): boolean {
    const leftMs = this.#feed.armed ? this.#feed.deadlineMs - this.watchdogMs - this.#options.nowMs() : Infinity;
    if (leftMs < 0) return false;
    // While no VM needs the guardian, the exit of this process disarms the devices.
    const byte = this.#feed.armed ? "\0" : "V";
    const isPetted = this.#petSoftdog(byte, leftMs);
    // Last, so that a slow device cannot delay softdog's pet past the deadline.
    this.#petHardware(byte);
    return isPetted;
  }

  close(): void {
    this.#release();
    if (typeof this.#hardwareFd === "number") closeSync(this.#hardwareFd);
    this.#hardwareFd = null;
    this.#options.file.close();
  }

  #petSoftdog(byte: string, leftMs: number): boolean {
    this.#fd ??= this.#open();
    if (this.#fd === null) return false;
    writeSync(this.#fd, byte);
    // This may be the last pet that is allowed. If the device stayed open, the death of this process would be a later one.
    if (leftMs < 2 * WATCHDOG_PET_MS) this.#release();
    this.#resetAtMs = this.#options.nowMs() + this.watchdogMs;
    return true;
  }

  #petHardware(byte: string): void {
    const { hardware, log } = this.#options;
    if (hardware === undefined || this.#hardwareFd === null) return;
    try {
      this.#hardwareFd ??= openSync(hardware.path, OPEN_FLAGS);
      writeSync(this.#hardwareFd, byte);
    } catch (error) {
      // Usually systemd has the device, and pets it. One that is open is already running, so its pets must continue.
      if (this.#hardwareFd !== undefined) return;
      this.#hardwareFd = null;
      log.info("not using the hardware watchdog in addition to softdog", { device: hardware.path, reason: asRoostError(error).message });
    }
  }

  #open(): number | null {
    try {
      const fd = openSync(this.#options.softdog.path, OPEN_FLAGS);
      this.#lastLogged = "";
      return fd;
    } catch (error) {
      const isTaken = (error as NodeJS.ErrnoException).code === "EBUSY";
      this.#fail(isTaken ? "it is in use by another process, such as systemd with RuntimeWatchdogSec" : asRoostError(error).message);
      return null;
    }
  }

  #release(): void {
    if (this.#fd !== null) closeSync(this.#fd);
    this.#fd = null;
  }

  #fail(reason: string): void {
    const { softdog, log } = this.#options;
    this.#resetAtMs = null;
    if (reason !== this.#lastLogged)
      log.error("NO GUARDIAN: the watchdog is unusable, so this node's VMs cannot fail over when their claims expire", {
        device: softdog.path,
        reason,
      });
    this.#lastLogged = reason;
  }
}
