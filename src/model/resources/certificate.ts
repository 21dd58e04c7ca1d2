/** The resource kind `certificate`. */
import { invalid, precondition } from "../../base/errors.ts";
import type { Certificate__Output } from "../../gen/roost/v1/certificate.ts";
import {
  type Certificate,
  certificateSchema,
  formatExpiry,
  listCertificateUsers,
  CHALLENGE_PORT,
  takesChallengePort,
} from "../edge/certificate.ts";
import { DNS_PROVIDERS, parseDnsCredentials } from "../edge/dns-providers.ts";
import { msg } from "../messages/message.ts";
import { VDC_FIELD } from "../resource-fields.ts";
import { type ResourceKind, sortedRows } from "../resource.ts";
import { DNS_NAME } from "./cluster-address.ts";

type Acme = NonNullable<Certificate["acme"]>;

const MAX_DOMAINS = 25;
const MAX_RESOLVERS = 4;
const RESOLVER = /^(?:[a-z\d][a-z\d.-]{0,252}(?::\d{1,5})?|\[[a-f\d:]{2,39}\]:\d{1,5})$/i;
/** The ACME client makes it part of a file name. */
const EMAIL = /^\w[\w.+-]{0,63}@[\w.-]{1,150}$/;
const PEM = { type: "text", secret: true, isMultiline: true } as const;

export const CERTIFICATE: ResourceKind<Certificate, Certificate__Output, Omit<Certificate, "revision" | "createdAtMs">> = {
  name: "certificate",
  plural: "certificates",
  description: "TLS certificates secure load balancers and the web UI. Upload one, or have it issued and renewed through ACME.",
  table: { prefix: "76" },
  onRecovery: "keep",
  limit: 200,
  scope: { vdc: ({ vdc }) => vdc },
  permissions: { write: "operator" },
  fields: {
    domains: { type: "list", label: "Domains", help: "for ACME: DNS names; ordering accepts the CA's terms", example: "www.example.org" },
    email: { type: "text", label: "Email", help: "for ACME: contact address for the CA" },
    acmeDirectory: { type: "text", label: "ACME directory", help: "for ACME: URL of a CA other than Let's Encrypt", immutable: true },
    eabKeyId: { type: "text", label: "EAB key ID", help: "for ACME: key ID, if the CA requires external account binding" },
    eabKey: { type: "text", label: "EAB HMAC key", help: "for ACME: the HMAC key that goes with that ID", secret: true },
    dnsProvider: {
      type: "text",
      label: "DNS provider",
      help: "for ACME: answer challenges through this provider's API, as wildcards require",
      choices: Object.keys(DNS_PROVIDERS),
    },
    dnsCredentials: {
      type: "text",
      label: "DNS credentials",
      help: "the DNS provider's variables, as NAME=VALUE lines",
      secret: true,
      isMultiline: true,
    },
    dnsResolvers: { type: "list", label: "DNS resolvers", help: "resolvers that see the public zone, if the hosts' own do not" },
    chain: { ...PEM, label: "Certificate chain", help: "for an upload: the certificate and its intermediates, in PEM" },
    key: { ...PEM, label: "Private key", help: "for an upload: its unencrypted key, in PEM" },
    webUi: { type: "boolean", label: "For the web UI", help: "use it for the web UI instead of load balancers", immutable: true },
    vdc: VDC_FIELD,
  },
  advancedFields: ["acmeDirectory", "eabKeyId", "eabKey", "dnsResolvers", "vdc"],
  questions: {
    Type: {
      "Order from an ACME server": { needs: ["domains", "email"], allows: ["acmeDirectory", "eabKeyId", "eabKey"] },
      "Order with a DNS challenge": {
        needs: ["domains", "email", "dnsProvider", "dnsCredentials"],
        allows: ["acmeDirectory", "eabKeyId", "eabKey", "dnsResolvers"],
      },
      Upload: { needs: ["chain", "key"] },
    },
  },
  columns: [
    { label: "Domains", cell: ({ names, domains }) => (names.length > 0 ? names : domains).join(", ") },
    { label: "Validity", cell: ({ expiresAtMs }, { nowMs }) => (expiresAtMs === 0 ? "not issued yet" : formatExpiry(expiresAtMs - nowMs)) },
    { label: "Renewal", cell: ({ domains }) => (domains.length > 0 ? "automatic" : "manual") },
    { label: "For", cell: ({ webUi }) => (webUi ? "web UI" : "load balancers") },
    { label: "VDC", cell: ({ vdc }) => vdc, wide: true },
  ],
  details: ({ issuer, problem }) => Object.entries({ Issuer: issuer, Problem: problem }),
  example: "www --domains www.example.org --email admin@example.org",
  deleteWarning: "Its private key will be erased. The certificate is not revoked.",

  schema: certificateSchema,
  toSpec({ name, vdc, webUi, chain, key, email, acmeDirectory: directory, ...input }, { before, newId }) {
    const domains = [...new Set(input.domains.map((domain) => domain.toLowerCase()))];
    const common = { id: before?.id ?? newId(), name, vdc, webUi };
    if (chain !== "" || key !== "") {
      if (domains.length > 0) throw invalid("domains", "must be empty for an uploaded certificate");
      // Those of a former order are dropped, like its email address.
      const unused = (["eabKey", "dnsCredentials"] as const).find((field) => input[field] !== "");
      if (unused !== undefined) throw invalid(unused, "must be empty for an uploaded certificate");
      return { ...common, upload: { chain, key } };
    }
    // The old certificate serves until the new one is issued.
    const { pem, issued, account, lastOrder, acme } = before ?? {};
    // An edit does not end the pause after a failure, because all tenants share the CA's rate limits.
    const isSame = String(acme?.domains) === String(domains);
    const pause = lastOrder?.failures ? { lastOrder: { ...lastOrder, problem: isSame ? lastOrder.problem : "" } } : {};
    const order = { domains, email, directory, ...readBinding(input, acme), ...readDns(input, acme) };
    // An account stays bound to its first key ID.
    const keepsAccount = account !== undefined && (order.binding === undefined || order.binding.keyId === acme?.binding?.keyId);
    const serving = pem && issued && { pem, issued: acme === undefined ? { ...issued, isStopgap: true } : issued };
    return { ...common, ...serving, ...(keepsAccount && { account }), ...pause, acme: order };
  },
  toMessage({ id, name, vdc, webUi, acme, issued, lastOrder, revision = 0 }) {
    const { domains = [], email = "", directory: acmeDirectory = "", binding, dns } = acme ?? {};
    const proofs = { eabKeyId: binding?.keyId ?? "", dnsProvider: dns?.provider ?? "", dnsResolvers: dns?.resolvers ?? [] };
    const secrets = { chain: "", key: "", eabKey: "", dnsCredentials: "" };
    const { names = [], issuer = "", expiresAtMs = 0 } = issued ?? {};
    const status = { names, issuer, expiresAtMs, problem: lastOrder?.problem ?? "" };
    return { id, name, vdc, webUi, domains, email, acmeDirectory, ...proofs, ...secrets, ...status, revision };
  },
  validate({ acme }) {
    if (acme === undefined) return [];
    const { domains, email, directory, binding, dns } = acme;
    const { resolvers = [] } = dns ?? {};
    if (domains.length === 0) return [{ field: "domains", message: "required, unless you upload a certificate and its key" }];
    const areNames = domains.length <= MAX_DOMAINS && domains.every((domain) => DNS_NAME.test(domain.replace(/^\*\./, "")));
    return [
      !areNames && { field: "domains", message: `expected up to ${MAX_DOMAINS} DNS names` },
      dns === undefined &&
        domains.some((domain) => domain.startsWith("*")) && { field: "dnsProvider", message: "is required for a wildcard" },
      (resolvers.length > MAX_RESOLVERS || !resolvers.every((resolver) => RESOLVER.test(resolver))) && {
        field: "dnsResolvers",
        message: `expected up to ${MAX_RESOLVERS} of HOST, HOST:PORT or [IPV6]:PORT`,
      },
      binding !== undefined && directory === "" && { field: "acmeDirectory", message: "is required for external account binding" },
      !EMAIL.test(email) && { field: "email", message: "expected an email address" },
      !/^(https:\/\/\w[\w.:-]*\/\S*)?$/.test(directory) && { field: "acmeDirectory", message: "expected an https URL" },
    ].filter((violation) => violation !== false);
  },
  checkConflicts(certificate, view, before) {
    const forward = sortedRows(view.portForwards).find(({ port, protocol }) => port === CHALLENGE_PORT && protocol === "tcp");
    if (forward !== undefined && takesChallengePort(certificate) && (before === undefined || !takesChallengePort(before)))
      throw precondition("port-taken", `port forward ${forward.name} uses 80/tcp, which ACME needs`, "delete it, or upload a certificate");
  },
  summarize: ({ issued, lastOrder }) => msg("certificate", { names: issued?.names ?? [], problem: lastOrder?.problem ?? "" }),
  usedBy: (row, view) => listCertificateUsers(view, row).map(({ name }) => `load balancer ${name}`),
  mapSecrets(row, replace) {
    const { id, pem, account, acme } = row;
    const map = (suffix: string, text: string): string => replace({ place: `certificate/${id}${suffix}`, text });
    const binding = acme?.binding && { binding: { ...acme.binding, key: map("/binding", acme.binding.key) } };
    const dns = acme?.dns && { dns: { ...acme.dns, credentials: map("/dns", acme.dns.credentials) } };
    return {
      ...row,
      ...(pem && { pem: map("", pem) }),
      ...(account && { account: { ...account, key: map("/account", account.key) } }),
      ...(acme && { acme: { ...acme, ...binding, ...dns } }),
    };
  },
};

