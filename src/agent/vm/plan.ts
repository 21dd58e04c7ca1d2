/** The input of the VM reconciler, and the plans that it returns. */
import type { DomainStatus } from "../../hypervisor/driver.ts";
import type { HypervisorJob, JobKey, TaskError } from "../../model/task/task.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { VmObservation } from "../../state/vm/commands.ts";
import type { RegisteredVm } from "../keeper/protocol.ts";

/** The individual operations. The executor runs them in order, and stops at the first failure. */
export type Action =
  | { op: "prepare-disks" }
  /** Registers the VM with the keeper, before anything of it may run. */
  | { op: "register" }
  /** Commits that this run of the agent is about to act. */
  | { op: "begin" }
  | { op: "define" }
  /** Boots the guest, or loads its memory image. */
  | { op: "start-paused" }
  /** Commits that the VM's memory image must not be used any more. This precedes `resume`. */
  | { op: "discard-image" }
  /** Checks the claim again, in the view and with the keeper. */
  | { op: "confirm" }
  | { op: "resume" }
  | { op: "pause" }
  /** Writes the memory image, which ends the domain. */
  | { op: "save" }
  | { op: "abort-save" }
  /** Reports the VM as suspended if its memory image is complete. */
  | { op: "report-saved"; otherwise: VmObservation }
  /** Fails if ending the domain would destroy the only copy of a disk. Fences and the keeper's decisions skip it. */
  | { op: "check-only-copy" }
  | { op: "shutdown" }
  | { op: "reboot" }
  | { op: "reset" }
  | { op: "destroy" }
  | { op: "undefine" }
  | { op: "unregister" }
  /** Creates the disks to hot plug into a running VM. */
  | { op: "prepare-devices" }
  /** Hot plugs and unplugs disks and NICs to match the definition. */
  | { op: "plug" }
  /** Pauses the guest, switches it to the copies of a live disk move, and reports which files it has open. */
  | { op: "switch-disks" }
  /** Deletes what this generation created. */
  | { op: "clean-made" }
  /** Deletes everything that was created for the VM. */
  | { op: "clean-disks" }
  /** Moves the VM to the node of its migration. Ends with the domain paused here and complete there, or fails. */
  | { op: "push" }
  /** Reports it if the guest has obeyed a request to reboot. */
  | { op: "report-reboot" }
  | { op: "report"; observed: VmObservation }
  /** Reports the result of the plan's job. */
  | { op: "answer"; error: TaskError | null };

/**
 * `job`: run a task's job. `cancel`: give up one that was cancelled. `adopt`: have the keeper guard a domain that is already running. `settle`: bring a
 * running domain and its row into agreement. `end`: clean up after a domain that is gone or must go. `leftover`: remove one without a claim.
 *
 * `end`, `leftover` and `cancel` supersede any other work for the VM. If the keeper rejects an `adopt`, the domain is destroyed. If
 * `emigrate` fails, the migration is aborted. `immigrate` is never planned here; the source's agent initiates it (migration/).
 * Neither is `hold` (`Executor.hold`).
 */
export type Goal = "job" | "cancel" | "adopt" | "settle" | "end" | "leftover" | "emigrate" | "immigrate" | "hold";

export interface Plan {
  vmId: string;
  /** The generation of the domain or claim that the actions concern. */
  generation: number;
  goal: Goal;
  /** The job that the plan serves. Null if the plan follows from the state alone, such as destroying an unclaimed domain. */
  job: DispatchedJob | null;
  actions: Action[];
}

/** A job, or its undo, that is waiting for this node's result. A VM has at most one. */
export interface DispatchedJob {
  key: JobKey;
  name: HypervisorJob;
  undo: boolean;
  /** The generation under which it was sent: that of the claim, or of the VM if it has no claim. */
  generation: number;
  /** The run of an agent that committed to act. */
  begunBy: string | null;
  /** Its task is being cancelled. */
  cancel: boolean;
  limitMs: number;
  /** The setting that defines the limit. */
  setting: string;
}

/** What the agent caches about a VM between passes. It is lost on restart, and safety does not depend on it. */
export interface VmCacheEntry {
  generation: number;
  /** How its domain ended, according to the driver's event. Kept until the cluster knows it. */
  gone: (VmObservation & { kind: "gone" }) | null;
  /** When the guest was last asked to power off, monotonic ms; null if it was not. */
  shutdownAskedMs: number | null;
  /** This run of the agent has resumed the VM's CPUs, or tried to. */
  resumed: boolean;
  /** The guest has rebooted since it was last asked to. */
  hasGuestRebooted: boolean;
  /** The host's shutdown has asked the guest to power off, or has ended it. */
  isStoppedByHost?: true;
  /** The job that was worked on last. */
  job: JobCacheEntry | null;
  /** After a transient failure, no plan starts before this time (monotonic ms). */
  notBeforeMs: number;
  /** Its domain is gone, and its pending writes have completed. */
  ended: boolean;
}

export interface JobCacheEntry {
  /** jobId of its key. */
  id: string;
  /** First worked on, monotonic ms. */
  sinceMs: number;
  /** An operation that must not be repeated was done, or tried. */
  acted: boolean;
  /** It failed permanently. Only the result remains to be reported. */
  failed: TaskError | null;
  /** The error message of the last attempt; empty if none failed. */
  lastProblem: string;
}

export interface ReconcileInput {
  clusterId: string;
  /** It rises with each recovery. */
  clusterGeneration: number;
  nodeId: string;
  /** This run of the agent. */
  run: string;
  /**
   * False until the agent has read the claims linearizably after its start. Before that, a domain without a claim may belong to a newer state than
   * the view. So nothing is destroyed, started or reported, and only matching VMs are registered.
   */
  hasCurrentClaims: boolean;
  /** Why no VM can be started here now; null: VMs can be started. */
  notReady: string | null;
  /** VMs that an operator has told not to wait for the hypervisor daemon. */
  givenUp?: ReadonlySet<string>;
  /** VMs whose storage or network this node is cut off from, and that another node can run. */
  stranded?: ReadonlySet<string>;
  /** VMs whose migration waits for earlier ones. */
  queuedMigrations?: ReadonlySet<string>;
  /** True if claims here have no deadline, because the keeper cannot kill the driver's VMs. */
  keeperCannotKill?: boolean;
  nowMs: number;
  /** The VMs to reconcile: those with a claim, a job or a domain here, and those registered with the keeper. */
  vms: ReadonlyMap<string, Vm>;
  /** By VM. */
  jobs: ReadonlyMap<string, DispatchedJob>;
  /** All domains the driver lists. */
  domains: readonly DomainStatus[];
  registered: ReadonlyMap<string, RegisteredVm>;
  cache: ReadonlyMap<string, VmCacheEntry>;
  /** VMs that were paused by an I/O error, and whose pool has recovered. */
  resumable?: ReadonlySet<string>;
  /** Such VMs that resuming has not helped, and that HA restarts. */
  unresumable?: ReadonlySet<string>;
  /** VMs that the keeper has thawed so recently that `domains` may still show them frozen. */
  justThawed?: ReadonlySet<string>;
  /** By VM, how its domain has ended according to the hypervisor's own records. The event, if there is one, knows more. */
  missedEnds?: ReadonlyMap<string, { generation: number; gone: VmObservation & { kind: "gone" } }>;
}
