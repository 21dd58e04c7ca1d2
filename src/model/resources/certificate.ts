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
import { msg } from "../messages/message.ts";
import { VDC_FIELD } from "../resource-fields.ts";
import { type ResourceKind, sortedRows } from "../resource.ts";
import { DNS_NAME } from "./cluster-address.ts";

const MAX_DOMAINS = 25;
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
    chain: { ...PEM, label: "Certificate chain", help: "for an upload: the certificate and its intermediates, in PEM" },
    key: { ...PEM, label: "Private key", help: "for an upload: its unencrypted key, in PEM" },
    webUi: { type: "boolean", label: "For the web UI", help: "use it for the web UI instead of load balancers", immutable: true },
    vdc: VDC_FIELD,
  },
  advancedFields: ["acmeDirectory", "vdc"],
  questions: {
    Type: {
      "Order from an ACME server": { needs: ["domains", "email"], allows: ["acmeDirectory"] },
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
      return { ...common, upload: { chain, key } };
    }
    // The old certificate serves until the new one is issued.
    const { pem, issued, account, lastOrder, acme } = before ?? {};
    // An edit does not end the pause after a failure, because all tenants share the CA's rate limits.
    const isSame = String(acme?.domains) === String(domains);
    const pause = lastOrder?.failures ? { lastOrder: { ...lastOrder, problem: isSame ? lastOrder.problem : "" } } : {};
    return { ...common, ...(pem && issued && { pem, issued }), ...(account && { account }), ...pause, acme: { domains, email, directory } };
  },
  toMessage({ id, name, vdc, webUi, acme, issued, lastOrder, revision = 0 }) {
    const { domains = [], email = "", directory: acmeDirectory = "" } = acme ?? {};
    const { names = [], issuer = "", expiresAtMs = 0 } = issued ?? {};
    const status = { names, issuer, expiresAtMs, problem: lastOrder?.problem ?? "" };
    return { id, name, vdc, webUi, domains, email, acmeDirectory, chain: "", key: "", ...status, revision };
  },
  validate({ acme }) {
    if (acme === undefined) return [];
    const { domains, email, directory } = acme;
    if (domains.length === 0) return [{ field: "domains", message: "required, unless you upload a certificate and its key" }];
    const areNames = domains.length <= MAX_DOMAINS && domains.every((domain) => DNS_NAME.test(domain));
    return [
      !areNames && { field: "domains", message: `expected up to ${MAX_DOMAINS} DNS names; a wildcard certificate must be uploaded` },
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
  mapSecrets: (row, replace) => ({
    ...row,
    ...(row.pem && { pem: replace({ place: `certificate/${row.id}`, text: row.pem }) }),
    ...(row.account && { account: { ...row.account, key: replace({ place: `certificate/${row.id}/account`, text: row.account.key }) } }),
  }),
};
