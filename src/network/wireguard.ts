/** Encrypts VXLAN traffic with WireGuard, for untrusted networks. See wg(8) for its settings. */
import { createPrivateKey, generateKeyPairSync, hkdfSync, type KeyObject } from "node:crypto";
import { mkdir, readFile } from "node:fs/promises";
import { dirname } from "node:path";
import { type RoostError, precondition, nullIfMissing } from "../base/errors.ts";
import { isExpected } from "../base/failures.ts";
import { writeDurably } from "../base/files/atomic-write.ts";
import { PRIVILEGES } from "../base/process/privileges.ts";
import { formatIp } from "../model/network/ipv4.ts";
import { WIREGUARD_PORT } from "../model/network/port-forward.ts";
import { VXLAN_OVERHEAD_BYTES } from "../model/network/network.ts";
import type { NodeNetworks, Tunnel } from "./fabric.ts";
import { type Link, tunnelSteps } from "./links.ts";
import { TUNNEL_INTERFACE } from "./interface-names.ts";
import { isInstalled, type RunNetworkTool } from "./programs.ts";

/** 169.254.64.0/19, just below the addresses of DHCP servers (interface-names.ts). */
const TUNNEL_SUBNET = { base: 0xa9_fe_40_00, prefix: 19, size: 8_190 } as const;

/** What precedes the 32 bytes of a private key in DER (RFC 8410). */
const X25519_PKCS8_PREFIX = Buffer.from("302e020100300506032b656e04220420", "hex");

/** In base64, as wg prints them. */
export interface Keys {
  privateKey: string;
  publicKey: string;
}

export const WIREGUARD = { privileges: PRIVILEGES.wireguard };

/** The same networks, with VXLANs between the nodes' addresses in the tunnel. So nothing is sent while the tunnel is missing. */
export function routeViaTunnel(wanted: NodeNetworks): NodeNetworks {
  const { tunnel } = wanted;
  return tunnel === undefined ? wanted : { ...wanted, underlay: { own: tunnelAddress(tunnel), others: tunnel.peers.map(tunnelAddress) } };
}

function tunnelAddress({ peerId }: { peerId: number }): string {
  return formatIp(TUNNEL_SUBNET.base + 1 + ((peerId - 1) % TUNNEL_SUBNET.size));
}

export class Wireguard {
  readonly #keyPath: string;
  readonly #run: RunNetworkTool;
  #keys: Keys | undefined;

  /** @param keyPath stores the private key across agent restarts. */
  constructor(keyPath: string, run: RunNetworkTool) {
    this.#keyPath = keyPath;
    this.#run = run;
  }

  get publicKey(): string | undefined {
    return this.#keys?.publicKey;
  }

  /** Generates the node's key if the host has WireGuard. Publishing it early lets all nodes switch to the tunnel at once. */
  async prepare(): Promise<void> {
    if (this.#keys !== undefined || !isInstalled("wg")) return;
    const pem = (await nullIfMissing(readFile(this.#keyPath, "utf8"))) ?? (await this.#newKey());
    this.#keys = formatKeys(createPrivateKey(pem));
  }

  /** @param mtu the largest MTU of the networks. WireGuard fragments oversized packets, so VMs can keep theirs. */
  async connect(tunnel: Tunnel, mtu: number, links: readonly Link[]): Promise<void> {
    if (this.#keys === undefined) throw notInstalledError("wireguard-tools");
    const found = links.find(({ ifname }) => ifname === TUNNEL_INTERFACE);
    if (found === undefined) await addWireguardInterface(TUNNEL_INTERFACE, this.#run);
    const peers = tunnel.peers.map(
      (peer) => `[Peer]\nPublicKey = ${peer.key}\nEndpoint = ${peer.host}:${WIREGUARD_PORT}\nAllowedIPs = ${tunnelAddress(peer)}/32\n`,
    );
    const config = `[Interface]\nPrivateKey = ${this.#keys.privateKey}\nListenPort = ${WIREGUARD_PORT}\n${peers.join("")}`;
    await this.#run(WIREGUARD, ["sh", "-ec", formatSyncCommand(TUNNEL_INTERFACE)], config);
    const steps = tunnelSteps(found, `${tunnelAddress(tunnel)}/${TUNNEL_SUBNET.prefix}`, mtu + VXLAN_OVERHEAD_BYTES);
    if (steps.length > 0) await this.#run(WIREGUARD, ["ip", "-batch", "-"], `${steps.join("\n")}\n`);
  }

  async #newKey(): Promise<string> {
    const pem = generateKeyPairSync("x25519").privateKey.export({ type: "pkcs8", format: "pem" }).toString();
    await mkdir(dirname(this.#keyPath), { recursive: true, mode: 0o755 });
    await writeDurably(this.#keyPath, pem);
    return pem;
  }
}

export async function addWireguardInterface(name: string, run: RunNetworkTool): Promise<void> {
  try {
    await run(WIREGUARD, ["ip", "link", "add", "name", name, "type", "wireguard"]);
  } catch (error) {
    if (!isExpected(error, "RoostError")) throw error;
    if (!isInstalled("wireguard-go")) throw notInstalledError("wireguard-go");
    // For kernels without WireGuard. In its own session it outlives the agent, and it exits when its interface is deleted.
    await run(WIREGUARD, ["setsid", "--fork", "--wait", "wireguard-go", name]);
  }
}

/** A shell command that applies the settings on its standard input. `cat` turns Node's socket into a pipe, which wg can open by name. */
export function formatSyncCommand(device: string): string {
  return `cat | wg syncconf ${device} /dev/stdin`;
}

export function generateKeys(): Keys {
  return formatKeys(generateKeyPairSync("x25519").privateKey);
}

/** Derives a key pair from a secret in base64. Each label gives another one, and none reveals the secret. */
export function deriveKeys(secret: string, label: string): Keys {
  const key = Buffer.from(hkdfSync("sha256", Buffer.from(secret, "base64"), "", `roost wireguard ${label}`, 32));
  // Clamped as in RFC 7748, so that WireGuard reports the same key that it was given.
  key[0] = key[0]! & 248;
  key[31] = (key[31]! & 127) | 64;
  return formatKeys(createPrivateKey({ key: Buffer.concat([X25519_PKCS8_PREFIX, key]), format: "der", type: "pkcs8" }));
}

/** The keys of a cloud VM follow from its gateway's private key, so they are stored nowhere. */
export function deriveInstanceKeys(gatewayKey: string, { vmId, generation }: { vmId: string; generation: number }): Keys {
  return deriveKeys(gatewayKey, `${vmId}/${generation}`);
}

function formatKeys(key: KeyObject): Keys {
  const { d = "", x = "" } = key.export({ format: "jwk" });
  return { privateKey: Buffer.from(d, "base64url").toString("base64"), publicKey: Buffer.from(x, "base64url").toString("base64") };
}

function notInstalledError(name: string): RoostError {
  return precondition(
    "wireguard-missing",
    "WireGuard is not installed on this node, so its VMs cannot reach other nodes",
    `run \`apt install ${name}\``,
  );
}
