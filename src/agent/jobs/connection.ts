/** Runs a job on a network device, in a session of its own. */
import { asRoostError, RoostError } from "../../base/errors.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { JOBS } from "../../model/task/definitions.ts";
import type { JobContext } from "./handler.ts";

const SESSION_TIMEOUT_MS = 10_000;

export const applyAtConnection = (context: JobContext): Promise<object> => callDriver(context, "apply");
export const undoAtConnection = (context: JobContext): Promise<object> => callDriver(context, "undo");

async function callDriver({ task, job, drivers, signal, step, clock, log }: JobContext, method: "apply" | "undo"): Promise<object> {
  const { pool } = JOBS[job.name];
  const driver = drivers.find((one) => one.pool === pool && one.name === task.connection);
  if (driver === undefined) throw new RoostError({ kind: "precondition", reason: `this node has no ${pool} ${task.connection ?? ""}` });
  const session = await withTimeout(driver.login(), SESSION_TIMEOUT_MS, `logging in to ${pool} ${driver.name}`, clock);
  try {
    await session[method]({ job: job.name, taskId: task.id, vmId: task.object.id, vmName: task.object.name, vdc: task.vdc, signal, step });
    return {};
  } finally {
    // The driver keeps counting a session that fails to close. The job's outcome does not depend on it.
    await withTimeout(session.logout(), SESSION_TIMEOUT_MS, `logging out of ${pool} ${driver.name}`, clock).catch((thrown: unknown) =>
      log.warn("failed to close a session", { name: driver.name, reason: asRoostError(thrown).message }),
    );
  }
}
