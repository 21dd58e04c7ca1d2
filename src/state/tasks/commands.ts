/** Tasks and their jobs. */
import { type FieldSchemas, either, flag, list, nullable, object, oneOf, optional, text, wholeNumber } from "../../base/schema.ts";
import { jobProgressSchema, stepSchema, taskErrorSchema, type JobKey } from "../../model/task/task.ts";
import { command } from "../define-command.ts";
import { volumeMetadataSchema } from "../../model/storage/volume.ts";
import { afterRun } from "../node/commands.ts";

const jobKey = { taskId: text, path: text, attempt: wholeNumber } satisfies FieldSchemas<JobKey>;

export const TASK_COMMANDS = {
  /** Queues one of `VM_JOBS` in the background lane of a VM. */
  "task.start": command({ vmId: text, job: text, params: object({}) }, { level: 5 }),
  "task.cancel": command({ taskId: text }),
  /** The jobs that the orchestrator sends. Each is checked again, and the answer names those that are refused. Valid in the leader's term only. */
  "task.dispatch": command(
    {
      sends: list(
        object({
          ...jobKey,
          undo: flag,
          nodeId: text,
          /** The generation of the claim; for a VM without one (unconfigure) that of the VM. */
          generation: wholeNumber,
          /** The pool of its slot; null: it needs none. */
          slot: nullable(text),
        }),
      ),
    },
    { byLeader: true },
  ),
  /** A job that cannot be repeated is about to act, in this run of the agent. */
  "task.begin": command({ ...jobKey, nodeId: text, run: text, afterRun: optional(afterRun) }),
  "task.progress": command({ ...jobKey, nodeId: text, steps: list(stepSchema), progress: nullable(jobProgressSchema) }),
  /** The result of a job, from the node to which it was sent. Answers of other nodes and of other attempts are refused. */
  "task.answer": command({
    ...jobKey,
    nodeId: text,
    generation: wholeNumber,
    outcome: either(object({ ok: oneOf(true) }), object({ ok: oneOf(false), error: taskErrorSchema })),
    steps: list(stepSchema),
    /** Validated against the job's declaration when it is applied. */
    result: optional(object({})),
    /** For `reconfigure`: targets of disks and MAC addresses of NICs that stayed as they were until the VM's next start. */
    left: optional(list(text)),
    /** At feature level 4, the fields of a result are sent here. */
    volume: optional(volumeMetadataSchema),
    copied: optional(list(text)),
  }),
};
