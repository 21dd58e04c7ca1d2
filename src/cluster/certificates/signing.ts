/**
 * Certificates for existing members (docs/design/access.md). A node that can read the CA key signs its own. Any other node asks a
 * voter, and proves its identity with the key of its current certificate, so even an expired certificate can be renewed.
 */
import { createSign, createVerify, X509Certificate } from "node:crypto";
import { invalid, denied } from "../../base/errors.ts";
import { certificateNodeId } from "../../base/rpc/peer-certificate.ts";
import { createClient } from "../../base/rpc/client.ts";
import { parseAddress } from "../../base/host-port.ts";
import { type TlsIdentity, VOTER_NAME } from "../../base/rpc/rpc.ts";
import { type Cluster, trustedCas } from "../../model/cluster/cluster.ts";
import { listClusterHosts } from "../../model/edge/cluster-address.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import type { Vault } from "../secrets/vault.ts";
import { buildChain, createKeyAndRequest, issueCertificate } from "./ca.ts";

const REQUEST_TIMEOUT_MS = 10_000;

/** What a signer needs besides the state: wall clock, ms, and at least 8 random bytes. */
export interface SigningParams {
  nowMs: number;
  serial: Uint8Array;
}

interface SignedCertificate {
  certificate: string;
  caCertificate: string;
}

/**
 * Names and addresses that people may use for a voter, beside its id. No other node gets any, because it chooses them itself, and serves no
 * browser or REST client.
 */
export function subjectAltNames(
  view: View,
  { name, apiAddress, peerAddress }: Pick<Node, "name" | "apiAddress" | "peerAddress">,
): string[] {
  return [VOTER_NAME, parseAddress(apiAddress)?.host ?? "", parseAddress(peerAddress)?.host ?? "", name, ...listClusterHosts(view)];
}

/** Generates a new key for the node, and gets a certificate for it. */
export async function newIdentity(
  { view, cluster, vault, own }: { view: View; cluster: Cluster; vault: Vault; own: TlsIdentity },
  me: Node,
  stamp: SigningParams,
): Promise<TlsIdentity> {
  const { keyPem, requestPem } = await createKeyAndRequest();
  const { certificate, caCertificate } = vault.canRead(view)
    ? await signNodeCertificate(me, requestPem, { view, cluster, vault }, stamp)
    : await requestFromVoter(view, own, requestPem);
  return { ca: caCertificate, cert: buildChain(certificate, caCertificate), key: keyPem };
}

/** Signs a certificate for an authenticated node. */
export async function signNodeCertificate(
  node: Node,
  requestPem: string,
  { view, cluster, vault }: { view: View; cluster: Cluster; vault: Vault },
  { nowMs, serial }: SigningParams,
): Promise<SignedCertificate> {
  const certificate = await issueCertificate(vault.ca(view, cluster), requestPem, {
    subject: { kind: "node", nodeId: node.id },
    names: node.role === "voter" ? subjectAltNames(view, node) : [],
    nowMs,
    ttlMs: cluster.settings["node.certificateMs"],
    serial,
  });
  return { certificate, caCertificate: trustedCas(cluster) };
}

async function requestFromVoter(view: View, own: TlsIdentity, certificateRequest: string): Promise<SignedCertificate> {
  const voters = [...view.nodes.values()].filter(({ role }) => role === "voter").toSorted((a, b) => a.peerId - b.peerId);
  // Connect without the client certificate, because an expired one would be rejected.
  using client = createClient({
    endpoints: voters.map(({ apiAddress }) => apiAddress),
    tls: { ca: own.ca },
    nodes: voters.map(({ id }) => id),
  });
  const signature = createSign("sha256").update(certificateRequest).sign(own.key);
  const request = { certificateRequest, certificate: own.cert, signature };
  return await client.call("InternalMembershipService", "RenewCertificate", request, { timeoutMs: REQUEST_TIMEOUT_MS });
}

/**
 * Signs a certificate for another node that called `requestFromVoter`.
 * @throws RoostError `denied` unless it is a reachable member of this cluster
 */
export async function handleSigningRequest(
  { certificateRequest, certificate, signature }: { certificateRequest: string; certificate: string; signature: Uint8Array },
  state: { view: View; cluster: Cluster; vault: Vault },
  stamp: SigningParams,
): Promise<SignedCertificate> {
  let shown: X509Certificate;
  try {
    shown = new X509Certificate(certificate);
  } catch {
    throw invalid("certificate", "expected a PEM-encoded certificate");
  }
  const nodeId = certificateNodeId(shown, trustedCas(state.cluster));
  // The key is used only once the CA's signature shows that it is one of ours. The caller could choose one that is slow to verify with.
  const isItsKey = nodeId !== null && createVerify("sha256").update(certificateRequest).verify(shown.publicKey, signature);
  const node = isItsKey ? state.view.nodes.get(nodeId) : undefined;
  if (node === undefined) throw denied("node-required", "only cluster nodes can request a node certificate");
  // A node whose certificate expired while it was offline must present a token first. That is unknown until it has been heard from.
  if (!isResponsive(node) || node.lapsed !== undefined)
    throw denied(
      "certificate-refused",
      `cannot issue a certificate for node ${node.name}: ${node.lapsed === undefined ? `it is ${node.state}` : "its previous certificate expired while it was offline"}`,
    );
  return await signNodeCertificate(node, certificateRequest, state, stamp);
}
