/** A finding is something wrong that an operator can fix. `roost doctor`, the alerts and the web UI show them. */
import type { FindingCode } from "./titles.ts";

export interface Finding {
  code: FindingCode;
  severity: "error" | "warning";
  where: string;
  subject: string;
  /** The reason, shown under the title (./titles.ts). */
  what: string;
  /** How to fix it: steps separated by semicolons, with commands in backticks. */
  do: string;
  /** The object concerned. Absent if it is the whole cluster, or several objects. */
  about?: FindingSubject;
  /** Narrows down whose data it concerns. Without it, that is every VM that depends on its subject (../protection/impact.ts). */
  scope?: FindingScope;
}

export interface FindingScope {
  vmIds: string[];
  /** The backup store, unless that is the subject. */
  storeId?: string;
}

export function toScope(vms: readonly { id: string }[]): FindingScope {
  return { vmIds: vms.map(({ id }) => id) };
}

export interface FindingSubject {
  kind: "vm" | "node" | "pool" | "network" | "task";
  /** For a task, its id. */
  name: string;
}

export type Subject = Required<Pick<Finding, "subject" | "about">> & Pick<Finding, "scope">;

export function findingSubject(kind: FindingSubject["kind"], name: string): Subject {
  return { subject: `${kind} ${name}`, about: { kind, name } };
}

/** Identifies a finding across inspections. */
export function findingKey({ code, where, subject }: Record<"code" | "where" | "subject", string>): string {
  return `${code} ${where} ${subject}`;
}
