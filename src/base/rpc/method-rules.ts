/** Rules that a method's name, or the comment of a field in proto/, states in a fixed form. Clients, servers and generated files follow them. */

const READ_VERBS = ["Get", "List", "Watch", "Download", "Inspect", "Describe", "Explain", "Export", "Forecast", "Lint"] as const;
const OTHER_READS = ["AuditRuns", "CheckDisks", "Diagnose", "DiscoverCloud", "DryRun", "PlanRebalance", "ReplayPlans", "WhatIf"] as const;
const READ_PATTERN = new RegExp(`^(${READ_VERBS.join("|")})(?![a-z])|^(${OTHER_READS.join("|")})$`);

export type ReadMethod = `${(typeof READ_VERBS)[number]}${string}` | (typeof OTHER_READS)[number];

/** Whether the API method with this name changes nothing. Clients and servers treat every other method as a change. */
export function isReadMethod(name: string): boolean {
  return READ_PATTERN.test(name);
}

/** The closed set of a string field: `One of: raw, qcow2.` or `One of: raw, qcow2, or empty.` Null if the set is open. */
export function parseAllowedValues(comment: string | null | undefined): string[] | null {
  const list = /\bOne of: ([^.]+)\./.exec(comment ?? "")?.[1];
  return list?.split(/,\s+/).map((value) => (/^or\s+empty$/.test(value) ? "" : value)) ?? null;
}

/** True if a request must set the field: its comment starts with `Required.` */
export function isRequiredField(comment: string | null | undefined): boolean {
  return comment?.startsWith("Required.") === true;
}
