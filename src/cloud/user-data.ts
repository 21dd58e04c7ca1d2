/** What cloud-init gets in a cloud, where there is no seed with vendor data. */
import { toCloudConfig } from "../model/vm/cloud-init.ts";
import { combineUserData } from "../model/vm/user-data.ts";
import type { InstanceSpec } from "./driver.ts";

export function renderUserData({ name, context }: Pick<InstanceSpec, "name" | "context">): string {
  const hostname = context.hostname ?? name;
  const config = {
    ...toCloudConfig(context),
    hostname,
    // Otherwise cloud-init takes it from the cloud's metadata, and some distributions prefer it.
    fqdn: hostname,
    // The user's own part comes first and takes precedence, as it does over vendor data.
    merge_how: "list(append)+dict(no_replace,recurse_list)+str()",
  };
  return combineUserData([context.userData ?? [], `#cloud-config\n${JSON.stringify(config)}\n`].flat());
}
