/** The memory image of a VM that is suspended to disk (docs/design/migration.md). Pure. */
import { precondition } from "../../base/errors.ts";
import { isGrantedBeforeRecovery } from "../cluster/cluster.ts";
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import type { Vm } from "./vm.ts";
import { checkCpuNeeds } from "./cpu-model.ts";
import { listOpenTasks } from "../task/conflicts.ts";

/** True if the VM has a complete memory image, from which its next start resumes. */
export function isSaved({ memoryImage }: Pick<Vm, "memoryImage">): boolean {
  return memoryImage?.isComplete === true;
}

/** True if the VM's vCPUs must not run. A suspend that is still waiting, for example behind a snapshot, has not written anything yet. */
export function mayHaveImage(view: Pick<View, "vms" | "tasks" | "tasksByObject">, vmId: string): boolean {
  if (view.vms.get(vmId)?.memoryImage === undefined) return false;
  const open = listOpenTasks(view, vmId);
  return !open.some(({ action, state }) => action === "suspend" && state === "waiting");
}

/** The state of the VM while it is off. */
export function getOffState(vm: Pick<Vm, "memoryImage">): "suspended" | "stopped" {
  return isSaved(vm) ? "suspended" : "stopped";
}

/** True if the VM's current claim continues a suspended guest. Unlike `isSaved`, it stays true after the image was used. */
export function wasSuspended({ history, claim }: Pick<Vm, "history" | "claim">): boolean {
  const before = history.findLast(
    ({ state, generation }) => state === "suspended" || state === "stopped" || (state === "running" && generation !== claim?.generation),
  );
  return before?.state === "suspended";
}

/** Why the node cannot load the VM's memory image, or null. */
export function checkResumeSupport({ memoryImage }: Vm, { info }: Node): string | null {
  if (memoryImage?.isComplete !== true || info === null) return null;
  const { driver } = memoryImage.host;
  if (info.actions?.includes("suspend") !== true || info.driver !== driver) return `the VM was suspended with the ${driver} driver`;
  return checkCpuNeeds(memoryImage.host, info);
}

/** A recovered or restored state may not know that the VM has run since it was suspended. */
export function requireCurrentImage({ cluster }: Pick<View, "cluster">, { memoryImage, definition: { name } }: Vm): void {
  if (memoryImage === undefined || !isGrantedBeforeRecovery(memoryImage.generation, cluster?.generation ?? 0)) return;
  throw precondition(
    "memory-image-stale",
    `VM ${name} was suspended before the cluster was recovered, and its disks may have changed since`,
    formatDiscardHint(name),
  );
}

export function formatDiscardHint(name: string): string {
  return `discard its saved memory with \`roost vm stop ${name} --force\``;
}
