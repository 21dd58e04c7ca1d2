/** docs/how-to/automation.md#manifests: a rename takes every reference with it, and disturbs no guest. */
import { EXIT } from "../../../src/cli/exit.ts";
import { asState } from "../../../src/state/state.ts";
import { findMentions } from "../../support/checkers/mentions.ts";
import type { Procedure } from "./support.ts";

const PASSING_NAME = "passing-name";
const MAX_TRIES = 200;

export const RENAME_PROCEDURES = {
  /** It goes back afterward, because the other steps use fixed names. */
  async rename(run, _hosts, kind, name) {
    const command = `${kind.replace("-", " ")} rename`;
    const { code, err } = await run.roost(`${command} ${name} ${PASSING_NAME}`);
    if (code === EXIT.precondition || code === EXIT.notFound) return "skipped";
    if (code !== EXIT.ok) run.fail(`refused: roost ${command} ${name}: ${err}`);
    // A task may have begun meanwhile. The tester's other checks run in steps, and would not find the names that they know.
    for (let tries = 0; tries < MAX_TRIES; tries++) {
      await run.waitUntil(() => false, kind === "node" ? 0 : 1_500);
      if ((await run.roost(`${command} ${PASSING_NAME} ${name}`)).code === EXIT.ok) break;
    }
    const left = findMentions(asState(run.view), new RegExp(PASSING_NAME));
    if (left.length > 0) run.fail(`rename: ${left.join(", ")} did not follow ${kind} ${name}`);
  },
} satisfies Record<string, Procedure>;
