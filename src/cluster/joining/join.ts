/**
 * Joins a cluster, as seen from the new node. Nothing is written here: the daemon stores the result once everything has succeeded,
 * so a join that fails half-way leaves the node as it was.
 */
import { denied, unavailable } from "../../base/errors.ts";
import { formatCauses } from "../../base/text/words.ts";
import { pick } from "../../base/pick.ts";
import { createClient } from "../../base/rpc/client.ts";
import { PROGRAM_LEVEL } from "../../state/feature-levels.ts";
import { type TlsIdentity, VOTER_NAME } from "../../base/rpc/rpc.ts";
import { buildChain, createKeyAndRequest, derToPem, fingerprint, fingerprints } from "../certificates/ca.ts";
import { fetchServerChain } from "../../base/rpc/server-certificates.ts";
import { parseToken } from "./tokens.ts";

export interface JoinOptions {
  name: string;
  /** This node's advertised `host:port`. */
  apiAddress: string;
  peerAddress: string;
  zone: string;
  labels: Record<string, string>;
  /** The node votes but runs no VMs. */
  witness?: boolean;
  /** Time limit of the whole join, ms. */
  timeoutMs: number;
  signal?: AbortSignal;
}

export interface NodeIdentity {
  clusterId: string;
  nodeId: string;
  peerId: number;
  /** The cluster generation when the node joined. */
  generation: number;
  /** `cert` is the chain: node, then CA. */
  tls: TlsIdentity;
  peers: { nodeId: string; peerId: number; apiAddress: string; peerAddress: string }[];
  /** API addresses of the cluster. The first one answered; the join is confirmed there. */
  endpoints: string[];
}

/**
 * Connects to the token's addresses in order, checks the CA by the token's fingerprint, and asks to join. Returns the node's identity; the
 * node is no part of the cluster until `confirmJoin`.
 * @throws RoostError `invalid` for a bad token, `denied` for a wrong fingerprint, or the cluster's own fault if the token is used up,
 *   expired or revoked.
 */
export async function joinCluster(tokenText: string, options: JoinOptions): Promise<NodeIdentity> {
  const token = parseToken(tokenText);
  const deadlineMs = Date.now() + options.timeoutMs;
  const pinned = await findJoinTarget(token.addresses, token.caFingerprint, deadlineMs);
  const { keyPem, requestPem } = await createKeyAndRequest();
  const endpoints = [pinned.address, ...token.addresses.filter((address) => address !== pinned.address)];
  using client = createClient({ endpoints, tls: { ca: pinned.ca }, serverName: VOTER_NAME });
  const answer = await client.call(
    "InternalMembershipService",
    "Join",
    {
      tokenId: token.id,
      tokenSecret: token.secret,
      certificateRequest: requestPem,
      nodeName: options.name,
      ...pick(options, ["apiAddress", "peerAddress", "zone", "labels"]),
      level: PROGRAM_LEVEL,
      witness: options.witness ?? false,
    },
    { timeoutMs: Math.max(1, deadlineMs - Date.now()), ...(options.signal === undefined ? {} : { signal: options.signal }) },
  );
  if (!fingerprints(answer.caCertificate).includes(token.caFingerprint)) {
    throw denied("ca-mismatch", `${pinned.address} sent a CA that does not match the token`);
  }
  return {
    ...pick(answer, ["clusterId", "nodeId", "peerId", "peers"]),
    generation: Math.max(1, answer.generation),
    tls: { ca: answer.caCertificate, cert: buildChain(answer.certificate, answer.caCertificate), key: keyPem },
    endpoints,
  };
}

/** Call this when the node has stored its identity and serves. From then on it is a node of the cluster. Safe to repeat. */
export async function confirmJoin(identity: NodeIdentity, limits: { timeoutMs: number; signal?: AbortSignal }): Promise<void> {
  using client = createClient({ endpoints: identity.endpoints, tls: identity.tls });
  await client.call("InternalMembershipService", "ConfirmJoin", { nodeId: identity.nodeId }, limits);
}

const DIAL_TIMEOUT_MS = 5_000;

/** The first node of the cluster that answers, and the CA that the token names. */
export async function findJoinTarget(addresses: string[], wanted: string, deadlineMs: number): Promise<{ address: string; ca: string }> {
  const failures: { node: string; cause: string }[] = [];
  for (const address of addresses) {
    const leftMs = Math.min(DIAL_TIMEOUT_MS, deadlineMs - Date.now());
    if (leftMs <= 0) break;
    const shown = await fetchServerChain(address, leftMs).catch((error: Error) => error);
    if (shown instanceof Error) {
      failures.push({ node: address, cause: shown.message });
      continue;
    }
    const ca = shown.find((der) => fingerprint(der) === wanted);
    if (ca !== undefined) return { address, ca: derToPem(ca) };
    // Do not skip an address that presents a different CA, because someone may be impersonating the cluster.
    const hint = "check which host is at that address, and get a new token with `roost token create`";
    throw denied("ca-mismatch", `${address} does not belong to this token's cluster: its CA fingerprint does not match`, hint);
  }
  const hint = "check that the agent is running at these addresses and that no firewall blocks them";
  throw unavailable("unreachable", `cannot reach any cluster node: ${formatCauses(failures) || "timed out"}`, hint);
}
