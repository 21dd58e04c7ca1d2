/** `--accept`, with which an operator consents to what a disruption costs (docs/explanation/safeguards.md#disruptions). */
import { Option } from "commander";
import { splitList } from "../../base/text/option-values.ts";
import { type Consent, CONSENT_NAMES, parseConsents } from "../../model/disruption/cost.ts";

export interface AcceptOption {
  accept?: string[];
}

export function createAcceptOption(): Option {
  const help = `Costs to accept, separated by commas: ${CONSENT_NAMES.join(", ")} (see \`roost docs disruptions\`)`;
  return new Option("--accept <causes>", help).argParser((text, earlier: string[] | undefined) => [...(earlier ?? []), ...splitList(text)]);
}

/** @throws RoostError `invalid` */
export function readConsents({ accept = [] }: AcceptOption): Consent[] {
  return parseConsents("--accept", accept);
}
