/** What only the nodes know about the VMs' data, such as a file that is gone. It is the inspection of `roost doctor`. */
import { SerialQueue } from "../../base/async/concurrency.ts";
import type { Inspection } from "../../model/health/doctor.ts";
import { isResponsive } from "../../model/node/node.ts";
import { findImpact, type ScopedProblem } from "../../model/protection/impact.ts";
import type { View } from "../../model/view.ts";
import { volumeNodeId, type Volume } from "../../model/volume/volume.ts";
import type { CallContext } from "../context.ts";
import { isLostDisk } from "../../controllers/ha/verdict.ts";
import { listOpenAlerts } from "../../model/health/alert.ts";
import { diagnoseCluster } from "../../controllers/health/inspection.ts";
import { toInspector } from "../cluster/doctor.ts";
import { runSliced } from "../../base/async/time-slicing.ts";
import type { Steps } from "../../base/async/steps.ts";
import { findPoolByName } from "../../model/pool/pool.ts";
import { findGap } from "../../controllers/health/runner.ts";
import { listNeeds } from "../../model/health/needs.ts";

export interface DataInspection {
  /** When it began. */
  atMs: number;
  revision: number;
  problems: ScopedProblem[];
  /** The id of a node that has listed each volume's file, by volume id. */
  seenBy: ReadonlyMap<string, string>;
}

/** Everyone waits for the inspection, so it must not queue behind the other calls of the user who began it. */
const SHARED_INSPECTION = { kind: "inspection" };

/** By server. Calls that arrive during an inspection share the next one. */
const inspectors = new WeakMap<object, { queue: SerialQueue; last?: DataInspection }>();

/** @param maxAgeMs how long ago an inspection may have begun */
export function inspectData(context: CallContext, maxAgeMs: number): Promise<DataInspection> {
  const inspector = inspectors.get(context.subsystems) ?? { queue: new SerialQueue() };
  inspectors.set(context.subsystems, inspector);
  const askedAtMs = context.nowMs();
  const earlier = inspector.last;
  return inspector.queue.run(async () => {
    const { last } = inspector;
    if (last !== undefined && ((last !== earlier && last.atMs >= askedAtMs) || isRecent(context, last, maxAgeMs))) return last;
    inspector.last = await inspect(context);
    return inspector.last;
  });
}

/** A disk that is newer than the inspection would look as if it were missing. */
function isRecent(context: CallContext, { atMs, revision }: DataInspection, maxAgeMs: number): boolean {
  const ageMs = context.nowMs() - atMs;
  return ageMs >= 0 && ageMs < maxAgeMs && [...context.store.view().volumes.values()].every((volume) => volume.revision <= revision);
}

async function inspect(context: CallContext): Promise<DataInspection> {
  const atMs = context.nowMs();
  const revision = context.store.view().index;
  // A node that is known to be down has a finding already, and would only make the caller wait.
  const inspector = { ...toInspector(context, "CONSISTENCY_STALE"), isAsked: isResponsive, identity: SHARED_INSPECTION };
  const { look, result } = await diagnoseCluster(inspector, (problem) => findImpact(problem) !== null);
  // Nodes that were cut short must not look unreachable to the next caller.
  context.signal.throwIfAborted();
  const seen = { view: look.view, nowMs: result.atMs, leftOut: null, inspection: result };
  // What the inspection could not check has not healed.
  const unchecked = listOpenAlerts(look.view).filter((alert) => isLostDisk(alert) && findGap(seen, listNeeds(alert.code), alert) !== null);
  const seenBy = await runSliced(inspector, indexSeenVolumes(look.view, look.reports));
  return { atMs, revision, problems: [...result.problems, ...unchecked], seenBy };
}

/** A VM's own node has the last word, because what the others see is of no use to a guest that has opened something else. */
function* indexSeenVolumes(view: View, reports: readonly Inspection[]): Steps<Map<string, string>> {
  const seenBy = new Map<string, string>();
  // Those that any node may vouch for are under null.
  const byNode = Map.groupBy(view.volumes.values(), (volume) => findResponsibleNode(view, volume));
  for (const { nodeId, volumes: files } of reports) {
    const wanted = [...(byNode.get(nodeId) ?? []), ...(byNode.get(null) ?? []).filter(({ id }) => !seenBy.has(id))];
    const byFile = Map.groupBy(wanted, ({ file }) => file);
    for (const { poolId, name } of files)
      for (const { id, pool } of byFile.get(name) ?? []) if (view.poolIdByName.get(pool) === poolId) seenBy.set(id, nodeId);
    yield;
  }
  return seenBy;
}

function findResponsibleNode(view: View, volume: Volume): string | null {
  const runsOn = view.vms.get(volume.vmId ?? "")?.claim?.nodeId;
  return runsOn ?? (findPoolByName(view, volume.pool)?.shared === true ? null : volumeNodeId(view, volume));
}
