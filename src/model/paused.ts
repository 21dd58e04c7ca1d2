/** Why a VM is paused, and whether it must stay paused. */
import type { Vm } from "./vm.ts";

/** The reason of a VM whose QEMU process received SIGSTOP. */
export const STOPPED_BY_SIGNAL = "its process was stopped by a signal (SIGSTOP); on its node, kill -CONT PID lets it continue";

export function isStoppedBySignal({ state, reason }: Vm): boolean {
  return state === "paused" && reason === STOPPED_BY_SIGNAL;
}

/** True if the VM is paused, or was paused when its current migration began or its node became unreachable. */
export function shouldStayPaused({ history }: Vm): boolean {
  return history.findLast(({ state }) => state !== "migrating" && state !== "unknown")?.state === "paused";
}
