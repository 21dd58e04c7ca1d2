/** Gives the node that holds a VPN its private key. Only voters can decrypt it. */
import type { TlsIdentity } from "../../base/rpc/rpc.ts";
import type { Vpn } from "../../model/network/vpn.ts";
import { VPN } from "../../model/resources/vpn.ts";
import type { View } from "../../model/view.ts";
import { askVoters } from "./pool-secrets.ts";
import type { Vault } from "./vault.ts";

/** @throws RoostError `precondition` if this node does not have the cluster's key */
export function decryptVpnKey(vault: Vault, view: View, vpn: Vpn): string {
  return VPN.mapSecrets!(vpn, (secret) => vault.open(view, secret)).privateKey;
}

/** Decrypts it on a voter, and asks the voters on any other node. @throws RoostError `denied` unless this node holds the VPN */
export async function readVpnKey(vault: Vault, tls: TlsIdentity, view: View, vpn: Vpn): Promise<string> {
  if (vault.canRead(view)) return decryptVpnKey(vault, view, vpn);
  const secrets = await askVoters(tls, view, (client, limits) => client.call("NetworkService", "GetVpnSecrets", { vpnId: vpn.id }, limits));
  return secrets["privateKey"] ?? "";
}
