import t from "tap";
import { createStatusReporter } from "../../../src/agent/vm/status-reporter.ts";
import { precondition } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";

t.test("a refused report is ignored, except for a handover, after which the source would destroy the only copy of its guest", async (t) => {
  const refuse = (): Promise<never> => Promise.reject(precondition("migration-aborted", "the migration was already aborted"));
  const reporter = createStatusReporter({ nodeId: "n1", run: "r" }, () => null, refuse, silentLogger);
  await t.resolves(reporter.report("v", 1, { kind: "running" }));
  await t.rejects(reporter.report("v", 1, { kind: "handed-over", generation: 2 }), /already aborted/);
});
