/** Guests a and b in one dual-stack network on two hosts, c in a second network, and the machine `lan` outside. Needs root. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import type { Test } from "tap";
import { waitFor } from "../../scripts/lab/wait.ts";
import type { Random } from "../../src/base/random.ts";
import { ConnectionExplainer, resolveConnection } from "../../src/model/network/explain-connection.ts";
import type { Firewall } from "../../src/model/network/firewall.ts";
import { getGateway, toIpv6 } from "../../src/model/network/network.ts";
import { NetnsHosts } from "../support/real/lan-hosts.ts";
import type { Probe } from "./fixtures/probe.ts";
import { INNER, Site } from "./site.ts";
import { createNetwork } from "../support/cluster/commands.ts";

const FIRST = { ...INNER, sharedWith: ["*"], subnet6: "fd00:1::/64" };
const SECOND = { ...FIRST, id: "second", name: "second", base: "10.201.0.0", subnet6: "fd00:2::/64" };
const GUESTS = [
  { name: "a", host: 1, network: FIRST },
  { name: "b", host: 2, network: FIRST },
  { name: "c", host: 1, network: SECOND },
];
/** The last one is above the guests' source ports, but counts as ephemeral. */
const PORTS = [22, 80, 61_000];

/** `a b tcp/22`: from a guest or `lan`, to a guest or an address. `6` at the end selects IPv6. */
type Path = string;

export class FirewallSite {
  readonly site: Site;
  /** By guest: its IPv4 and IPv6 address. */
  readonly addresses = new Map<string, string[]>([["lan", [NetnsHosts.outside]]]);
  readonly #probes = new Map<string, ChildProcess>();
  readonly #answered = new Set<unknown>();
  #lastId = 0;

  private constructor(site: Site) {
    this.site = site;
  }

  static async make(t: Test): Promise<FirewallSite> {
    const site = await Site.make(t);
    const made = new FirewallSite(site);
    const { log, hosts } = site;
    for (const i of [1, 2]) log.state.nodes.get(`n${i}`)!.peerAddress = `10.99.0.${i}:7711`;
    for (const network of [FIRST, SECOND]) log.ok(createNetwork(network));
    for (const { name, host, network } of GUESTS)
      log.running(name, `n${host}`, {
        labels: { is: name, net: network.name },
        nics: [{ network: network.name, bridge: "", mac: "", model: "virtio" }],
      });
    await site.apply();
    for (const { name, host, network } of GUESTS) {
      const { ip = "", mac, bridge } = log.vm(name).definition.nics[0]!;
      const ip6 = toIpv6(network, ip)!;
      const gateway = getGateway(network)!;
      await hosts.plug(name, `h${host}`, bridge, { ip, mac });
      const routes = `ip route add default via ${gateway}; ip -6 route add default via ${toIpv6(network, gateway)} metric 1`;
      await site.sh(name, `ip link set eth0 mtu ${INNER.mtu}; ip address add ${ip6}/64 dev eth0 nodad; ${routes}`);
      made.addresses.set(name, [ip, ip6]);
    }
    for (const name of made.addresses.keys()) {
      const [program, ...args] = [...hosts.enterNetwork(name), process.execPath, join(import.meta.dirname, "fixtures/probe.ts")];
      const probe = spawn(program, [...args, ...PORTS.map(String)], { stdio: ["ignore", "inherit", "inherit", "ipc"] });
      t.teardown(() => void probe.kill("SIGKILL"));
      made.#probes.set(
        name,
        probe.on("message", (id) => made.#answered.add(id)),
      );
      await once(probe, "message");
    }
    return made;
  }

  /** Replaces all firewalls, and returns the hosts' problems. */
  async setFirewalls(...firewalls: Partial<Firewall>[]): Promise<string[]> {
    const { log } = this.site;
    for (const key of Array.from(log.state.firewalls.keys())) log.ok({ type: "resource.delete", kind: "firewall", key });
    for (const [i, firewall] of firewalls.entries())
      log.ok({
        type: "resource.create",
        kind: "firewall",
        spec: { name: `f${i}`, vms: [], labels: {}, allow: [], ...firewall } as Firewall,
      });
    return await this.site.apply();
  }

