/** Looks up a job in a table of handlers. There is no fallback, because running the wrong handler can delete a disk. */
import { RoostError } from "../../base/errors.ts";
import type { Job } from "../../model/task/task.ts";

export interface JobHandlers<Handler> {
  run: Handler;
  /** Null if the job cannot be undone. */
  undo: Handler | null;
}

/** Throws `unsupported` unless the table has a handler for this job in its current state. */
export function selectHandler<Handler>(
  table: Readonly<Record<string, JobHandlers<Handler>>>,
  { name, state }: Pick<Job, "name" | "state">,
): Handler {
  const handlers = Object.hasOwn(table, name) ? table[name] : undefined;
  const handler = state === "sent" ? handlers?.run : state === "undo-sent" ? handlers?.undo : null;
  if (handler !== undefined && handler !== null) return handler;
  throw new RoostError(
    { kind: "unsupported", what: `job ${name} (${state}) on this node` },
    "nothing was changed; check that all nodes run the same version: roost node list",
  );
}
