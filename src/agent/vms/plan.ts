/** The input of the VM reconciler, and the plans that it returns. */
import type { DomainStatus } from "../../hypervisor/driver.ts";
import type { HypervisorJob, JobKey, TaskError } from "../../model/task/task.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { VmObservation } from "../../state/vm/commands.ts";
import type { RegisteredVm } from "../keeper/protocol.ts";

/** The single operations. The executor does them in order, and stops at the first that fails. */
export type Action =
  | { op: "prepare-disks" }
  /** Registers the VM with the keeper, before anything of it may run. */
  | { op: "register" }
  /** Commits that this run of the agent is about to act. */
  | { op: "begin" }
  | { op: "define" }
  | { op: "start-paused" }
  /** Checks the claim again, in the view and with the keeper. */
  | { op: "confirm" }
  | { op: "resume" }
  | { op: "pause" }
  | { op: "shutdown" }
  | { op: "reboot" }
  | { op: "reset" }
  | { op: "destroy" }
  | { op: "undefine" }
  | { op: "unregister" }
  /** Makes the disks that a running VM gets. */
  | { op: "prepare-devices" }
  /** Gives a running VM disks and network cards, and takes away what it shall not have any more. */
  | { op: "plug" }
  /** Deletes what was made under this generation. */
  | { op: "clean-made" }
  /** Deletes everything that was made for the VM. */
  | { op: "clean-disks" }
  /** Moves the VM to the node of its migration. Ends with the domain paused here and complete there, or fails. */
  | { op: "push" }
  | { op: "report"; observed: VmObservation }
  /** Ends the plan's job. */
  | { op: "answer"; error: TaskError | null };

/**
 * `end`, `leftover` and `cancel` replace any other work for the VM. If the keeper refuses an `adopt`, the domain is ended. If `emigrate` fails, the
 * migration is given up. `immigrate` is never planned here; a call of the source's agent begins it (migration/).
 */
export type Goal = "job" | "cancel" | "adopt" | "settle" | "end" | "leftover" | "emigrate" | "immigrate";

export interface Plan {
  vmId: string;
  /** The generation of the domain or claim that the actions concern. */
  generation: number;
  goal: Goal;
  /** The job that the plan serves. Null for plans that only destroy unclaimed domains or report, which never wait. */
  job: DispatchedJob | null;
  actions: Action[];
}

/** A job that waits for this node's answer, or its undo. A VM has at most one. */
export interface DispatchedJob {
  key: JobKey;
  name: HypervisorJob;
  undo: boolean;
  /** The generation under which it was sent: that of the claim, or of the VM if it has no claim. */
  generation: number;
  /** The run of an agent that committed to act. */
  begunBy: string | null;
  /** Its task is to end. */
  cancel: boolean;
  limitMs: number;
  /** Where the limit is from. */
  setting: string;
}

/** What the agent remembers about a VM between two looks. It is lost at a restart, and safety does not depend on it. */
export interface VmCacheEntry {
  generation: number;
  /** How its domain ended, according to the driver's event. Kept until the cluster knows it. */
  gone: (VmObservation & { kind: "gone" }) | null;
  /** When the guest was last asked to power off, monotonic ms; null if it was not. */
  shutdownAskedMs: number | null;
  /** This run of the agent has let the VM's CPUs run, or tried to. */
  resumed: boolean;
  /** The job that was worked on last. */
  job: JobCacheEntry | null;
  /** After a temporary failure: no plan is begun before this time, monotonic ms. */
  notBeforeMs: number;
  /** Its domain has gone, and so have its last writes. */
  ended: boolean;
}

export interface JobCacheEntry {
  /** jobId of its key. */
  id: string;
  /** First worked on, monotonic ms. */
  sinceMs: number;
  /** An operation that must not be repeated was done, or tried. */
  acted: boolean;
  /** It failed for good. Only the answer is missing. */
  failed: TaskError | null;
  /** Why the last attempt failed, for people. Empty: no attempt failed. */
  lastProblem: string;
}

export interface ReconcileInput {
  clusterId: string;
  nodeId: string;
  /** This run of the agent. */
  run: string;
  /**
   * False until the agent has read the claims linearizably after its start. Before that, a domain without a claim may belong to a newer state than
   * the view. So nothing is destroyed, started or reported, and only matching VMs are registered.
   */
  fresh: boolean;
  /** Why no VM can be started here now; null: VMs can be started. */
  notReady: string | null;
  /** VMs that must not wait for the hypervisor's daemon, because an operator said so. Absent: none. */
  givenUp?: ReadonlySet<string>;
  /** True if claims here have no deadline, because the keeper cannot kill the driver's VMs. */
  keeperCannotKill?: boolean;
  nowMs: number;
  /** The VMs to look at: those with a claim, a job or a domain here, and those registered with the keeper. */
  vms: ReadonlyMap<string, Vm>;
  /** By VM. */
  jobs: ReadonlyMap<string, DispatchedJob>;
  /** All domains the driver lists. */
  domains: readonly DomainStatus[];
  registered: ReadonlyMap<string, RegisteredVm>;
  memory: ReadonlyMap<string, VmCacheEntry>;
  /** VMs that were paused because of a disk whose pool works again. Absent: none. */
  helped?: ReadonlySet<string>;
}
