/** Measures what this host and its VMs use. */
import { readHostCounters } from "../../agent/usage/host.ts";
import { UsageMeter, type UsageSource } from "../../agent/usage/meter.ts";
import type { Store } from "../../cluster/store.ts";
import type { Driver } from "../../hypervisor/driver.ts";
import { resolveSettings } from "../../model/settings.ts";
import type { PartContext } from "./context.ts";

export function startUsageMeter({ identity, stopping, clock, log }: PartContext, store: Pick<Store, "view">, driver: Driver): UsageSource {
  const meter = new UsageMeter({
    driver: identity.witness === true ? null : driver,
    readHost: () => readHostCounters(),
    intervalMs: () => resolveSettings(store.view().cluster)["usage.everyMs"],
    clock,
    log: log.child("usage"),
  });
  stopping.onStop(() => meter.stop());
  meter.start();
  return meter;
}
