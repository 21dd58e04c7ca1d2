/** Why domains have ended whose events the agent has missed, because it or the hypervisor daemon was down. */
import { logFailure } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { DomainEnd, DomainStatus } from "../../hypervisor/driver.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { VmObservation } from "../../state/vm/commands.ts";
import type { Hypervisor } from "../hypervisor.ts";

export type Gone = VmObservation & { kind: "gone" };

export function toGone({ cause, detail }: DomainEnd): Gone {
  return { kind: "gone", cause: cause === "unknown" ? "crashed" : cause, detail };
}

/** @param vms those that this node holds the claim of. Returns `ReconcileInput.missedEnds`. */
export async function findMissedEnds(
  vms: readonly Vm[],
  domains: readonly DomainStatus[],
  { hypervisor, log }: { hypervisor: Pick<Hypervisor, "findEnd">; log: Logger },
): Promise<Map<string, { generation: number; gone: Gone }>> {
  const present = new Set(domains.flatMap(({ vmId, state }) => (state === "gone" || state === "defined" ? [] : vmId)));
  const ends = new Map<string, { generation: number; gone: Gone }>();
  for (const { id: vmId, claim, state } of vms) {
    // The job of a start finds out by itself what has become of its domain.
    if (claim === null || present.has(vmId) || state === "prolog" || state === "boot") continue;
    const { generation } = claim;
    const end = await hypervisor.findEnd({ vmId, generation }).catch(logFailure(log, "failed to find out why a VM has stopped", { vmId }));
    if (end) ends.set(vmId, { generation, gone: toGone(end) });
  }
  return ends;
}