  /** Returns the paths that `roost firewall test` says are allowed. */
  predict(paths: readonly Path[]): Path[] {
    const { state } = this.site.log;
    return paths.filter((path) => {
      const { from, address, protocol, port, version } = this.#parse(path);
      const connection = resolveConnection(state, [this.addresses.get(from)![version]!, address], `${protocol}/${port}`, false);
      return new ConnectionExplainer(state).explain(connection).every(({ allowed }) => allowed);
    });
  }

  /** Tries all paths at once, and returns those that were answered by the time that all the expected ones were. */
  async probe(paths: readonly Path[], expected: readonly Path[]): Promise<Path[]> {
    const all = paths.map((path) => ({ ...this.#parse(path), path, id: ++this.#lastId }));
    const listAnswered = (): Path[] => all.filter(({ id }) => this.#answered.has(id)).map(({ path }) => path);
    const send = async (probes: typeof all): Promise<void> => {
      for (const [name, child] of this.#probes) {
        child.send(probes.filter(({ from }) => from === name));
        while ((await once(child, "message"))[0] !== "started");
      }
    };
    await send(all);
    const isDone = (): Promise<boolean> => Promise.resolve(expected.every((path) => listAnswered().includes(path)));
    // The caller's comparison shows what is missing.
    await waitFor("the expected answers", isDone, 30_000, { everyMs: 20 }).catch(() => {});
    await send([]);
    return listAnswered();
  }

  /** Compares the prediction with real packets under random firewalls. */
  async compareRandomly(t: Test, random: Random, rounds: number): Promise<void> {
    const pick = <T>(among: readonly T[]): T => among[random.below(among.length)]!;
    const some = <T>(counts: readonly number[], make: () => T): T[] => Array.from({ length: pick(counts) }, make);
    const peers = [
      "is=a",
      "is=b",
      "net=inner",
      "net=none",
      "10.200.0.0/16",
      "10.99.0.0/24",
      "fd00::/16",
      "::/0",
      ...this.addresses.get("c")!,
    ];
    const services = ["tcp/22", "tcp/80", "udp/22", "udp/80", "tcp/20-90", "udp/61000", "udp/1-100", "tcp", "17", "any", "vrrp"];
    const rule = (): string => pick(services) + pick(["", `@${pick(peers)}`, `@${pick(peers)}`]);
    const firewall = (): Partial<Firewall> => ({
      ...pick([{}, { vdc: "default" }]),
      vms: [pick(["a", "b", "c", "*"])],
      allow: some([1, 3, 5], rule),
      deny: some([0, 0, 1], rule),
      allowOutbound: some([1, 3, 5], rule),
      denyOutbound: some([0, 0, 1], rule),
      defaultInbound: pick(["allow", "deny"]),
      defaultOutbound: pick(["allow", "deny"]),
    });
    const routes = ["a b", "b a", "a c", "c b"].flatMap((ends) => [`${ends} %`, `${ends} % 6`]);
    const paths = [...routes, "a lan %"].flatMap((route) =>
      PORTS.flatMap((port) => ["tcp", "udp"].map((name) => route.replace("%", `${name}/${port}`))),
    );
    paths.push(
      ...[...this.site.log.state.portForwards.values()].flatMap(({ protocol, port }) =>
        ["lan", "c"].map((from) => `${from} 10.99.0.1 ${protocol}/${port}`),
      ),
    );
    for (let round = 0; round < rounds; round++) {
      const firewalls = some([1, 2, 3], firewall);
      t.same(await this.setFirewalls(...firewalls), []);
      const expected = this.predict(paths);
      t.same(await this.probe(paths, expected), expected, `round ${round}: ${expected.length} of ${paths.length} allowed`, { firewalls });
    }
  }

  /** Forwards a port of the nodes to guest b. */
  addForward(protocol: "tcp" | "udp", port: number, vmPort: number): void {
    const spec = { name: `${protocol}-${port}`, protocol, port, vmPort, ip: this.addresses.get("b")![0], vmId: "b" };
    this.site.log.ok({ type: "resource.create", kind: "port-forward", spec });
  }

  #parse(path: Path): Omit<Probe, "id"> & { from: string; version: number } {
    const [from = "", to = "", protocol, port, six] = path.split(/[ /]/);
    const version = six === undefined ? 0 : 1;
    return { from, version, address: this.addresses.get(to)?.[version] ?? to, protocol: protocol as Probe["protocol"], port: Number(port) };
  }
}
