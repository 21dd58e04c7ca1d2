/**
 * Guests that the hypervisor paused after a disk I/O error. No data is lost: on resume, the failed request is retried. Pure.
 */
import { type Message, msg } from "../messages/message.ts";
import type { Vm } from "../vm/vm.ts";
import type { DiskIoError } from "../vm/records.ts";

const INITIAL_DELAY_MS = 5_000;
/** A resume counts as failed if the guest is paused again within this time. */
const STABLE_AFTER_MS = 60_000;
/** Consecutive failed automatic resumes before giving up. */
export const MAX_RESUME_ATTEMPTS = 5;

export function describeDiskIoError({ definition }: Pick<Vm, "definition">, { cause, disks }: DiskIoError, node: string): Message {
  const troubled = definition.disks.filter(({ target }) => disks.includes(target));
  const pools = [...new Set((troubled.length === 0 ? definition.disks : troubled).map(({ pool }) => pool))];
  return msg(cause === "no-space" ? "pool-full" : "disk-io-error", { disks, pools, node });
}

/** When to resume the guest if its pools are healthy, wall clock ms; null if resuming has not helped. */
export function resumeAtMs({ history, stateSinceMs }: Pick<Vm, "history" | "stateSinceMs">): number | null {
  let tries = 0;
  for (let i = history.length - 1; i >= 2; i -= 2) {
    const before = history[i - 2];
    const ran = history[i - 1];
    const stopped = history[i];
    if (before?.state !== "paused" || ran?.state !== "running" || stopped?.state !== "paused") break;
    if (stopped.atMs - ran.atMs >= STABLE_AFTER_MS) break;
    tries++;
  }
  return tries >= MAX_RESUME_ATTEMPTS ? null : stateSinceMs + INITIAL_DELAY_MS * 2 ** tries;
}

/**
 * True for an HA-protected VM that resuming has not helped. If its pools are healthy, QEMU's own handle is at fault, as after an NFS server has
 * dropped its locks. Only a new QEMU gets another.
 */
export function needsRestartForDisks(vm: Vm): boolean {
  return vm.diskTrouble?.cause === "io-error" && vm.underHa && vm.definition.restart !== "never" && resumeAtMs(vm) === null;
}

/** What happens to the VM once its storage is repaired, or what the user must do then. */
export function describeResume(vm: Vm): string {
  const { name } = vm.definition;
  if (resumeAtMs(vm) !== null) return "the VM then resumes automatically";
  if (needsRestartForDisks(vm)) return "the VM then restarts automatically";
  return `then run \`roost vm unpause ${name}\`; if it pauses again, run \`roost vm stop ${name} --force\`, and start it`;
}
