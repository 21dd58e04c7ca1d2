/** Decides which guests that were paused by an I/O error can resume, which must restart, and when to recheck the others. */
import { needsRestartForDisks, resumeAtMs } from "../../../model/volume/io-errors.ts";
import { isHaPaused } from "../../../model/ha/pause.ts";
import type { View } from "../../../model/view.ts";
import type { VmVolumes } from "../operations.ts";

/** Time until a pool that is full, or not available, is checked again. */
const RECHECK_MS = 5_000;

export interface PausedVms {
  /** See `ReconcileInput`. */
  resumable: Set<string>;
  unresumable: Set<string>;
  /** Time until the next check. Infinity: no guest waits for a pool. */
  againMs: number;
}

/** @param nowMs wall clock, as in the VM's history */
export async function judgePausedVms(
  view: View,
  nodeId: string,
  nowMs: number,
  volumes: Pick<VmVolumes, "poolsHealthy">,
): Promise<PausedVms> {
  const paused: PausedVms = { resumable: new Set(), unresumable: new Set(), againMs: Infinity };
  for (const vmId of view.claimsByNode.get(nodeId) ?? []) {
    const vm = view.vms.get(vmId);
    if (vm?.diskTrouble === undefined) continue;
    const mustRestart = needsRestartForDisks(vm) && !isHaPaused(view.nodes.get(nodeId));
    const atMs = mustRestart ? nowMs : resumeAtMs(vm);
    if (atMs === null) continue;
    const waitMs = atMs > nowMs ? atMs - nowMs : (await volumes.poolsHealthy(vm)) ? 0 : RECHECK_MS;
    if (waitMs > 0) paused.againMs = Math.min(paused.againMs, waitMs);
    else (mustRestart ? paused.unresumable : paused.resumable).add(vm.id);
  }
  return paused;
}
