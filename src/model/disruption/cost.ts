/** What a disruption costs, and what an operator can accept (docs/explanation/safeguards.md#disruptions). The CLI and the web UI load this file. Pure. */
import { invalid } from "../../base/errors.ts";
import { list, oneOf, optional } from "../../base/schema.ts";
import { formatList } from "../../base/text/words.ts";

/** The causes that an operator can accept, and what each consent allows. */
export const CONSENTS = {
  downtime: "Stop a VM or an edge that no other node can run, until its node is back",
  "last-member": "Restart the last ready member of a service or load balancer",
  "unready-member": "Do not wait for the other members of a service or load balancer to be ready",
  failover: "Leave a VM without a usable disk replica for a while",
  backup: "Interrupt running backups, restores and copies",
  storage: "Take a node that the storage cannot spare, which may block the I/O of VMs",
  procedure: "Take a node while a rolling reboot, a self-test or other maintenance has one",
  "unmanaged-vm": "Stop VMs that roost does not manage",
  "no-return": "Continue a rolling reboot although VMs cannot return to the rebooted hosts",
} as const;

export type Consent = keyof typeof CONSENTS;

export const CONSENT_NAMES = Object.keys(CONSENTS) as [Consent, ...Consent[]];

/** A field of a command. Absent: nothing is accepted. */
export const acceptedSchema = optional(list(oneOf(...CONSENT_NAMES)));

/** Nobody can accept the loss of `quorum`, and nobody has to accept the reset of `connections`. */
export type Cause = Consent | "quorum" | "connections";

export interface Cost {
  cause: Cause;
  /**
   * - `notice`: it does not hold the disruption up.
   * - `accepted`: it would, but an operator has accepted its cause.
   * - `waiting`: it is expected to pass by itself.
   * - `refused`: it lasts until somebody changes something.
   */
  status: "notice" | "accepted" | "waiting" | "refused";
  /** `web1`, `load balancer web`, `the cluster`. */
  subject: string;
  /** Worded to follow "would": `lose open outbound connections`. */
  effect: string;
}

const MAX_LISTED_SUBJECTS = 6;

/** @throws RoostError `invalid` */
export function parseConsents(field: string, names: readonly string[]): Consent[] {
  const unknown = names.find((name) => !Object.hasOwn(CONSENTS, name));
  if (unknown === "quorum") throw invalid(field, "the loss of quorum cannot be accepted", "bring the other voters back first");
  if (unknown !== undefined) throw invalid(field, `expected any of ${CONSENT_NAMES.join(", ")}, not ${JSON.stringify(unknown)}`);
  return CONSENT_NAMES.filter((name) => names.includes(name));
}

export function applyConsent(costs: readonly Cost[], accepted: readonly Consent[] = []): Cost[] {
  const isAccepted = (cost: Cost): boolean => isObstacle(cost) && accepted.some((cause) => cause === cost.cause);
  return costs.map((cost) => (isAccepted(cost) ? { ...cost, status: "accepted" } : cost));
}

export function isObstacle({ status }: Cost): boolean {
  return status === "waiting" || status === "refused";
}

/** The cost that holds the disruption up the longest. Undefined if it may go ahead. */
export function findObstacle(costs: readonly Cost[]): Cost | undefined {
  return costs.find(({ status }) => status === "refused") ?? costs.find(isObstacle);
}

/** `web1 would lose open outbound connections` */
export function describeCost({ subject, effect }: Cost): string {
  return `${subject} would ${effect}`;
}

/** The same, and what roost or the operator does about it. */
export function explainCost(cost: Cost): string {
  const { cause, status } = cost;
  const consent = Object.hasOwn(CONSENTS, cause) ? `\`--accept ${cause}\`` : null;
  const notes: Record<Cost["status"], string> = {
    notice: "",
    accepted: " (accepted)",
    waiting: `, so roost waits${consent === null ? "" : ` (unless you pass ${consent})`}`,
    refused: consent === null ? "" : ` (to allow that, pass ${consent})`,
  };
  return describeCost(cost) + notes[status];
}

/** One sentence for each effect, with all of its subjects. */
export function explainCosts(costs: readonly Cost[]): string[] {
  const groups = Map.groupBy(costs, ({ status, effect }) => `${status} ${effect}`);
  return [...groups.values()].map((group) => {
    const subjects = [...new Set(group.map(({ subject }) => subject))];
    return explainCost({ ...group[0]!, subject: formatList(subjects, MAX_LISTED_SUBJECTS) });
  });
}
