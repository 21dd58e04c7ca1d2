/** The dry run of a create: the nodes that would get the VMs check their disks. */
import { asRoostError, type Violation } from "../../base/errors.ts";
import type { Node } from "../../model/node/node.ts";
import { groupImageCopies } from "../../model/storage/image.ts";
import { volumeReference, type Volume } from "../../model/storage/volume.ts";
import type { View } from "../../model/view.ts";
import type { Vm, VmDefinition } from "../../model/vm/vm.ts";
import type { State } from "../../state/state.ts";
import { type CallContext, nodeCaller, timeLeftMs } from "../context.ts";
import type { Command } from "../../state/commands.ts";

/** If a node does not answer, the results of the others must still be shown. */
const NODE_TIMEOUT_MS = 5_000;

export interface CreatePlan {
  /** As they would be right after the scheduler's first plan: with a claim, or with the reasons why they wait. */
  vms: Vm[];
  /** A copy of the state that contains them. */
  state: State;
  /** For each VM, in the order of the request. */
  faults: Violation[][];
  /** What could not be checked, for people. */
  unknown: string[];
}

/** @param state the dry run's copy, after the command */
export async function planCreate(context: CallContext, state: State, command: Command<"vm.create">): Promise<CreatePlan> {
  const vms = command.vms.flatMap(({ id }) => state.vms.get(id) ?? []);
  const faults: Violation[][] = vms.map(() => []);
  const unknown: string[] = [];
  // A VM that would wait has no node yet. The answering node at least knows the pools that it sees.
  const byNode = Map.groupBy(
    vms.map((vm, i) => ({ vm, i })).filter(({ vm }) => vm.definition.disks.length > 0 || vm.definition.boot !== null),
    ({ vm }) => vm.claim?.nodeId ?? context.nodeId,
  );
  await Promise.all(
    [...byNode].map(async ([nodeId, checks]) => {
      const node = state.nodes.get(nodeId);
      if (node === undefined || node.witness === true) return;
      try {
        const found = await checkDisksOnNode(
          context,
          node,
          checks.map(({ vm }) => vm.definition),
        );
        checks.forEach(({ vm, i }, at) => faults[i]?.push(...ignorePendingImages(state, nodeId, vm.definition, found[at])));
      } catch (thrown) {
        const names = checks.map(({ vm }) => vm.definition.name).join(", ");
        unknown.push(`${node.name} could not check the disks of ${names}: ${asRoostError(thrown).message}`);
      }
    }),
  );
  return { vms, state, faults, unknown: unknown.toSorted() };
}

/** A node lacks an image that still arrives, or that only other nodes have. That is no fault, because the VM's start waits for it. */
function ignorePendingImages(view: View, nodeId: string, { disks }: VmDefinition, violations: readonly Violation[] = []): Violation[] {
  const isHere = (copy: Volume): boolean => copy.state === "ready" && (copy.nodeId ?? nodeId) === nodeId;
  const toCome = [...groupImageCopies(view).values()].flatMap((copies) => (copies.some(isHere) ? [] : copies.map(volumeReference)));
  return violations.filter(({ field }) => !disks.some(({ source }, i) => field === `disks[${i}].source` && toCome.includes(source ?? "")));
}

/** What that node sees of the disks of such VMs. */
export async function checkDisksOnNode(context: CallContext, node: Node, definitions: readonly VmDefinition[]): Promise<Violation[][]> {
  if (node.id === context.nodeId) return await context.hooks.checkDisks(definitions, context.signal);
  const limits = { timeoutMs: Math.min(NODE_TIMEOUT_MS, timeLeftMs(context)), signal: context.signal };
  const answer = await nodeCaller(context.hooks, node)("VmService", "CheckDisks", { definitions: [...definitions] }, limits);
  return answer.vms.map(({ violations }) => violations);
}

/** The creation of VMs does not wait longer for a slow pool. What is wrong with a disk then shows when the VM starts. */
const PRECHECK_TIMEOUT_MS = 3_000;
/** VMs of one request are mostly alike. */
const MAX_PRECHECKED = 16;

/**
 * What the answering node sees at once of disks that could be prepared nowhere: a source that does not exist, or a disk smaller than its source.
 * Returns faults for each definition, in their order. Only pools count that this node sees as every other one does.
 */
export async function precheckDisks(
  context: CallContext,
  view: View,
  definitions: readonly VmDefinition[],
  only: Node | null,
): Promise<Violation[][]> {
  const isSeen = (pool: string): boolean => {
    const id = view.poolIdByName.get(pool) ?? "";
    const here = view.nodes.get(context.nodeId)?.info?.pools.some(({ poolId, available }) => poolId === id && available) === true;
    return here && (view.pools.get(id)?.shared === true || only?.id === context.nodeId);
  };
  const alike = Map.groupBy(definitions, ({ boot, disks }) => JSON.stringify([boot, disks]));
  const checks = [...alike.values()]
    .flatMap(([first]) => first ?? [])
    .filter((definition) => listDiskPools(definition).every(isSeen))
    .slice(0, MAX_PRECHECKED);
  if (checks.length === 0) return definitions.map(() => []);
  const signal = AbortSignal.any([context.signal, AbortSignal.timeout(PRECHECK_TIMEOUT_MS)]);
  const found = await context.hooks.checkDisks(checks, signal).catch(() => []);
  const violations = new Map(
    checks.map((one, i) => [JSON.stringify([one.boot, one.disks]), ignorePendingImages(view, context.nodeId, one, found[i])]),
  );
  return definitions.map(({ boot, disks }) => violations.get(JSON.stringify([boot, disks])) ?? []);
}

function listDiskPools({ boot, disks }: VmDefinition): string[] {
  const references = [boot?.kernel, boot?.initrd, ...disks.map(({ source }) => source)].filter((one) => typeof one === "string");
  return [...disks.map(({ pool }) => pool), ...references.map((reference) => reference.split("/")[0] ?? "")];
}
