/** The secrets of clouds. Only voters can decrypt them, and no other node needs them. */
import type { CloudSpec } from "../../model/cloud/cloud.ts";
import { CLOUD } from "../../model/resources/cloud.ts";
import type { View } from "../../model/view.ts";
import type { Vault } from "./vault.ts";

/** @throws RoostError `precondition` if this node does not have the cluster's key */
export function decryptCloud(vault: Vault, view: View, cloud: CloudSpec): CloudSpec {
  return CLOUD.mapSecrets?.(cloud, (secret) => vault.open(view, secret)) ?? cloud;
}
