/** The WireGuard interface of an edge, with the routes that lead into it. Its private key is never written to disk. */
import { ignore } from "../../base/failures.ts";
import type { Command } from "../../base/process/privileges.ts";
import { tapName } from "../../model/network/network.ts";
import { addWireguardInterface, formatSyncCommand, WIREGUARD } from "../wireguard.ts";
import { type EdgeNamespace, toWireguardName } from "./namespace.ts";

/** WireGuard rejects a session that is older than this, and a peer with a keepalive renews it every two minutes. */
const SESSION_MS = 180_000;

export class EdgeWireguard {
  readonly device: string;
  readonly #namespace: EdgeNamespace;

  /** @param ip of one of the edge's ports */
  constructor(namespace: EdgeNamespace, ip: string) {
    this.#namespace = namespace;
    this.device = toWireguardName(tapName(ip));
  }

  /** Creates the interface if it is missing. Returns its private key if it has one, so that changing a peer never has to wait for a voter. */
  async open(): Promise<string | null> {
    const key = (await this.#run(["wg", "show", this.device, "private-key"]).catch(ignore("RoostError")))?.trim();
    if (key === undefined) await addWireguardInterface(this.device, this.#namespace.runWith);
    return key === undefined || key === "(none)" ? null : key;
  }

  /** Also turns on forwarding. @param peers `[Peer]` sections, as in wg(8) */
  async configure({ key, port, mtu, peers }: { key: string; port: number; mtu: number; peers: readonly string[] }): Promise<void> {
    const script = `${formatSyncCommand(this.device)}
echo 1 > /proc/sys/net/ipv4/ip_forward
ip link set dev ${this.device} mtu ${mtu} up`;
    await this.#run(["sh", "-ec", script], `[Interface]\nPrivateKey = ${key}\nListenPort = ${port}\n${peers.join("")}`);
  }

  /** @param routes each starts with its destination. The protocol `static` marks them, so that stale ones can be found. */
  async setRoutes(routes: readonly string[], table = "main"): Promise<void> {
    const wanted = new Set(routes.map((route) => route.split(" ")[0]?.replace(/\/32$/, "")));
    // Listing only one table fails until it has had a route.
    const listed = await this.#namespace.run(["ip", "-json", "route", "show", "table", "all", "protocol", "static"]);
    const found = (JSON.parse(listed) as { dst: string; table?: string }[]).filter((route) => (route.table ?? "main") === table);
    const steps = [
      ...found.flatMap(({ dst }) => (wanted.has(dst) ? [] : `route delete ${dst}`)),
      ...routes.map((route) => `route replace ${route}`),
    ];
    await this.#namespace.run(["ip", "-batch", "-"], steps.map((step) => `${step} table ${table} protocol static\n`).join(""));
  }

  /** Returns the peers that have a session. @throws RoostError if wireguard-go has crashed */
  async filterConnected<Peer extends { publicKey: string }>(peers: readonly Peer[], wallMs: number): Promise<Peer[]> {
    const output = await this.#run(["wg", "show", this.device, "latest-handshakes"]);
    const handshakes = new Map(output.split("\n").map((line) => line.split("\t") as [publicKey: string, seconds: string]));
    return peers.filter(({ publicKey }) => wallMs - Number(handshakes.get(publicKey)) * 1_000 < SESSION_MS);
  }

  #run(command: Command<typeof WIREGUARD.privileges>, input?: string): Promise<string> {
    return this.#namespace.runWith(WIREGUARD, command, input);
  }
}
