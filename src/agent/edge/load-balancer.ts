/** The edge service of a load balancer. */
import { unavailable } from "../../base/errors.ts";
import { listCertificates } from "../../model/edge/certificate.ts";
import type { EdgeStatus } from "../../model/edge/edge.ts";
import { listBackends } from "../../model/edge/load-balancer.ts";
import type { View } from "../../model/view.ts";
import { formatSettings, Haproxy, toFileName } from "../../network/edge/haproxy.ts";
import type { EdgeContext, EdgeService } from "./service.ts";

export class LoadBalancerService implements EdgeService {
  readonly #haproxy: Haproxy;
  readonly #readKey: EdgeContext["readEdgeKey"];
  /** VM names by server address. It includes former members, so that they keep their names while they drain. */
  readonly #names = new Map<string, string>();

  constructor({ namespace, readEdgeKey }: Pick<EdgeContext, "namespace" | "readEdgeKey">) {
    this.#readKey = readEdgeKey;
    this.#haproxy = new Haproxy(namespace);
  }

  /** Compares the state with what HAProxy itself reports, so this also adopts a running process and restarts a crashed one. */
  async configure(view: View, { id }: { id: string }): Promise<void> {
    const balancer = view.loadBalancers.get(id);
    if (balancer === undefined) return;
    const haproxy = this.#haproxy;
    const members = listBackends(view, balancer).filter(({ isActive }) => isActive);
    const names = new Map(members.map(({ ip, name }) => [ip!, name]));
    for (const [address, name] of names) this.#names.set(address, name);
    const addresses = [...names.keys()];
    const hasIpv6 = [balancer.networkId, balancer.memberNetworkId].some((network) => view.networks.get(network)?.subnet6 !== undefined);
    const certificates = listCertificates(view, balancer);
    const settings = formatSettings(balancer, certificates, hasIpv6);
    const loaded = await haproxy.readSettings();
    const servers = await haproxy.listServers();
    // The last working settings come first, so that it keeps serving the right members even if HAProxy rejects the new ones.
    if (servers !== null) await haproxy.setMembers(addresses, servers, balancer.drainTimeoutMs);
    else if (loaded !== undefined) await haproxy.load(loaded, addresses);
    if (settings === loaded) return;
    for (const certificate of certificates) {
      const file = toFileName(certificate);
      if (file !== undefined) await haproxy.writeCertificate(file, await this.#readKey(view, certificate.id));
    }
    await haproxy.load(settings, addresses);
    await haproxy.setMembers(addresses, (await haproxy.listServers()) ?? [], balancer.drainTimeoutMs);
  }

  async readStatus(): Promise<EdgeStatus> {
    const servers = await this.#haproxy.listServers();
    if (servers === null) throw unavailable("haproxy-failed", "HAProxy is not running");
    const draining = servers.filter(({ health, connections }) => health === "draining" && connections > 0);
    // A VM has a server for each port. The last one counts, so that is the worst.
    const current = ["healthy", "checking", "unhealthy"].flatMap((wanted) => servers.filter(({ health }) => health === wanted));
    const shown = [...draining, ...current];
    return { problem: "", members: Object.fromEntries(shown.map(({ address, health }) => [this.#names.get(address) ?? address, health])) };
  }

  async stop(): Promise<void> {
    await this.#haproxy.stop();
  }
}
