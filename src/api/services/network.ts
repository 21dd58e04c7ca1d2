/** The addresses that VMs have in virtual networks. */
import { denied } from "../../base/errors.ts";
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import { decryptEdgeKey } from "../../cluster/secrets/edge-keys.ts";
import { parseIp } from "../../model/network/ipv4.ts";
import { toIpv6 } from "../../model/network/network.ts";
import { type CallContext, readState } from "../context.ts";
import { listObservedLeases } from "../../model/network/vm-addresses.ts";
import { findNetwork, paginateByKey } from "../lookup.ts";

export const networkService: ServiceMethods<"NetworkService", CallContext> = {
  async GetVpnSecrets({ vpnId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const { identity, vault } = context;
    if (identity.kind !== "node" || view.edges.get(vpnId)?.nodeId !== identity.nodeId)
      throw denied("only the node that runs a VPN or a cloud gateway can read its key");
    return { secrets: { privateKey: decryptEdgeKey(vault, view, vpnId) } };
  },

  async ListLeases(request, context) {
    const { view, info } = await readState(context, request.consistency);
    const only = request.network === "" ? null : findNetwork(view, request.network).id;
    const observed = new Set([...view.networks.values()].flatMap((network) => listObservedLeases(view, network)));
    const all = [...view.leases.values(), ...observed].filter(({ networkId }) => only === null || networkId === only);
    const { rows, nextPageToken } = paginateByKey(all, ({ ip, mac }) => `${String(parseIp(ip) ?? 0).padStart(10, "0")} ${mac}`, request);
    const leases = rows.map((lease) => {
      const { ip, mac, networkId, vmId } = lease;
      const network = view.networks.get(networkId);
      return {
        ip,
        ip6: toIpv6(network ?? {}, ip) ?? "",
        mac,
        network: network?.name ?? networkId,
        vm: view.vms.get(vmId)?.definition.name ?? vmId,
        vmId,
        observed: observed.has(lease),
      };
    });
    return { leases, nextPageToken, read: info };
  },
};
