/** Opens cloud drivers for the API, the leader and the node's jobs. */
import type { CloudDriver } from "../../cloud/driver.ts";
import { openCloudDriver } from "../../cloud/drivers.ts";
import type { Store } from "../../cluster/store.ts";
import { type CloudSpec, listCloudVms } from "../../model/cloud/cloud.ts";
import type { PartContext } from "./context.ts";

/** @param cloud with its secret decrypted */
export function openCloud(
  { identity, config, clock, log }: PartContext,
  store: Pick<Store, "view">,
  cloud: CloudSpec,
): Promise<CloudDriver> {
  return openCloudDriver({
    cloud,
    clusterId: identity.clusterId,
    clock,
    log: log.child("cloud"),
    listVms: () => listCloudVms(store.view(), cloud.id),
    callPlugin: async (...call) => (await import("../../agent/node/plugins.ts")).callCloudPlugin(config.plugins.split(","), ...call),
  });
}
