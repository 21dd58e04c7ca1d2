/** The cloud drivers. Each is loaded on first use. What the rest of the cluster must know about them is in `CLOUD_TRAITS`. */
import type { CloudDriverName } from "../model/cloud/cloud.ts";
import type { CloudContext, CloudDriver } from "./driver.ts";

const DRIVERS: Record<CloudDriverName, (context: CloudContext) => Promise<CloudDriver>> = {
  ec2: async (context) => new (await import("./ec2/driver.ts")).Ec2Driver(context),
  roost: async (context) => new (await import("./roost/driver.ts")).RoostDriver(context),
  vsphere: async (context) => new (await import("./vsphere/driver.ts")).VsphereDriver(context),
  plugin: async (context) => (await import("./plugin.ts")).createPluginDriver(context),
};

/** Sends no request. The caller must close the driver. */
export function openCloudDriver(context: CloudContext): Promise<CloudDriver> {
  return DRIVERS[context.cloud.driver](context);
}
