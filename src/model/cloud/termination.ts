/** The one rule for terminating a cloud's instance. A cloud has no trash, so that destroys its disks. Pure. */
import { type Cluster, isGrantedBeforeRecovery } from "../cluster/cluster.ts";

/**
 * Who wants the instance gone. A recovery withdraws every request, so none is older than the present generation.
 * - `user`: they have deleted its VM, purged its service, or named it as a stray.
 * - `service`: its service is removing a member, whose instance was launched for this generation of the VM.
 * - `cleanup`: it is left over from a start that has failed or was cancelled.
 */
export type TerminationRequest = { by: "user" } | { by: "service"; generation: number } | { by: "cleanup" };

/** If this is false, roost at most stops the instance, and lists it as a stray. */
export function mayTerminate(cluster: Cluster | null, request: TerminationRequest): boolean {
  switch (request.by) {
    case "user":
      return true;
    case "cleanup":
      return false;
    case "service": {
      // The service's counts may be out of date, until a user confirms them by releasing the hold.
      const cause = cluster?.deletionHold?.cause.kind;
      return (cause !== "recovery" && cause !== "storage-rollback") || !isGrantedBeforeRecovery(request.generation, cluster!.generation);
    }
  }
}