function readBinding({ eabKeyId, eabKey }: Pick<Certificate__Output, "eabKeyId" | "eabKey">, before?: Acme): Pick<Acme, "binding"> {
  const keyId = eabKeyId.trim();
  const key = eabKey.trim();
  if (key === "" && keyId === "") return {};
  if (!/^[\x21-\x7e]{1,256}$/.test(keyId)) throw invalid("eabKeyId", "expected the key ID that the CA has given you with the HMAC key");
  if (key === "" && keyId === before?.binding?.keyId) return { binding: before.binding };
  if (!/^[\w+/-]{16,1024}={0,2}$/.test(key)) throw invalid("eabKey", "expected the HMAC key of that key ID, in base64url");
  return { binding: { keyId, key } };
}

type DnsFields = Pick<Certificate__Output, "dnsProvider" | "dnsCredentials" | "dnsResolvers">;

/** Credentials are kept only for the same provider, and replaced only as a whole. So nobody can have them sent to another server. */
function readDns(
  { dnsProvider: provider, dnsCredentials: credentials, dnsResolvers: resolvers }: DnsFields,
  before?: Acme,
): Pick<Acme, "dns"> {
  if (provider === "") {
    if (credentials !== "" || resolvers.length > 0) throw invalid("dnsProvider", "is required with DNS credentials or resolvers");
    return {};
  }
  if (credentials === "" && provider === before?.dns?.provider) return { dns: { ...before.dns, resolvers } };
  parseDnsCredentials(provider, credentials);
  return { dns: { provider, credentials, resolvers } };
}
