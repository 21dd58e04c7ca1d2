/** What the lock and the fence need from an array, beyond reservations as such (docs/design/block-storage.md#assumptions). */
import { unavailable } from "../../base/errors.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { evictedError } from "../errors.ts";
import type { Lun } from "./lun.ts";

/** "roost-pa" in ASCII. No host registers it. */
export const SCRATCH_KEY = "726f6f73742d7061";

export class ArrayGuarantees {
  /** The current row, whose consent can change. */
  pool: Pick<Pool, "name" | "allowVolatileReservations">;
  readonly #lun: Lun;
  readonly #key: string;
  #canPreempt = false;

  constructor(pool: ArrayGuarantees["pool"], lun: Lun, key: string) {
    this.pool = pool;
    this.#lun = lun;
    this.#key = key;
  }

  /** This node must be registered, and the LUN reserved. Throws `unavailable` unless the array is known to give them. */
  async require(): Promise<void> {
    this.#canPreempt ||= await this.#probePreempt();
    if (!this.#canPreempt)
      throw unavailable(
        "pool-unavailable",
        'its array refuses "preempt and abort", so a failed node could not be cut off, and no VM could fail over',
        "update the array's firmware or change its host type, or use other storage; see `roost docs san`",
      );
    if (this.pool.allowVolatileReservations !== true && !(await this.#lun.isPersistent()))
      throw unavailable(
        "pool-unavailable",
        "its array forgets its reservations when it restarts, so a fenced node could then overwrite disks and the pool's metadata",
        `have the array persist them through power loss (PTPL), or accept that risk with \`roost pool set ${this.pool.name} --allow-volatile-reservations\``,
      );
  }

  /** An array that has the command answers that nobody has the key. One that lacks it rejects the request. Neither evicts anybody. */
  async #probePreempt(): Promise<boolean> {
    if ((await this.#lun.listKeys()).includes(SCRATCH_KEY))
      throw unavailable("pool-unavailable", `another host has registered the key ${SCRATCH_KEY} with its LUN`, "see `roost docs san`");
    try {
      await this.#lun.preempt(SCRATCH_KEY);
    } catch (error) {
      if (this.#lun.isUnsupported(error)) return false;
      if (!this.#lun.isConflict(error)) throw error;
    }
    // A node that is not registered gets the same answer to every command.
    if (!(await this.#lun.listKeys()).includes(this.#key)) throw evictedError();
    return true;
  }
}
