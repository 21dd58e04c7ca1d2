/** The addresses that VMs have in virtual networks. */
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import { parseIp } from "../../model/network/ipv4.ts";
import { toIpv6 } from "../../model/network/network.ts";
import { type CallContext, readState } from "../context.ts";
import { findNetwork, paginateByKey } from "../lookup.ts";

export const networkService: ServiceMethods<"NetworkService", CallContext> = {
  async ListLeases(request, context) {
    const { view, info } = await readState(context, request.consistency);
    const only = request.network === "" ? null : findNetwork(view, request.network).id;
    const all = [...view.leases.values()].filter(({ networkId }) => only === null || networkId === only);
    const { rows, nextPageToken } = paginateByKey(all, ({ ip }) => String(parseIp(ip) ?? 0).padStart(10, "0"), request);
    const leases = rows.map(({ ip, mac, networkId, vmId }) => {
      const network = view.networks.get(networkId);
      return {
        ip,
        ip6: toIpv6(network ?? {}, ip) ?? "",
        mac,
        network: network?.name ?? networkId,
        vm: view.vms.get(vmId)?.definition.name ?? vmId,
        vmId,
      };
    });
    return { leases, nextPageToken, read: info };
  },
};
