/** A disk on a SAN, as one node reaches it. Logging in to the SAN is up to the host. */
import { sleep } from "../../base/async/timeout.ts";
import { type RoostError, unavailable } from "../../base/errors.ts";
import { ProgramError } from "../../base/process/run.ts";
import type { PoolWarning } from "../../model/node/node.ts";
import type { Reservations } from "./lock.ts";

export interface LunPath {
  isActive: boolean;
  /** It is connected, but its controller does not serve the LUN. */
  isStandby?: boolean;
}

export interface Lun extends Reservations {
  /** Of the device that combines all paths. */
  readonly path: string;
  /** Stored with this node's flag, where others can still read it after an eviction. */
  readonly signature?: string;
  /** Changes nothing. Returns a device through which the LUN can be read before `connect`. Throws if the LUN has no path, or is unusable. */
  locate(): Promise<string>;
  /** Absent if the host needs no settings for `path` to exist. */
  connect?(): Promise<void>;
  /** Unregisters, and undoes this host's settings for the LUN. Idempotent. */
  disconnect(): Promise<void>;
  unregister(): Promise<void>;
  checkPaths(): Promise<LunPath[]>;
  /** Whether a command has failed with a reservation conflict. */
  isConflict(error: unknown): boolean;
  /** Whether it has failed because the LUN does not implement it. */
  isUnsupported(error: unknown): boolean;
  /** Whether the LUN says that its current registrations survive a power loss. */
  isPersistent(): Promise<boolean>;
  /** Makes the device as large as the LUN is now. */
  rescan(): Promise<void>;
}

export interface LunOptions {
  wwid: string;
  key: string;
  /** Runs the commands that must not outlive their caller. */
  wrapper: readonly string[];
}

/**
 * @param total how many paths the LUN should have
 * @throws RoostError `unavailable` if none carries I/O
 */
export function assessPaths(paths: readonly LunPath[], total: number): PoolWarning[] {
  const working = paths.filter(({ isActive }) => isActive);
  const hint = "check the cables, switches and sessions to the SAN";
  if (working.length === 0) throw unavailable("pool-unavailable", "all paths to its LUN are down", hint);
  // Linux queues I/O for as long as any controller is connected, so every further check of the LUN would hang.
  if (working.every(({ isStandby }) => isStandby)) {
    const remedy = "restore a path to the array's active controller, or have the array switch to the other";
    throw unavailable("pool-unavailable", "all remaining paths to its LUN are on standby, so its guests' I/O waits", remedy);
  }
  if (working.length < total) return [{ what: `only ${working.length} of ${total} paths to its LUN work`, do: hint }];
  // An array does not switch to its standby controller because one host has lost a link.
  return paths.filter(({ isStandby }) => !isStandby).length < 2
    ? [{ what: "there is only one path to its LUN", do: "add a second path to the array's active controller" }]
    : [];
}

export function invisibleError(): RoostError {
  return unavailable("pool-unavailable", "this node does not see its LUN", "log in to the SAN, and map the LUN to this host");
}

/** Unlike I/O, a reservation command fails if its path does, or if the LUN has an event to report. */
export async function retryOnLun<T>(send: () => Promise<T>, isFinal: (error: ProgramError) => boolean): Promise<T> {
  for (let attempt = 1; ; attempt++)
    try {
      return await send();
    } catch (error) {
      if (attempt === 8 || !(error instanceof ProgramError) || error.exit === null || isFinal(error)) throw error;
      await sleep(attempt * 250);
    }
}
