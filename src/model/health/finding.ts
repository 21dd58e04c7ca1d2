/** A finding is something wrong that an operator can fix. `roost doctor`, the alerts and the web UI show them. */
import type { FindingCode } from "./titles.ts";
import { formatCount, spellKind } from "../../base/text/words.ts";
import type { ObjectRef } from "../object-ref.ts";

export interface Finding {
  code: FindingCode;
  severity: "error" | "warning";
  where: string;
  /** For display, and to tell findings apart. Code reads `about` and `item` instead. */
  subject: string;
  /** The reason, shown under the title (./titles.ts). */
  what: string;
  /** How to fix it: steps separated by semicolons, with commands in backticks. */
  do: string;
  /** The object concerned. Absent if it is the whole cluster, or several objects. */
  about?: ObjectRef;
  /** The part of that object which is concerned, such as the disk `osd.3` of a node. */
  item?: string;
  /** For a finding about a file. `node` is absent in a shared pool. */
  storedIn?: { pool: string; node?: string };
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

export type Subject = Required<Pick<Finding, "subject" | "about">> & Pick<Finding, "item" | "scope">;

export function findingSubject(kind: string, name: string): Subject {
  return { subject: `${kind === "vm" ? kind : spellKind(kind)} ${name}`, about: { kind, name } };
}

/** In these findings a field lists VMs or nodes. It is the same problem when that list changes. */
const LISTS: Readonly<Record<string, "where" | "subject">> = {
  "node-down": "subject",
  "not-protected": "subject",
  "pool-mount": "where",
  "same-mac": "where",
} satisfies Partial<Record<FindingCode, "where" | "subject">>;

/** Identifies a finding across inspections. */
export function findingKey({ code, where, subject }: Record<"code" | "where" | "subject", string>): string {
  return `${code} ${LISTS[code] === "where" ? "" : where} ${LISTS[code] === "subject" ? "" : subject}`;
}

export function formatGap({ checks, reason }: { checks: number; reason: string }): string {
  return `${formatCount(checks, "check")} could not run: ${reason}`;
}
