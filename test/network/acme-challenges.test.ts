/** Certificates that share a domain have different ACME accounts, so they take turns at answering its challenges. */
import t from "tap";
import { DAY_MS } from "../../src/base/units.ts";
import { type Certificate, isOrderDue } from "../../src/model/edge/certificate.ts";
import type { LoadBalancer } from "../../src/model/edge/load-balancer.ts";
import { CERTIFICATE } from "../../src/model/resources/certificate.ts";
import { formatSettings } from "../../src/network/edge/haproxy.ts";

const balancer = { protocol: "http", port: 80, memberPort: 80, algorithm: "round-robin", checkPath: "" } as LoadBalancer;

function createCertificate(name: string, domains: string[], issuedOnDay?: number): Certificate {
  const common = {
    id: name,
    name,
    vdc: "",
    webUi: false,
    acme: { domains, email: "", directory: "" },
    account: { key: "", thumbprint: name },
  };
  if (issuedOnDay === undefined) return common;
  const atMs = issuedOnDay * DAY_MS;
  const issued = { names: domains, issuer: "", chainHash: "", startsAtMs: atMs, expiresAtMs: atMs + 90 * DAY_MS };
  return { ...common, issued, lastOrder: { atMs, failures: 0, problem: "" } };
}

const listAnswers = (...certificates: Certificate[]): string[] =>
  [...formatSettings(balancer, certificates, false).matchAll(/\]\.(\w+) if .* -i (.*) }/g)].map(
    ([, account, names]) => `${account}: ${names}`,
  );

const old = createCertificate("old", ["a.test", "b.test"], 1);
t.same(listAnswers(old, createCertificate("new", ["b.test"])), ["old: a.test", "new: b.test"], "the one that is not issued yet");
t.same(listAnswers(createCertificate("new", ["b.test"], 2), old), ["old: a.test b.test"], "then the next to be renewed");
const failing = { ...createCertificate("new", ["b.test"]), lastOrder: { atMs: 62 * DAY_MS, failures: 9, problem: "" } };
t.same(listAnswers(failing, old), ["old: a.test b.test"], "one that keeps failing does not keep the other from its renewal");

t.test("an uploaded certificate that gets domains is replaced at once, and an edit of an ordered one orders nothing", async (t) => {
  const edit = (before: Certificate): Certificate => {
    const input = { ...CERTIFICATE.toMessage(before, {} as never), domains: ["a.test"], email: "ann@a.test" };
    return CERTIFICATE.toSpec(input as never, { before } as never);
  };
  const ordered = { ...old, pem: "pem" };
  const { acme: _, lastOrder: __, ...uploaded } = ordered;
  t.ok(isOrderDue(edit(uploaded), 2 * DAY_MS));
  t.ok(isOrderDue(edit(edit(uploaded)), 2 * DAY_MS));
  t.notOk(isOrderDue(edit(ordered), 2 * DAY_MS));
});
