/** For clients that shut a guest down before they delete its VM, so that the data that outlives it is complete. */
import { precondition } from "../../base/errors.ts";
import type { Vm__Output } from "../../gen/roost/v1/vm.ts";
import { isOwnDiskMessage } from "../../model/volume/own-disk.ts";

/** True if a disk is saved when the VM is deleted, or is written in place. */
export function hasLastingFiles({ definition, nextDefinition }: Vm__Output): boolean {
  const disks = [definition, nextDefinition].flatMap((one) => one?.disks ?? []);
  return disks.some((disk) => disk.save !== "" || (!isOwnDiskMessage(disk) && !disk.readonly));
}

export function requireGuestAwake({ name, state }: Vm__Output): void {
  if (state !== "paused" && state !== "suspended") return;
  const wake = state === "paused" ? `\`roost vm unpause ${name}\`` : `\`roost vm resume ${name}\``;
  throw precondition(
    "vm-state",
    `VM ${name} is ${state}, so its guest cannot shut down, and would lose what it has not written yet`,
    `first run ${wake}, or accept that with \`roost vm stop ${name} --force\``,
  );
}
