import { systemClock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { CloudContext } from "../../../src/cloud/driver.ts";

/** The rest of a cloud driver's context, for a cluster without VMs or plugins. */
export const IDLE_CONTEXT = {
  clock: systemClock,
  log: silentLogger,
  listVms: () => [],
  callPlugin: () => Promise.reject(new Error("this test has no plugins")),
} satisfies Partial<CloudContext>;
