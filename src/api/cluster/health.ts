/** The result of the checks, for calls that do not inspect the nodes themselves. */
import type { Steps } from "../../base/async/steps.ts";
import { type HealthReport, runChecks } from "../../controllers/health/runner.ts";
import type { InspectionResult } from "../../model/health/observations.ts";
import type { View } from "../../model/view.ts";
import type { CallContext } from "../context.ts";

/** The problem may have been fixed since, so no longer than an alert would take to end. */
const REUSE_MS = 60_000;

/** By server. */
const lastInspections = new WeakMap<object, InspectionResult>();

/** So that `roost status` does not contradict what `roost doctor` has just said. */
export function rememberInspection({ subsystems }: CallContext, inspection: InspectionResult): void {
  lastInspections.set(subsystems, inspection);
}

export function checkHealth(context: Pick<CallContext, "subsystems" | "nowMs">, view: View): Steps<HealthReport> {
  const nowMs = context.nowMs();
  const last = lastInspections.get(context.subsystems);
  const inspection = last !== undefined && Math.abs(nowMs - last.atMs) < REUSE_MS ? last : null;
  return runChecks({ view, nowMs, inspection, leftOut: context.subsystems.consensus.excludedInGeneration() });
}
