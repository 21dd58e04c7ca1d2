/** A web site on the VMs web1 and web2, whose load balancer a firewall blocks. */
import { createBalancer } from "../cluster/edges.ts";
import { createNetwork } from "../cluster/commands.ts";
import type { AutoCluster } from "../cluster/live-cluster.ts";

export async function addBlockedSite(cluster: AutoCluster): Promise<void> {
  const { store } = cluster;
  const create = (kind: string, spec: object): Promise<unknown> =>
    store.propose({ type: "resource.create", kind, spec: { name: "site", ...spec } }, { actor: "test" });
  const lan = {
    id: "office",
    name: "office",
    base: "192.168.1.200",
    size: 20,
    prefix: 24,
    mtu: 1_500,
    lan: { bridge: "br0" },
    gateway: "192.168.1.1",
  };
  await store.propose(createNetwork(lan), { actor: "test" });
  const { id: vmId, definition } = store.state.vms.get(store.state.vmIdByName.get("web1")!)!;
  const networkId = store.state.networkIdByName.get("default")!;
  const ip = definition.nics[0]!.ip;
  await create("firewall", { vms: ["web1", "web2"], labels: {}, allow: ["tcp/22@192.168.1.0/24"] });
  await create("load-balancer", { ...createBalancer("site").spec, vms: ["web1", "web2"], networkId: "office", memberNetworkId: networkId });
  await create("floating-ip", {
    id: "www",
    name: "www",
    vdc: "default",
    networkId: "office",
    target: { vmId, networkId, ip },
    vms: [],
    labels: {},
  });
  reportEdge(cluster, "www", {});
  reportEdge(cluster, "site", { web1: "unhealthy", web2: "unhealthy" });
}

export function reportEdge({ store: { state }, nodeIds }: AutoCluster, key: string, members: Record<string, string>): void {
  state.write({ table: "edges", key, row: { ...state.edges.get(key)!, nodeId: nodeIds[0]!, status: { problem: "", members } } });
}
