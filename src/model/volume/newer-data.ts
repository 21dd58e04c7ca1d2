/**
 * A restored or recovered state is older than the pools. Whatever it does not know, or takes for deleted, may have been in use since. So such
 * data is offered back, and only an operator deletes it. Pure.
 */
import { precondition } from "../../base/errors.ts";
import { isPoolAllowedOn, type Pool } from "../pool/pool.ts";
import type { NodeSurvey } from "../pool/survey.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { isResponsive, type Node } from "../node/node.ts";
import type { Task } from "../task/task.ts";
import type { View } from "../view.ts";
import type { DiskDefinition, Vm } from "../vm/vm.ts";
import { isSuccessorFile } from "./names.ts";
import { diskVolumeId, findAttachedVolume } from "./volume.ts";
import { listDataDisks } from "./data-disks.ts";
import { isOmittedDisk } from "./own-disk.ts";

/** Undefined until the node has searched its pools since the last recovery. */
export function findSurvey({ cluster, nodes }: Pick<View, "cluster" | "nodes">, nodeId: string): NodeSurvey | undefined {
  const survey = nodes.get(nodeId)?.survey;
  return survey?.generation === cluster?.generation ? survey : undefined;
}

/** True if the cluster was recovered after this time, so that the state may not know what happened next. */
export function predatesRecovery(cluster: Cluster | null | undefined, atMs: number): boolean {
  return atMs <= (cluster?.recoveredAtMs ?? -Infinity);
}

/**
 * Pools and clouds do not go back in time with the state, so a task that was open in a recovered state may have ended long ago. This compares
 * numbers, because a wrong date would also refuse new tasks.
 */
export function requireTaskSinceRecovery({ cluster }: Pick<View, "cluster">, task: Task, hint: string): void {
  if (task.number >= (cluster?.firstTaskSinceRecovery ?? 0)) return;
  throw precondition("cancelled", "the task is not repeated, because it may have ended after the restored state was saved", hint);
}

/** True for a service's member from before a recovery, while that has put deletion on hold. The service may have been told to keep it since. */
export function isMemberOnHold(cluster: Cluster | null, { member, createdAtMs }: Vm): boolean {
  const isHeld = ["recovery", "storage-rollback"].includes(cluster?.deletionHold?.cause.kind ?? "");
  return member !== undefined && isHeld && predatesRecovery(cluster, createdAtMs);
}

/**
 * True for a copy of another pool's LUN that was taken over since the last recovery. No VM can have been moved to it before that, and any newer
 * data is in the original too. Every other pool that is taken over may be one that the state has forgotten.
 */
export function isCopySinceRecovery(cluster: Cluster | null | undefined, pool: Pool | undefined): boolean {
  const generation = pool?.takeOver?.copiedInGeneration;
  return generation !== undefined && generation === cluster?.generation;
}

/** The disk whose data the file may continue, after a rollback, restore, move or failover that the state has missed. */
export function findContinuedDisk(view: Pick<View, "volumes">, vm: Vm, file: string): DiskDefinition | undefined {
  return [...listDataDisks(vm.definition), ...vm.definition.disks.filter(isOmittedDisk)].find(
    (disk) => findAttachedVolume(view, vm.id, disk)?.file === file || isSuccessorFile(file, diskVolumeId(vm.id, disk)),
  );
}

/** The name that a file gets when it is registered as a volume. */
export function recoveredVolumeName(file: string): string {
  const stem = file.replace(/\.\w+$/, "").toLowerCase();
  return `recovered-${stem.replaceAll(/[^a-z0-9]/g, "").slice(-8)}`;
}

/** The steps that give a disk its newer file. */
export function describeSwitch(vm: Vm, { target }: DiskDefinition, file: string): string {
  const { name } = vm.definition;
  const stop = vm.claim === null || vm.state !== "running" ? "" : `stop ${name} and `;
  return `register the file with \`roost doctor --fix\`; to use it, ${stop}run \`roost volume attach ${recoveredVolumeName(file)} ${name} --instead-of ${target}\`, which keeps the older data too`;
}

/** The nodes whose search keeps older VMs from starting. A node that is down may never return, so nothing waits for it. */
export function listAwaitedNodes(view: Pick<View, "cluster" | "nodes">): Node[] {
  if (view.cluster?.recoveredAtMs === undefined) return [];
  return [...view.nodes.values()].filter((node) => {
    const survey = findSurvey(view, node.id);
    return isResponsive(node) && node.witness !== true && (survey === undefined || survey.failed?.isAwaited === true);
  });
}

/** The step that comes first if the restored state leaves the node out of the pool; otherwise "". */
export function describeReadmission(pool: Pool, node: Node): string {
  return isPoolAllowedOn(pool, node.id) ? "" : `add node ${node.name} with \`roost pool set ${pool.name} --nodes NODES\`, and `;
}

export function describeAwaitedSurvey(nodeName: string): string {
  return `this takes up to two minutes. After that, check its pools with \`roost pool list\`, or power ${nodeName} off: VMs do not wait for a node that is down`;
}
