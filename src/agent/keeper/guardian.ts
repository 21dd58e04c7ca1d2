/**
 * The guardian resets the host when both the agent and the keeper are gone. It runs outside their process tree; this file is the keeper's
 * side of it.
 *
 * - `file`: the keeper writes the deadline to DIR/run/guardian. The node's init or a service manager polls the file and resets the host when
 *   an armed deadline passes, without any help from roost. It shows its presence by holding a lock on the file: the kernel releases the lock
 *   when the process exits, and unlike a written reply, a lock never waits for the disk.
 * - `softdog`: the keeper pets the kernel's softdog, but never so late that it would fire after the deadline (watchdog.ts).
 * - `watchdog`: the same, and a hardware watchdog in addition if the host has a suitable one (watchdog-devices.ts).
 * - `none`: the node reports that it has no guardian, so the expiry of its claims proves nothing.
 */
import { closeSync, fsyncSync, openSync, readdirSync, readFileSync, statSync, writeSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import { ANY_ERRNO, ignoring, isExpected } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { Feed } from "./machine.ts";
import { checkSoftdog, findHardwareWatchdog, findSoftdog, listWatchdogs, type WatchdogDevice } from "./watchdog-devices.ts";
import { Watchdog } from "./watchdog.ts";

export type GuardianKind = { kind: "file" | "watchdog" | "softdog" | "none" };

/** Null for an unknown kind. */
export function parseGuardian(text: string): GuardianKind | null {
  return text === "file" || text === "watchdog" || text === "softdog" || text === "none" ? { kind: text } : null;
}

export interface Guardian {
  /** For NodeInfo.guardian; null if no guardian would act. May change while the keeper runs. */
  readonly name: string | null;
  /** Passes the new deadline to the guardian before it returns. Throws if that fails, or if the guardian would act too late. */
  feed(feed: Feed): void;
  /** Called every `petMs`. Absent if the guardian needs no petting. */
  pet?(): void;
  readonly petMs?: number;
  /** The device timeout, for a watchdog. */
  readonly watchdogMs?: number;
  close(): void;
}

/** The file holds `<bootId> <deadlineMs>` or `<bootId> disarmed`, padded with blanks to this width, so that one small write replaces all of it. */
const RECORD_BYTES = 128;

export function formatFeed(bootId: string, feed: Feed): string {
  return `${bootId} ${feed.armed ? Math.floor(feed.deadlineMs) : "disarmed"}`.padEnd(RECORD_BYTES - 1) + "\n";
}

/** What an earlier keeper wrote during this boot; null if the file is from another boot, or damaged. */
export function parseFeed(text: string, bootId: string): Feed | null {
  const match = /^(\S+) (disarmed|\d{1,15}) *\n?$/.exec(text);
  if (match === null || match[1] !== bootId) return null;
  return match[2] === "disarmed" ? { armed: false } : { armed: true, deadlineMs: Number(match[2]) };
}

/** Reads the feed file when a keeper starts; null if there is none. Throws if the file exists but cannot be read. */
export function readFeed(path: string, bootId: string): Feed | null {
  let text: string;
  try {
    text = readFileSync(path, "latin1");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw error;
  }
  return parseFeed(text, bootId);
}

export interface GuardianOptions {
  feedPath: string;
  bootId: string;
  /** A watchdog with a longer timeout is not used. */
  maxTimeoutMs: number;
  /** What an earlier keeper of this boot told the guardian. */
  inherited: Feed;
  log: Logger;
  /** Replaced in tests. */
  root?: string;
  nowMs: () => number;
}

/** Every guardian writes the feed file, because the next keeper reads the deadline from it. Only kind `file` needs a poller. */
export function openGuardian(kind: GuardianKind, options: GuardianOptions): Guardian {
  const { feedPath, bootId, maxTimeoutMs, inherited, nowMs, log } = options;
  const fd = openFeedFile(feedPath);
  const write = (feed: Feed): void => {
    const written = writeSync(fd, formatFeed(bootId, feed), 0, "latin1");
    if (written !== RECORD_BYTES) throw new Error(`${feedPath}: wrote ${written} of ${RECORD_BYTES} bytes`);
  };
  const file = { feed: write, close: () => closeSync(fd) };
  if (kind.kind === "watchdog" || kind.kind === "softdog") {
    const devices = listWatchdogs(options.root);
    const softdog = findSoftdog(devices);
    const problem = checkSoftdog(softdog, maxTimeoutMs);
    if (softdog !== undefined && problem === null) {
      const hardware = kind.kind === "watchdog" ? findHardwareWatchdog(devices, softdog) : undefined;
      const isUnchanged = (device: WatchdogDevice): boolean => listWatchdogs(options.root).some((now) => isDeepStrictEqual(now, device));
      return new Watchdog({ softdog, hardware, isUnchanged, inherited, file, nowMs, log });
    }
    log.error("NO GUARDIAN: this node's VMs cannot fail over when their claims expire", { ...problem });
  }
  if (kind.kind === "file") return new PolledGuardian(feedPath, log, file.feed, file.close);
  return { name: null, ...file };
}

/** The timeout of the watchdog that `openGuardian` would use, or 0. It opens no device. */
export function findWatchdogTimeoutMs({ kind }: GuardianKind, maxTimeoutMs: number): number {
  const softdog = kind === "watchdog" || kind === "softdog" ? findSoftdog(listWatchdogs()) : undefined;
  return softdog !== undefined && checkSoftdog(softdog, maxTimeoutMs) === null ? softdog.timeoutMs : 0;
}

/** True if a live process holds a flock on this file. */
export function isLocked(path: string): boolean {
  const file = statSync(path, { bigint: true });
  // A line looks like `1: FLOCK  ADVISORY  READ 812 fe:00:2212644 0 EOF`. On some file systems its device differs from the one that stat reports,
  // so compare with the files that the process has open.
  for (const line of readFileSync("/proc/locks", "latin1").split("\n")) {
    const [, pid, inode] = /^\d+: FLOCK +\S+ +\S+ +(\d+) [^:]+:[^:]+:(\d+) /.exec(line) ?? [];
    if (inode === String(file.ino) && pid !== undefined && hasFileOpen(pid, file)) return true;
  }
  return false;
}

function hasFileOpen(pid: string, file: { dev: bigint; ino: bigint }): boolean {
  const dir = `/proc/${pid}/fd`;
  try {
    return readdirSync(dir).some((fd) => {
      const open = statSync(`${dir}/${fd}`, { bigint: true, throwIfNoEntry: false });
      return open?.ino === file.ino && open.dev === file.dev;
    });
  } catch (error) {
    if (!isExpected(error, ANY_ERRNO)) throw error;
    return false; // the process has exited or cannot be inspected, so do not rely on it
  }
}

class PolledGuardian implements Guardian {
  readonly petMs = 250;
  readonly #feedPath: string;
  readonly #log: Logger;
  readonly feed: (feed: Feed) => void;
  readonly close: () => void;
  /** The last state written to the log. */
  #lastLogged: boolean | null = null;

  constructor(feedPath: string, log: Logger, write: (feed: Feed) => void, close: () => void) {
    this.#feedPath = feedPath;
    this.#log = log;
    this.feed = write;
    this.close = close;
  }

  get name(): string | null {
    return this.#isPolled() ? "file" : null;
  }

  pet(): void {
    const isPolled = this.#isPolled();
    if (isPolled === this.#lastLogged) return;
    this.#lastLogged = isPolled;
    if (isPolled) return this.#log.info("guardian is active", { file: this.#feedPath });
    this.#log.error("NO GUARDIAN: no process holds a lock on the feed file, so this node's VMs cannot fail over when their claims expire", {
      file: this.#feedPath,
      todo: "have the host's init or service manager read the file every 50ms while holding a shared flock on it, or use `--guardian watchdog`",
    });
  }

  #isPolled(): boolean {
    // If the lock cannot be checked, do not count on the guardian.
    return ignoring(ANY_ERRNO, () => isLocked(this.#feedPath)) ?? false;
  }
}

function openFeedFile(path: string): number {
  try {
    return openSync(path, "r+", 0o600);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
    const fd = openSync(path, "wx+", 0o600);
    fsyncSync(fd);
    return fd;
  }
}
