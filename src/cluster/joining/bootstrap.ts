/** Gives a data directory its identity, by creating a single-node cluster or joining one with a token. */
import { once } from "node:events";
import { createServer } from "node:net";
import { hostname } from "node:os";
import { pick } from "../../base/pick.ts";
import type { NodeConfig } from "../../model/node/config.ts";
import { invalid } from "../../base/errors.ts";
import { listenError } from "../../base/rpc/unix-socket.ts";
import type { KeyPair } from "../../base/crypto/sealed-box.ts";
import { newId, newSecret } from "../../base/ids.ts";
import { listHostAddresses } from "../../network/host-interfaces.ts";
import { resolveAddresses } from "./addresses.ts";
import { buildChain, createCa, createKeyAndRequest, issueCertificate, NODE_TTL_MS } from "../certificates/ca.ts";
import { CA_KEY } from "../../model/cluster/keyring.ts";
import { newKeyring, sealSecret } from "../secrets/vault.ts";
import { joinCluster } from "./join.ts";
import type { Identity } from "./identity.ts";
import { DEFAULT_API_PORT, isWildcard, splitListen } from "../../base/host-port.ts";
import { VOTER_NAME } from "../../base/rpc/rpc.ts";

const JOIN_TIMEOUT_MS = 30_000;

type NodeAttributes = Pick<Identity, "name" | "zone" | "labels" | "apiListen" | "peerListen" | "apiAddress" | "peerAddress">;

/**
 * Checks that a new node can listen at its addresses, before a token is spent.
 * @throws RoostError `precondition` if it cannot.
 */
export async function requirePortsFree(config: NodeConfig): Promise<void> {
  const { apiListen, peerListen } = resolveNodeAttributes(config);
  for (const listen of [apiListen, peerListen]) {
    const server = createServer();
    await once(server.listen(splitListen(listen)), "listening").catch((error: Error) => {
      throw listenError(listen, error);
    });
    await new Promise((resolve) => server.close(resolve));
  }
}

/**
 * Creates a cluster with this node as its only voter. Writes nothing but the node key.
 * @param keyOf creates the key of the node with that ID
 * @param recovery the public half of the recovery key, if there is one yet
 */
export async function bootstrapCluster(
  config: NodeConfig,
  clusterName: string | null,
  nowMs: number,
  { keyOf, recovery }: { keyOf: (nodeId: string) => Promise<KeyPair>; recovery?: string },
): Promise<Identity> {
  const place = resolveNodeAttributes(config);
  const clusterId = newId();
  const nodeId = newId();
  const ca = await createCa({ clusterId, nowMs, serial: newSecret(16) });
  const { keyPem, requestPem } = await createKeyAndRequest();
  const leaf = await issueCertificate({ certificatePem: ca.certificatePem, keyPem: ca.keyPem }, requestPem, {
    subject: { kind: "node", nodeId },
    names: [VOTER_NAME, splitListen(place.apiAddress).host],
    nowMs,
    ttlMs: NODE_TTL_MS,
    serial: newSecret(16),
  });
  // Sealed before it is written anywhere: neither the data directory nor the log ever has it in clear text.
  const { keyring } = newKeyring(clusterId, new Map([[nodeId, (await keyOf(nodeId)).publicKey]]), recovery);
  const caKey = sealSecret({ keyring }, { place: CA_KEY, text: ca.keyPem });
  return {
    ...place,
    clusterId,
    clusterName: clusterName ?? "roost",
    nodeId,
    peerId: 1,
    tls: { ca: ca.certificatePem, cert: buildChain(leaf, ca.certificatePem), key: keyPem },
    peers: [{ peerId: 1, nodeId, address: place.peerAddress }],
    founding: { caKey, keyring },
    joining: null,
  };
}

/** Joins a cluster without writing anything. The node is not a member until it confirms (src/daemon/startup/up.ts). */
export async function joinByToken(config: NodeConfig, token: string, witness = false): Promise<Identity> {
  const place = resolveNodeAttributes(config);
  const { name, zone, labels, apiAddress, peerAddress } = place;
  const me = await joinCluster(token, {
    name,
    zone,
    labels,
    apiAddress,
    peerAddress,
    witness,
    timeoutMs: JOIN_TIMEOUT_MS,
  });
  return {
    ...place,
    ...pick(me, ["clusterId", "nodeId", "peerId", "generation", "tls"]),
    clusterName: "",
    peers: me.peers.map((peer) => ({ peerId: peer.peerId, nodeId: peer.nodeId, address: peer.peerAddress })),
    founding: null,
    joining: { endpoints: me.endpoints },
    ...(witness ? { witness } : {}),
  };
}

/** Name and addresses as configured, or else as the host suggests. Other nodes use the port after the API's. */
export function resolveNodeAttributes(config: NodeConfig): NodeAttributes {
  const listen = splitListen(config.listen === "" ? `0.0.0.0:${DEFAULT_API_PORT}` : config.listen);
  const advertise =
    config.advertise !== ""
      ? splitListen(config.advertise)
      : { host: isWildcard(listen.host) ? primaryAddress() : listen.host, port: listen.port };
  return {
    name: config.name === "" ? hostNameLabel() : config.name,
    zone: config.zone,
    labels: Object.fromEntries(
      config.labels === ""
        ? []
        : config.labels.split(",").map((pair) => [pair.slice(0, pair.indexOf("=")), pair.slice(pair.indexOf("=") + 1)]),
    ),
    ...resolveAddresses(listen, advertise),
  };
}

function primaryAddress(): string {
  return listHostAddresses().find(({ internal, family }) => !internal && family === "IPv4")?.address ?? "127.0.0.1";
}

function hostNameLabel(): string {
  const label = (hostname().split(".")[0] ?? "").toLowerCase();
  if (!/^[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?$/.test(label)) {
    throw invalid("--name", `the hostname ${JSON.stringify(hostname())} is not a valid node name`, "choose a name with `--name`");
  }
  return label;
}
