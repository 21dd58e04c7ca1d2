/** EC2 has no seed disk and no vendor data, so a VM's whole context goes into its user data. */
import { gzipSync } from "node:zlib";
import { invalid } from "../../base/errors.ts";
import { formatBytes } from "../../base/units.ts";
import { toCloudConfig } from "../../model/vm/cloud-init.ts";
import { combineUserData } from "../../model/vm/user-data.ts";
import type { InstanceSpec } from "../driver.ts";

const MAX_USER_DATA_BYTES = 16 * 1024;

/** Returns it in base64, compressed if it is too large otherwise. */
export function encodeUserData({ name, context }: Pick<InstanceSpec, "name" | "context">): string {
  const hostname = context.hostname ?? name;
  const config = {
    ...toCloudConfig(context),
    hostname,
    // Otherwise cloud-init takes it from EC2's metadata, and some distributions prefer it.
    fqdn: hostname,
    // The user's own part comes first and takes precedence, as it does over vendor data.
    merge_how: "list(append)+dict(no_replace,recurse_list)+str()",
  };
  const text = Buffer.from(combineUserData([context.userData ?? [], `#cloud-config\n${JSON.stringify(config)}\n`].flat()));
  const bytes = text.length <= MAX_USER_DATA_BYTES ? text : gzipSync(text, { level: 9 });
  if (bytes.length <= MAX_USER_DATA_BYTES) return bytes.toString("base64");
  throw invalid(
    "context",
    `the user data and files take ${formatBytes(bytes.length)} when compressed, but EC2 accepts only ${formatBytes(MAX_USER_DATA_BYTES)}`,
    "put large files in the image, or let the guest download them",
  );
}
