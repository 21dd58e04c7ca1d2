/**
 * Guests that their hypervisor paused because a disk could not be read or written. Nothing is lost by this. The guest continues at the same
 * place, and repeats the same request. Pure.
 */
import { objectSchema, list, oneOf, text } from "../../base/schema.ts";
import type { Vm } from "../vm/vm.ts";

export interface DiskIoError {
  /** `io-error`: any problem except missing space, as far as the hypervisor knows. */
  cause: "no-space" | "io-error";
  /** Targets of the disks; empty: the hypervisor did not say. */
  disks: string[];
}

export const diskIoErrorSchema = objectSchema<DiskIoError>({ cause: oneOf("no-space", "io-error"), disks: list(text) });

const INITIAL_DELAY_MS = 5_000;
/** If a guest is paused again sooner than this after it was let go on, that did not help. */
const STABLE_AFTER_MS = 60_000;
/** How many times in a row the guest is let go on automatically without success. */
export const MAX_RESUME_ATTEMPTS = 5;

/** `pool local is full on n1: disk vda cannot be written`. */
export function formatDiskIoError({ definition }: Pick<Vm, "definition">, { cause, disks }: DiskIoError, node: string): string {
  const troubled = definition.disks.filter(({ target }) => disks.includes(target));
  const pools = [...new Set((troubled.length === 0 ? definition.disks : troubled).map(({ pool }) => pool))].join(", ");
  const which = disks.length === 0 ? "a disk" : `disk ${disks.join(", ")}`;
  return cause === "no-space"
    ? `cannot write to ${which} because pool ${pools} is full on ${node}`
    : `I/O error on ${which} in pool ${pools} on ${node}`;
}

/** When the guest may go on, if its pools work, wall clock ms; null: this did not help, and an operator must decide. */
export function resumeAtMs({ history, stateSinceMs }: Pick<Vm, "history" | "stateSinceMs">): number | null {
  let tries = 0;
  for (let i = history.length - 1; i >= 2; i -= 2) {
    const [before, ran, stopped] = [history[i - 2], history[i - 1], history[i]];
    if (before?.state !== "paused" || ran?.state !== "running" || stopped?.state !== "paused") break;
    if (stopped.atMs - ran.atMs >= STABLE_AFTER_MS) break;
    tries++;
  }
  return tries >= MAX_RESUME_ATTEMPTS ? null : stateSinceMs + INITIAL_DELAY_MS * 2 ** tries;
}
