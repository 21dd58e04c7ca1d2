/** Reports this node's VMs and jobs to the cluster, by proposing commands as the node. */
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { JobProgress, Step, TaskError } from "../../model/task/task.ts";
import type { RefusedDisk } from "../../model/vm/records.ts";
import type { Command } from "../../state/commands.ts";
import type { VmObservation } from "../../state/vm/commands.ts";
import type { DispatchedJob } from "./plan.ts";

/** Proposes as the node. Resolves when the local state has the change. */
export type Propose = (command: Command) => Promise<unknown>;

/** Each resolves when the local state has the change. */
export interface StatusReporter {
  /** A late report is not an error. A refused handover is, because the source must then keep its guest. */
  report(vmId: string, generation: number, observed: VmObservation): Promise<void>;
  /** Commits that this agent run is about to act on the job. Throws if the job is no longer assigned to it. */
  begin(job: DispatchedJob): Promise<void>;
  /** A late result is not an error. `left`: devices whose change has to wait for a restart. */
  answer(
    job: DispatchedJob,
    error: TaskError | null,
    steps: Step[],
    left?: readonly string[],
    refused?: readonly RefusedDisk[],
  ): Promise<void>;
  /** Throws unless the list is committed, because the guest must not be asked before that. */
  pendingUnplugs(vmId: string, generation: number, devices: readonly string[]): Promise<void>;
  progress(job: Pick<DispatchedJob, "key">, steps: Step[], progress: JobProgress | null): Promise<void>;
}

/** @param afterRun the earlier run that, according to the state, is known to be over */
export function createStatusReporter(
  { nodeId, run }: { nodeId: string; run: string },
  afterRun: () => string | null,
  propose: Propose,
  log: Logger,
): StatusReporter {
  const by = (): { nodeId: string; run: string; afterRun: string | null } => ({ nodeId, run, afterRun: afterRun() });
  /** Ignores a report that is obsolete because the claim has ended or the task has finished. */
  const unlessLate = async (what: string, command: Command): Promise<void> => {
    try {
      await propose(command);
    } catch (error) {
      const { fault } = asRoostError(error);
      if (fault.kind !== "precondition" && fault.kind !== "not-found") throw error;
      log.debug(`${what} arrived too late`, { reason: asRoostError(error).message });
    }
  };
  return {
    async report(vmId, generation, observed) {
      const command: Command = { type: "vm.report", vmId, generation, ...by(), observed };
      await (observed.kind === "handed-over" ? propose(command) : unlessLate("a report", command));
    },
    begin: async ({ key }) => void (await propose({ type: "task.begin", ...key, ...by() })),
    answer: ({ key, generation }, error, steps, left = [], refused = []) =>
      unlessLate("job result", {
        type: "task.answer",
        ...key,
        nodeId,
        generation,
        outcome: error === null ? { ok: true } : { ok: false, error },
        steps: [...steps],
        ...(left.length === 0 ? {} : { left: [...left] }),
        ...(refused.length === 0 ? {} : { refusedDisks: [...refused] }),
      }),
    pendingUnplugs: async (vmId, generation, devices) => void (await propose({ type: "vm.unplugs", vmId, generation, devices })),
    progress: ({ key }, steps, progress) => unlessLate("a job's progress", { type: "task.progress", ...key, nodeId, steps, progress }),
  };
}
