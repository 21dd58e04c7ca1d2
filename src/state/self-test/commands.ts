/** Commands for `roost cluster test`. */
import { list, nullable, oneOf, text, wholeNumber } from "../../base/schema.ts";
import { acceptedSchema } from "../../model/disruption/cost.ts";
import { checkResultSchema } from "../../model/self-test/self-test.ts";
import { command } from "../define-command.ts";

export const SELF_TEST_COMMANDS = {
  "self-test.start": command({
    id: text,
    network: nullable(text),
    store: nullable(text),
    disruptiveNodeId: nullable(text),
    accepted: acceptedSchema,
  }),
  "self-test.cancel": command({}),
  "self-test.report": command(
    {
      id: text,
      /** The position of the first of `results` among those of the test, so that a repeated report adds nothing. */
      from: wholeNumber,
      results: list(checkResultSchema),
    },
    { byLeader: true },
  ),
  /** What a disruptive test has proved. Null: the guardian was on time. */
  "self-test.judge-guardian": command({ nodeId: text, lateMs: nullable(wholeNumber) }, { byLeader: true }),
  "self-test.advance": command({ id: text, to: oneOf("running", "finished", "interrupted", "done") }, { byLeader: true }),
};
