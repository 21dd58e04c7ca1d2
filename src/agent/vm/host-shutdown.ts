/** Lets the host's shutdown see and stop the guests. */
import { logFailure } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { DomainStatus } from "../../hypervisor/driver.ts";
import type { View } from "../../model/view.ts";
import type { Hypervisor } from "../hypervisor.ts";
import type { ReconcileCache } from "./reconcile-cache.ts";
import { isFrozen } from "./reconcile.ts";

export interface LocalGuests {
  /** A frozen guest may be about to run elsewhere, so it is never resumed, and cannot shut down by itself. */
  list: () => Promise<{ vmId: string; isFrozen: boolean }[]>;
  /** The cluster blames the host for these stops, so it restarts the VMs. */
  stop: (how: "shutdown" | "destroy", vmIds: readonly string[]) => Promise<void>;
}

export function openLocalGuests(hypervisor: Hypervisor, view: () => View, cache: ReconcileCache, log: Logger): LocalGuests {
  const listDomains = async (): Promise<DomainStatus[]> =>
    (await hypervisor.list()).filter(({ state }) => state !== "defined" && state !== "gone");
  return {
    async list() {
      return (await listDomains()).map((domain) => {
        const claim = view().vms.get(domain.vmId)?.claim ?? null;
        return { vmId: domain.vmId, isFrozen: claim !== null && isFrozen(domain, claim) };
      });
    },
    async stop(how, vmIds) {
      const domains = (await listDomains()).filter(({ vmId }) => vmIds.includes(vmId));
      for (const domain of domains) cache.entry(domain).isStoppedByHost = true;
      await hypervisor.withSession((call) =>
        Promise.all(
          domains.map((domain) =>
            call("stopping a VM for host shutdown", (session) => session[how](domain)).catch(
              logFailure(log, "failed to stop a VM for host shutdown", { vmId: domain.vmId }),
            ),
          ),
        ),
      );
    },
  };
}
