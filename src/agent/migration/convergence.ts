/**
 * Decides what to do about a guest that writes to memory faster than the link can carry it. QEMU throttles its vCPUs by 20%, and by ten
 * points more after each round that does not gain, up to 99%. By itself it would then stay there.
 */
import { type RoostError, unavailable } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { Settings } from "../../model/settings.ts";

/** From here on, a longer pause at the end costs the guest less than the throttle does. */
const RAISE_FROM_PERCENT = 70;
/** The time that each downtime gets to succeed before it is doubled. */
const RAISE_INTERVAL_MS = 5_000;
/** From here on, the guest is hardly usable. */
const SEVERE_PERCENT = 90;

type Limits = Pick<Settings, "vm.migrateDowntimeMs" | "vm.migrateMaxDowntimeMs" | "vm.migrateThrottleTimeoutMs">;

export type ConvergenceStep = { kind: "continue" } | { kind: "raise"; downtimeMs: number } | { kind: "give-up"; error: RoostError };

export class Convergence {
  readonly #limits: Limits;
  #downtimeMs: number;
  #raisedAtMs = -Infinity;
  #severeSinceMs = Infinity;

  constructor(limits: Limits) {
    this.#limits = limits;
    this.#downtimeMs = limits["vm.migrateDowntimeMs"];
  }

  /** @param nowMs monotonic */
  observe(throttlePercent: number, nowMs: number): ConvergenceStep {
    // QEMU never lowers the throttle. A lower reading means only that it has left the value out.
    if (throttlePercent >= SEVERE_PERCENT) this.#severeSinceMs = Math.min(this.#severeSinceMs, nowMs);
    if (throttlePercent < RAISE_FROM_PERCENT) return { kind: "continue" };
    const { "vm.migrateMaxDowntimeMs": maxMs, "vm.migrateThrottleTimeoutMs": timeoutMs } = this.#limits;
    if (nowMs - this.#severeSinceMs >= timeoutMs) return { kind: "give-up", error: this.#describeFailure(timeoutMs) };
    if (this.#downtimeMs >= maxMs || nowMs - this.#raisedAtMs < RAISE_INTERVAL_MS) return { kind: "continue" };
    this.#raisedAtMs = nowMs;
    this.#downtimeMs = Math.min(maxMs, 2 * this.#downtimeMs);
    return { kind: "raise", downtimeMs: this.#downtimeMs };
  }

  #describeFailure(timeoutMs: number): RoostError {
    const tried = `throttled by ${SEVERE_PERCENT}% or more for ${formatDuration(timeoutMs)}, with a downtime of up to ${formatDuration(this.#downtimeMs)}`;
    return unavailable(
      "migration-failed",
      `it did not converge: the guest writes to memory faster than it can be sent (${tried}); retry when it is less busy, or raise \`vm.migrateMaxDowntimeMs\``,
    );
  }
}
