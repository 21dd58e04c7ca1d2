/** TLS certificates for load balancers and the web UI, and when to order them (docs/design/networks.md). Pure. */
import { backoffMs } from "../../base/backoff.ts";
import { flag, type Infer, list, object, optional, text, wholeNumber } from "../../base/schema.ts";
import { formatCount } from "../../base/text/words.ts";
import { DAY_MS, HOUR_MS } from "../../base/units.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { DNS_PROVIDERS } from "./dns-providers.ts";
import type { LoadBalancer } from "./load-balancer.ts";

export type Certificate = Infer<typeof certificateSchema> & {
  revision?: number;
  createdAtMs?: number;
  /** What the caller sent. The API replaces it with `pem`, so it is never stored. */
  upload?: { chain: string; key: string };
};
export const certificateSchema = object({
  id: text,
  name: text,
  vdc: text,
  webUi: flag,
  /** The chain and the private key. Absent until it is issued. */
  pem: optional(text),
  issued: optional(
    object({
      names: list(text),
      issuer: text,
      chainHash: text,
      startsAtMs: wholeNumber,
      expiresAtMs: wholeNumber,
      /** It was uploaded, and serves only until the first order has succeeded. */
      isStopgap: optional(flag),
    }),
  ),
  /** Absent if it was uploaded. */
  acme: optional(
    object({
      domains: list(text),
      email: text,
      directory: text,
      /** External account binding (RFC 8555, 7.3.4). The key is in base64url, and encrypted in the state. */
      binding: optional(object({ keyId: text, key: text })),
      /** Absent for HTTP-01. The credentials are `NAME=VALUE` lines, and encrypted in the state. */
      dns: optional(object({ provider: text, credentials: text, resolvers: list(text) })),
    }),
  ),
  /** Each has an ACME account of its own, so that nobody can order a certificate with the challenge responses of another tenant. */
  account: optional(object({ key: text, thumbprint: text })),
  /** It is replicated, so that neither restarts nor new leaders run into the CA's rate limits. */
  lastOrder: optional(object({ atMs: wholeNumber, failures: wholeNumber, problem: text })),
});

/** The response to an HTTP-01 challenge is its token and the account's thumbprint (RFC 8555, 8.3), so it takes no state of the order. */
export const CHALLENGE_PATH = "^/[.]well-known/acme-challenge/([A-Za-z0-9_-]+)$";
export const CHALLENGE_PORT = 80;

/** The domains for which load balancers or nodes must answer HTTP-01 challenges. */
export function listChallengeDomains({ acme }: Pick<Certificate, "acme">): readonly string[] {
  return acme === undefined || acme.dns !== undefined ? [] : acme.domains;
}

/** Which of these certificates' accounts answers the challenges for a domain. If several have it, they take turns, the next to be ordered first. */
export function findChallenged(certificates: readonly Certificate[], domain: string): Certificate | undefined {
  const getOrderMs = (one: Certificate): number => Math.max(getRenewalMs(one), (one.lastOrder?.atMs ?? 0) + getPauseMs(one));
  return certificates.filter((one) => listChallengeDomains(one).includes(domain)).toSorted((a, b) => getOrderMs(a) - getOrderMs(b))[0];
}

/** True if the order connects to a server that the certificate names. The leader does so from the hosts' network. */
export function namesOwnServer({ acme }: Pick<Certificate, "acme">): boolean {
  const { directory = "", dns } = acme ?? {};
  return directory !== "" || (dns !== undefined && (dns.resolvers.length > 0 || DNS_PROVIDERS[dns.provider]?.namesServer === true));
}

/** Every node listens on `CHALLENGE_PORT` for as long as such a certificate exists. */
export function takesChallengePort(certificate: Pick<Certificate, "webUi" | "acme">): boolean {
  return certificate.webUi && listChallengeDomains(certificate).length > 0;
}

/** Let's Encrypt allows five failed validations in an hour. */
export const ORDER_RETRY_MS = { first: 120_000, max: HOUR_MS };

/** In the order in which the load balancer names them. With the web UI's certificate, an operator could collect the passwords of admins. */
export function listCertificates(
  view: Pick<View, "certificates">,
  { vdc, certificates = [] }: Pick<LoadBalancer, "vdc" | "certificates">,
): Certificate[] {
  const isUsable = (one: Certificate): boolean => one.vdc === vdc && !one.webUi;
  return certificates.flatMap((name) => [...view.certificates.values()].find((one) => one.name === name && isUsable(one)) ?? []);
}

export function listCertificateUsers(view: View, { name }: Certificate): LoadBalancer[] {
  return sortedRows(view.loadBalancers).filter(({ certificates }) => certificates?.includes(name));
}

export function isIssuedFor({ issued }: Certificate, domain: string): boolean {
  return [domain, domain.replace(/^[^.]+/, "*")].some((name) => issued?.names.includes(name));
}

export function formatExpiry(leftMs: number): string {
  return leftMs <= 0 ? "has expired" : `expires within ${formatCount(Math.ceil(leftMs / DAY_MS), "day")}`;
}

export function isOrderDue(certificate: Certificate, nowMs: number): boolean {
  const { acme, lastOrder } = certificate;
  if (acme === undefined) return false;
  if (lastOrder !== undefined && Math.abs(nowMs - lastOrder.atMs) < getPauseMs(certificate)) return false;
  return nowMs > getRenewalMs(certificate);
}

/** The least time between its last order and the next. */
function getPauseMs({ lastOrder }: Certificate): number {
  const { first, max } = ORDER_RETRY_MS;
  return lastOrder?.failures ? backoffMs(lastOrder.failures - 1, first, max) : max;
}

/** It is renewed after two thirds of its lifetime, however short the CA makes that. */
function getRenewalMs({ acme, issued }: Certificate): number {
  if (issued === undefined || issued.isStopgap === true || acme?.domains.some((domain) => !issued.names.includes(domain)) === true)
    return -Infinity;
  return issued.expiresAtMs - (issued.expiresAtMs - issued.startsAtMs) / 3;
}
