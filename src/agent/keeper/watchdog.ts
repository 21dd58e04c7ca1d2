/**
 * A Linux watchdog device as the guardian. It resets the host one timeout after its last pet. Opening it, writing to it and closing it (even
 * by process death) all count as a pet; see the kernel's drivers/watchdog/watchdog_dev.c. A close right after writing `V` disarms it.
 */
import { closeSync, constants, openSync, readFileSync, writeSync } from "node:fs";
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { WATCHDOG_PET_MS } from "../../model/ha/timing.ts";
import type { Feed } from "./machine.ts";

export interface WatchdogOptions {
  device: string;
  /** The device's directory in /sys/class/watchdog. */
  sysDir: string;
  timeoutMs: number;
  /** What an earlier keeper of this boot told the guardian. Its VMs may still run. */
  inherited: Feed;
  /** Where the next keeper finds the feed. */
  file: { feed(feed: Feed): void; close(): void };
  nowMs: () => number;
  log: Logger;
}

/** The device timeout in ms, or null if its driver does not report it. The keeper cannot change it, because Node has no ioctl. */
export function readTimeoutMs(sysDir: string): number | null {
  const timeoutMs = Number(readAttribute(sysDir, "timeout")) * 1_000;
  return timeoutMs > 0 ? timeoutMs : null;
}

function readAttribute(sysDir: string, name: string): string | null {
  try {
    return readFileSync(`${sysDir}/${name}`, "latin1").trim();
  } catch {
    return null; // old drivers have no sysfs directory
  }
}

export class Watchdog {
  readonly petMs = WATCHDOG_PET_MS;
  readonly #options: WatchdogOptions;
  #feed: Feed;
  #fd: number | null = null;
  /** When the device resets the host without another pet; null while this keeper cannot rely on it. */
  #resetAtMs: number | null = null;
  #stopsAtClose = false;
  /** The last problem that was logged. */
  #lastLogged = "";

  constructor(options: WatchdogOptions) {
    this.#options = options;
    this.#feed = options.inherited;
    this.pet();
  }

  get name(): string | null {
    return this.#resetAtMs === null ? null : `watchdog:${this.#options.device}`;
  }

  get watchdogMs(): number {
    return this.#options.timeoutMs;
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
    const { nowMs, timeoutMs } = this.#options;
    const leftMs = this.#feed.armed ? this.#feed.deadlineMs - timeoutMs - nowMs() : Infinity;
    if (leftMs < 0 || this.#stopsAtClose) return false;
    this.#fd ??= this.#open();
    if (this.#fd === null) return false;
    // While no VM needs the guardian, the exit of this process disarms the device.
    writeSync(this.#fd, this.#feed.armed ? "\0" : "V");
    // This may be the last pet that is allowed. If the device stayed open, the death of this process would be a later one.
    const isLast = leftMs < 2 * WATCHDOG_PET_MS;
    if (isLast) this.#release();
    this.#resetAtMs = nowMs() + timeoutMs;
    this.#stopsAtClose = isLast && readAttribute(this.#options.sysDir, "state") === "inactive";
    if (this.#stopsAtClose) this.#fail("its driver disarms it when the keeper exits");
    return true;
  }

  close(): void {
    this.#release();
    this.#options.file.close();
  }

  #open(): number | null {
    try {
      const fd = openSync(this.#options.device, constants.O_WRONLY | constants.O_APPEND);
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
    const { device, log } = this.#options;
    this.#resetAtMs = null;
    if (reason !== this.#lastLogged)
      log.error("NO GUARDIAN: the watchdog is unusable, so this node's VMs cannot fail over when their claims expire", { device, reason });
    this.#lastLogged = reason;
  }
}
