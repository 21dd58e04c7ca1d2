/** What the CLI and the host tell each other about a release. */
import { type RoostError, unavailable } from "../../base/errors.ts";

export interface ProgramVersion {
  /** Display form: `0.1.0 (abcdef0)`. */
  text: string;
  /** Its feature level. */
  level: number;
}

export interface Release extends ProgramVersion {
  /** Of the binary, also if it came in a package. In hex. */
  sha256: string;
}

export interface LocalUpgrade {
  node: string;
  /** Display form: `0.1.0 (abcdef0)`. */
  from: string;
  to: string;
  /** `same`: the node already runs this exact binary. `staged`: it runs once the whole cluster switches. */
  result: "done" | "same" | "staged";
}

export interface PlannedUpgrade extends Omit<LocalUpgrade, "result"> {
  action: "none" | "restart" | "stage" | "undo";
}

/** The first level whose agents can stage a release. An earlier one can only restart with it. */
export const FIRST_STAGING_LEVEL = 8;

/**
 * An agent that cannot stage a release is upgraded with this label on its node. The new binary then stages itself, instead of refusing to
 * start.
 */
export const STAGING_LABEL = "roost-staging";

export const SWITCH_HINT = "once it is staged on every node, run `roost upgrade --all` as root on a voter";

export function switchingError(): RoostError {
  return unavailable(
    "upgrade-switching",
    "the cluster is being upgraded, and accepts no requests",
    "try again in a few seconds; VMs keep running",
  );
}
