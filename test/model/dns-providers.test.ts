import t from "tap";
import { DNS_PROVIDERS, parseDnsCredentials, listDnsSecrets } from "../../src/model/edge/dns-providers.ts";
import { readGuide } from "../support/guide.ts";

t.test("credentials are read as people write them", async (t) => {
  const text = "# ours\r\nexport CF_DNS_API_TOKEN='a=b#c' # live\r\n\r\nCLOUDFLARE_TTL = 120 # seconds\r\n";
  t.strictSame(parseDnsCredentials("cloudflare", text), { CF_DNS_API_TOKEN: "a=b#c", CLOUDFLARE_TTL: "120" });
});

t.test("nothing that runs a program, names a file or falls back on the host's identity is accepted", async (t) => {
  for (const provider of ["exec", "manual", "acme-dns", "constructor", "Cloudflare"])
    t.throws(() => parseDnsCredentials(provider, ""), /expected one of azure/, provider);
  for (const name of ["DESEC_TOKEN_FILE", "LD_PRELOAD", "PATH", "PERL5OPT", "LEGO_PATH", "https_proxy", "EXEC_PATH", "DO_AUTH_TOKEN"])
    t.throws(() => parseDnsCredentials("desec", `DESEC_TOKEN=x\n${name}=x`), /line 2: expected NAME=VALUE/, name);
  t.throws(() => parseDnsCredentials("route53", "AWS_REGION=eu-west-1"), /needs AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY$/);
  t.throws(() => parseDnsCredentials("route53", 'AWS_ACCESS_KEY_ID=""'), /expected printable ASCII/);
  t.throws(() => parseDnsCredentials("ovh", "OVH_ENDPOINT=https://example.org"), /the name of a region/);
  t.throws(() => parseDnsCredentials("desec", "DESEC_POLLING_INTERVAL=0"), /a number of seconds/);
});

t.test("secrets are also recognized in a URL", async (t) => {
  const variables = { DUCKDNS_TOKEN: "a b/c", DUCKDNS_TTL: "60" };
  t.same(listDnsSecrets(variables), ["a b/c", "a+b%2Fc"]);
});

t.test("the guide lists every provider", async (t) => {
  const guide = readGuide("certificates");
  const listRow = (who: string): string[] => new RegExp(`^\\| ${who}.*`, "m").exec(guide)![0].match(/(?<=`)[a-z\d]+(?=`)/g)!;
  const list = (isForAdmins: boolean) =>
    Object.keys(DNS_PROVIDERS).filter((name) => (DNS_PROVIDERS[name]!.namesServer ?? false) === isForAdmins);
  t.same([listRow("Operators"), listRow("Only admins")], [list(false), list(true)]);
});
