/**
 * Each node renews its own certificate in time (docs/design/access.md). A voter signs it itself with the CA's key, so it needs no
 * other node, only its own disk. Any other node asks a voter.
 */
import { X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/log.ts";
import { certificateNodeId } from "../../base/rpc/peer-certificate.ts";
import { type TlsIdentity, VOTER_NAME } from "../../base/rpc/rpc.ts";
import { parseAddress } from "../../base/host-port.ts";
import { formatExpiry, formatDuration } from "../../base/units.ts";
import type { Finding } from "../../model/health/finding.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import { listClusterHosts } from "../../model/edge/cluster-address.ts";
import { isResponsive } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import { expiresAtMs } from "./ca.ts";
import { newIdentity } from "./signing.ts";
import type { Vault } from "../secrets/vault.ts";
import type { Change, Store } from "../store.ts";
import type { Controller, Requeue } from "../controller.ts";

export interface RenewalDeps {
  nodeId: string;
  store: Pick<Store, "view">;
  vault: Vault;
  /** The current identity. */
  identity: () => TlsIdentity;
  /** Stores the new key and certificate together, then hands them to all parts that use them. */
  install: (identity: TlsIdentity, cluster: Cluster) => Promise<void>;
  /** Resolves when the cluster has heard from this node. Only then is it known whether the node needs a token first. */
  ready: Promise<void>;
  newSecret: (bytes: number) => Uint8Array;
  clock: Clock;
  log: Logger;
}

/** Bounds of the remaining lifetime share at which a certificate is renewed. Each node picks its own, to stagger renewals. */
const RENEW_RATIO = { least: 0.25, most: 0.4 } as const;
/** Maximum time between checks. The wall clock can be set at any time, which timers do not notice. */
const CHECK_INTERVAL_MS = 3_600_000;
const RETRY_MS = 1_000;

/** When to renew a certificate, wall clock, ms. */
export function renewAtMs(nodeId: string, endsMs: number, lifeMs: number): number {
  // The last digits of a UUID are random.
  const spread = Number.parseInt(nodeId.slice(-4), 16) / 0xffff || 0;
  return endsMs - lifeMs * (RENEW_RATIO.least + (RENEW_RATIO.most - RENEW_RATIO.least) * spread);
}

export class CertificateRenewer implements Controller {
  readonly name = "certificate-renewer";
  readonly duringReview = "runs";
  readonly retryMs = { first: 2 * RETRY_MS, max: CHECK_INTERVAL_MS };
  readonly startsAfter: Promise<void>;
  readonly #deps: RenewalDeps;
  /** The CA and the cluster's addresses, as of the last change. */
  #known = "";
  /** The addresses for which the certificate was reissued early. That happens once for them, even if it still does not match. */
  #reissuedFor = "";
  /** The last certificate and CA that were found to match. */
  #matching = "";

  constructor(deps: RenewalDeps) {
    this.#deps = deps;
    this.startsAfter = deps.ready;
  }

  /** The node's row counts, because it may have been readmitted. */
  readonly watches = ({ view, changedIds }: Change): boolean => {
    const before = this.#known;
    this.#known = [view.cluster?.caCertificate, ...listClusterHosts(view)].join();
    return changedIds.has(this.#deps.nodeId) || this.#known !== before;
  };

  async reconcile(): Promise<Requeue> {
    return { afterMs: Math.min(CHECK_INTERVAL_MS, Math.max(RETRY_MS, await this.#renewIfDue())) };
  }

  /** False after the CA was replaced. */
  #isIssuedBy(certificate: string, ca: string): boolean {
    const pair = certificate + ca;
    if (this.#matching !== pair && certificateNodeId(new X509Certificate(certificate), ca) !== null) this.#matching = pair;
    return this.#matching === pair;
  }

  /** Returns the delay until the next check, in ms. */
  async #renewIfDue(): Promise<number> {
    const { nodeId, store, vault, identity, install, newSecret, clock, log } = this.#deps;
    const view = store.view();
    const { cluster, nodes } = view;
    const me = nodes.get(nodeId);
    if (cluster === null || me === undefined || me.state === "removed" || me.lapsed !== undefined) return CHECK_INTERVAL_MS;
    const nowMs = clock.wallMs();
    const endsMs = expiresAtMs(identity().cert);
    const lifeMs = cluster.settings["node.certificateMs"];
    // Renew a voter's certificate if it lacks the node's or the cluster's address. Other nodes need only the id in it, but operators' tools check the
    // address.
    const hosts =
      me.role === "voter"
        ? [VOTER_NAME, parseAddress(me.apiAddress)?.host ?? "", ...listClusterHosts(view)].filter((host) => host !== "")
        : [];
    const isMisnamed = hosts.join() !== this.#reissuedFor && !hosts.every((host) => matchesHost(identity().cert, host));
    const isOfFormerCa = !this.#isIssuedBy(identity().cert, cluster.caCertificate);
    const leftMs = isMisnamed || isOfFormerCa ? 0 : renewAtMs(nodeId, endsMs, lifeMs) - nowMs;
    // No certificate outlives the CA, so renewing one that expires with it gains nothing.
    if (leftMs > 0 || (endsMs >= expiresAtMs(cluster.caCertificate) && !isOfFormerCa && !isMisnamed))
      return leftMs > 0 ? leftMs : CHECK_INTERVAL_MS;
    const renewed = await newIdentity({ view, cluster, vault, own: identity() }, me, { nowMs, serial: newSecret(16) });
    await install(renewed, cluster);
    this.#reissuedFor = hosts.join();
    const renewedMs = expiresAtMs(renewed.cert);
    log.info("certificate renewed", { endedMs: endsMs, endsMs: renewedMs });
    return renewAtMs(nodeId, renewedMs, lifeMs) - nowMs;
  }
}

/** Whether a server with this certificate can be reached under that host name or IP address. */
function matchesHost(certificatePem: string, host: string): boolean {
  const certificate = new X509Certificate(certificatePem);
  return (isIP(host) === 0 ? certificate.checkHost(host) : certificate.checkIP(host)) !== undefined;
}

/** When less than this share of a certificate's life is left, its renewal is overdue and reported. */
const OVERDUE_RATIO = 0.2;
const CA_WARNING_MS = 2 * 365 * 86_400_000;

/** Findings about certificates that an operator must act on. There are none as long as all renew themselves. */
export function certificateFindings(view: View, nowMs: number): Finding[] {
  const { cluster, nodes } = view;
  if (cluster === null) return [];
  const found: Finding[] = [];
  const add = (severity: Finding["severity"], where: string, subject: string, what: string, todo: string): void =>
    void found.push({
      code: "certificate",
      severity,
      where,
      subject,
      what,
      do: todo,
      ...(where === "cluster" ? {} : { about: { kind: "node", name: where } }),
    });
  const caLeftMs = expiresAtMs(cluster.caCertificate) - nowMs;
  if (caLeftMs < CA_WARNING_MS) {
    const todo = "replace it without downtime by running `roost cluster rotate-ca`";
    add("warning", "cluster", "CA", `it expires in ${formatDuration(caLeftMs)}, and all certificates expire with it`, todo);
  }
  for (const { name, state, lapsed, info } of [...nodes.values()].toSorted((a, b) => a.peerId - b.peerId)) {
    const endsMs = info?.certificateEndsMs;
    if (state === "removed" || endsMs === undefined) continue;
    const leftMs = endsMs - nowMs;
    const when = `it ${leftMs > 0 ? "expires" : "expired"} ${formatExpiry(endsMs, nowMs)}`;
    if (lapsed !== undefined)
      add(
        "error",
        name,
        "certificate",
        `${when}, while the node was offline`,
        `create a token with \`roost token create\`; then run \`roost join\` on ${name}`,
      );
    else if (leftMs < cluster.settings["node.certificateMs"] * OVERDUE_RATIO && endsMs < nowMs + caLeftMs)
      add(
        leftMs > 0 ? "warning" : "error",
        name,
        "certificate",
        `${when} and has not been renewed`,
        overdueAdvice(name, isResponsive({ state })),
      );
  }
  return found;
}

function overdueAdvice(name: string, answers: boolean): string {
  return answers
    ? `check the clock and the agent's log on ${name}; its VMs are not affected`
    : `start ${name} before the certificate expires, or it will need a new token from \`roost token create\` to rejoin`;
}
