/** What the loss of a node did to its VMs, put together from the time lines of the single VMs. */
import type { Failover__Output } from "../../gen/roost/v1/cluster.ts";
import { pluralize, compareNames, formatNames } from "../format/text.ts";

export type Failover = Failover__Output;

/** One loss, with everything that was recovered after it. */
export interface NodeFailure {
  /** Names it in the address. Stays the same, while it is under way and after it. */
  key: string;
  node: string;
  /** Last sign of life, wall clock, ms. All other times are counted from it. */
  atMs: number;
  /** From the last sign of life to the proof, and to the end that the settings promise; 0: nothing is promised. */
  proofMs: number;
  budgetMs: number;
  /** Those that ran first come first, then those that are on their way. */
  vms: readonly Failover[];
}

/** The newest loss first. */
export function groupFailovers(failovers: readonly Failover[]): NodeFailure[] {
  const groups = Map.groupBy(failovers, failureKey);
  return [...groups]
    .map(([key, vms]) => {
      const [first] = vms as [Failover, ...Failover[]];
      return {
        key,
        node: first.fromNode,
        atMs: first.lastHeartbeatMs,
        proofMs: first.proofMs - first.lastHeartbeatMs,
        budgetMs: Math.max(...vms.map((vm) => vm.budgetMs)),
        vms: vms.toSorted((a, b) => (a.runningMs || Infinity) - (b.runningMs || Infinity) || compareNames(a.vmName, b.vmName)),
      };
    })
    .toSorted((a, b) => b.atMs - a.atMs);
}

function failureKey({ fromNode, lastHeartbeatMs, proofKind, vmName }: Failover): string {
  // A VM that ended by itself tells nothing of its node or of other VMs.
  return `${fromNode}-${lastHeartbeatMs}${proofKind === "release" ? `-${vmName}` : ""}`;
}

/** When the VM was running again, in ms after the last heartbeat; null if it is not yet. */
export function runningAfterMs(failover: Failover): number | null {
  return failover.runningMs === 0 ? null : failover.runningMs - failover.lastHeartbeatMs;
}

/** When the last VM was running again; null while one is on its way. */
export function recoveredAfterMs({ vms }: NodeFailure): number | null {
  const all = vms.map(runningAfterMs);
  return all.includes(null) ? null : Math.max(...all.map((ms) => ms ?? 0));
}

/** How far it has come, in a sentence or two. */
export function describeRecovery({ node, vms }: NodeFailure): string {
  const [first] = vms;
  const open = vms.filter((vm) => vm.runningMs === 0).map((vm) => vm.vmName);
  if (first?.proofKind === "release")
    return `${first.vmName} ended on ${node}${open.length === 0 ? ` and runs again on ${first.toNode}` : ", and starts again"}.`;
  if (open.length === 0)
    return vms.length === 1 ? `${node} died. ${first?.vmName ?? ""} runs again.` : `${node} died. All its ${vms.length} VMs run again.`;
  const rest = vms.some((vm) => vm.toNode === "") ? (open.length === 1 ? "waits" : "wait") : open.length === 1 ? "starts" : "start";
  return `${node} died. ${vms.length - open.length} of its ${pluralize(vms.length, "VM")} run again, ${formatNames(open, 2)} ${rest}.`;
}

const MAX_STARTS = 12;

export interface Step {
  /** After the last sign of life, ms. */
  afterMs: number;
  text: string;
}

/** Everything that happened, in order. */
export function listSteps({ node, vms }: NodeFailure): Step[] {
  const [first] = vms;
  if (first === undefined) return [];
  const after = (ms: number): number => ms - first.lastHeartbeatMs;
  const planned = vms.filter((vm) => vm.plannedMs > 0);
  const ordered = vms.map(({ startedMs }) => startedMs).filter((ms) => ms > 0);
  const starts = vms
    .filter((vm) => vm.runningMs > 0)
    .map((vm) => ({ afterMs: after(vm.runningMs), text: `${vm.vmName} is running on ${vm.toNode}` }));
  const last = starts.slice(MAX_STARTS).at(-1);
  const ended = first.proofKind === "release";
  return [
    { afterMs: 0, text: ended ? `${first.vmName} ended on ${node}` : `last sign of life of ${node}` },
    ...(ended
      ? []
      : [
          { afterMs: after(first.suspectMs), text: `${node} counts as silent` },
          { afterMs: after(first.proofMs), text: `proof: ${node} runs none of these VMs any more` },
        ]),
    ...(planned.length > 0
      ? [
          {
            afterMs: after(Math.max(...planned.map((vm) => vm.plannedMs))),
            text: planned.length === 1 ? "a place is found" : `a place for each of ${planned.length} VMs`,
          },
        ]
      : []),
    ...(ordered.length > 0
      ? [
          {
            afterMs: after(Math.max(...ordered)),
            text: ordered.length === 1 ? "start requested" : `start requested for ${ordered.length} VMs`,
          },
        ]
      : []),
    ...starts.slice(0, MAX_STARTS),
    ...(last === undefined ? [] : [{ afterMs: last.afterMs, text: `the last of ${starts.length - MAX_STARTS} more: ${last.text}` }]),
  ].toSorted((a, b) => a.afterMs - b.afterMs);
}
