const READ_VERBS = /^(Get|List|Watch|Download|Inspect|Describe|Explain|Export|Forecast|Lint)(?![a-z])/;
const OTHER_READS: ReadonlySet<string> = new Set([
  "AuditRuns",
  "CheckDisks",
  "Diagnose",
  "DryRun",
  "PlanRebalance",
  "ReplayPlans",
  "WhatIf",
]);

/** Whether the API method with this name changes nothing. Clients and servers treat every other method as a change. */
export function isReadMethod(name: string): boolean {
  return READ_VERBS.test(name) || OTHER_READS.has(name);
}
