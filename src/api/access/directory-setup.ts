/** Checks a directory's settings against its servers, and finds out what an admin need not type. */
import { X509Certificate } from "node:crypto";
import { asRoostError, invalid, precondition, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { ANY_ERROR, ignoring } from "../../base/failures.ts";
import { splitPem } from "../../base/rpc/peer-certificate.ts";
import { getDialect, requireValue } from "../../controllers/access/accounts.ts";
import { hasResult, LdapConnection, matchValue, RESULT, type Server } from "../../controllers/access/ldap.ts";
import type { Directory__Output } from "../../gen/roost/v1/user.ts";
import { type Directory, GROUPS_CLAIM, type RoleRule } from "../../model/access/identity-provider.ts";

/** A login tries them in turn, and must end before its caller gives up. */
const MAX_URLS = 3;
/** In the root DSE's `supportedCapabilities` (MS-ADTS, section 3.1.1.3.4.3). */
const ACTIVE_DIRECTORY_CAPABILITY = "1.2.840.113556.1.4.800";

export interface DirectoryRequest extends Directory__Output {
  nameClaim: string;
  rules: RoleRule[];
}

export async function validateDirectory({
  urls,
  caCertificate: ca,
  bindDn,
  userFilter,
  nameClaim,
  rules,
}: DirectoryRequest): Promise<void> {
  const { FilterParser } = await import("ldapts");
  const violations: Violation[] = [];
  const add = (field: string, message: string): void => void violations.push({ field, message });
  if (urls.length === 0 || urls.length > MAX_URLS) add("urls", `expected 1 to ${MAX_URLS} servers`);
  for (const url of urls.filter((one) => !/^ldaps?:\/\/[\w.:[\]-]+\/?$/.test(one) || !URL.canParse(one)))
    add("urls", `expected ldaps://HOST[:PORT], or ldap://HOST[:PORT] for StartTLS, not ${JSON.stringify(url)}`);
  const isCertificate = (pem: string): boolean => ignoring(ANY_ERROR, () => new X509Certificate(pem)) !== undefined;
  if (ca !== "" && (splitPem(ca).length === 0 || !splitPem(ca).every(isCertificate)))
    add("ca_certificate", "expected certificates in PEM format; convert a binary file with `openssl x509 -inform der -in FILE`");
  if (bindDn === "") add("bind_dn", "expected the account that looks up users, such as roost@corp.example or cn=roost,dc=corp,dc=example");
  if (userFilter !== "" && (!/^\(.*\)$/.test(userFilter) || ignoring(ANY_ERROR, () => FilterParser.parseString(userFilter)) === undefined))
    add("user_filter", `expected an LDAP filter in parentheses, such as (department=IT), not ${JSON.stringify(userFilter)}`);
  if (!/^([a-z][a-z\d-]*)?$/i.test(nameClaim)) add("name_claim", `expected the name of an attribute, not ${JSON.stringify(nameClaim)}`);
  for (const [i, { claim }] of rules.entries())
    if (claim !== GROUPS_CLAIM)
      add(`rules[${i}]`, `expected ${GROUPS_CLAIM}=GROUP, because a directory has no claim ${JSON.stringify(claim)}`);
  throwIfInvalid(violations);
}

/** @returns the directory to store, and a warning for each server that does not work, if another does */
export async function inspectDirectory(
  request: DirectoryRequest,
  password: string,
  storedRules: readonly RoleRule[],
): Promise<{ directory: Omit<Directory, "secret">; warnings: string[] }> {
  const { urls, bindDn, userFilter } = request;
  // A file may also hold a private key.
  const ca = splitPem(request.caCertificate)
    .map((pem) => new X509Certificate(pem).toString())
    .join("");
  const server = { urls, bindDn, ...(ca !== "" && { ca }) };
  try {
    const { working, warnings } = await tryServers(server, password);
    await using connection = await LdapConnection.open({ ...server, urls: working }, password);
    const layout = await readLayout(connection, request.baseDn);
    const rules: RoleRule[] = [];
    for (const [i, rule] of request.rules.entries()) {
      // The group may have been renamed since it was mapped, and another one may have its name now.
      const storedId = storedRules.find(({ value }) => value === rule.value)?.groupId;
      const isKept = storedId !== undefined && (await hasGroup(connection, layout, storedId));
      const groupId = isKept ? storedId : await findGroupId(connection, layout, rule.value, `rules[${i}]`);
      if (!isKept && storedId !== undefined)
        warnings.push(`the group ${rule.value} no longer exists, so its role goes to the new one with that name`);
      const namesakeId = isKept ? await findGroupId(connection, layout, rule.value, "").catch(ignore("invalid", groupId)) : groupId;
      if (namesakeId !== groupId)
        warnings.push(
          `${rule.value} is now the name of another group; the role stays with the renamed one, unless you write the new group's DN`,
        );
      rules.push({ ...rule, groupId });
    }
    const nameClaim = request.nameClaim || getDialect(layout).nameAttribute;
    const directory = { ...server, ...layout, ...(userFilter !== "" && { userFilter }), nameClaim, rules };
    await requireUsers(connection, directory);
    return { directory, warnings };
  } catch (thrown) {
    const { fault, message, hint, cause } = asRoostError(thrown);
    // A client would repeat the request until it times out.
    throw fault.kind === "unavailable" ? precondition("directory-unusable", message, hint ?? suggestRemedy(cause)) : thrown;
  }
}

async function tryServers(server: Server, password: string): Promise<{ working: string[]; warnings: string[] }> {
  const results = await Promise.allSettled(
    server.urls.map(async (url) => {
      await using _ = await LdapConnection.open({ ...server, urls: [url] }, password);
      return url;
    }),
  );
  const working = results.flatMap((result) => (result.status === "fulfilled" ? result.value : []));
  const failures = results.flatMap((result) => (result.status === "rejected" ? asRoostError(result.reason) : []));
  if (working.length === 0) throw failures[0]!;
  return { working, warnings: failures.map(({ message }) => message) };
}

function suggestRemedy(cause: unknown): string {
  const code = String((cause as { code?: unknown } | undefined)?.code);
  if (hasResult(cause ?? {}, RESULT.invalidCredentials, RESULT.invalidDn)) return "check `--bind-dn`, and the password in `--secret-file`";
  if (code === "ERR_TLS_CERT_ALTNAME_INVALID") return "in `--url`, use a name that the server's certificate has";
  if (/CERT|SIGNATURE/.test(code)) return "pass the certificate of the CA that has signed the server's with `--ca-file`";
  return "check `--url`, and that the server has TLS enabled; see `roost docs ldap`";
}

type Layout = Pick<Directory, "isActiveDirectory" | "baseDn" | "rootDn" | "domains">;

async function readLayout(connection: LdapConnection, givenBase: string): Promise<Layout> {
  const root = await connection.read("", ["supportedCapabilities", "namingContexts", "defaultNamingContext", "configurationNamingContext"]);
  const isActiveDirectory = root?.list("supportedCapabilities").includes(ACTIVE_DIRECTORY_CAPABILITY) === true;
  const contexts = root?.list(isActiveDirectory ? "defaultNamingContext" : "namingContexts") ?? [];
  const known = contexts.length === 0 ? "" : `; the server has ${contexts.join(" and ")}`;
  if (givenBase === "" && contexts.length !== 1) throw invalid("base_dn", `is required${known}`);
  // The server's own spelling of it.
  const baseDn = (await connection.read(givenBase || contexts[0]!, ["objectClass"]))?.dn;
  if (baseDn === undefined) throw invalid("base_dn", `the bind account finds no entry ${JSON.stringify(givenBase || contexts[0])}${known}`);
  const rootDn = contexts.find((context) => `,${baseDn}`.toLowerCase().endsWith(`,${context}`.toLowerCase())) ?? baseDn;
  const dnsName = [...rootDn.matchAll(/(?:^|,)dc=([^,]+)/gi)].map(([, label]) => label).join(".");
  const partitions = isActiveDirectory
    ? await connection.search({
        base: `CN=Partitions,${requireValue(root, "configurationNamingContext")}`,
        filter: matchValue("nCName", rootDn),
        attributes: ["nETBIOSName"],
      })
    : [];
  const names = [dnsName, ...partitions.flatMap((partition) => partition.list("nETBIOSName"))];
  return { isActiveDirectory, baseDn, rootDn, domains: names.filter((name) => name !== "").map((name) => name.toLowerCase()) };
}

async function hasGroup(connection: LdapConnection, layout: Layout, id: string): Promise<boolean> {
  const { groupFilter, idAttribute, toIdValue } = getDialect(layout);
  const filter = `(&${groupFilter}${matchValue(idAttribute, toIdValue(id))})`;
  return (await connection.search({ base: layout.rootDn, filter, attributes: [idAttribute], sizeLimit: 1 })).length > 0;
}

async function findGroupId(connection: LdapConnection, layout: Layout, group: string, field: string): Promise<string> {
  const { groupFilter, groupNameAttribute, idAttribute } = getDialect(layout);
  const byDn = group.includes("=") ? await connection.read(group, [idAttribute], groupFilter) : undefined;
  const filter = `(&${groupFilter}${matchValue(groupNameAttribute, group)})`;
  const [found, another] = byDn
    ? [byDn]
    : await connection.search({ base: layout.rootDn, filter, attributes: [idAttribute], sizeLimit: 2 });
  if (found === undefined)
    throw invalid(field, `${layout.rootDn} has no ${layout.isActiveDirectory ? "security " : ""}group ${JSON.stringify(group)}`);
  if (another !== undefined) throw invalid(field, `${JSON.stringify(group)} could be ${found.dn} or ${another.dn}; write the group's DN`);
  return requireValue(found, idAttribute);
}

/** Settings that find nobody would disable every user. */
async function requireUsers(connection: LdapConnection, directory: Omit<Directory, "secret">): Promise<void> {
  const { baseDn, nameClaim, userFilter = "" } = directory;
  const filter = `(&${getDialect(directory).userFilter}${userFilter}(${nameClaim}=*))`;
  if ((await connection.search({ base: baseDn, filter, attributes: [nameClaim], sizeLimit: 1 })).length > 0) return;
  const reason = `the bind account finds no users in ${baseDn} that have the attribute ${nameClaim}${userFilter && ` and match ${userFilter}`}`;
  throw precondition("directory-unusable", reason, "check `--base-dn`, `--user-filter` and `--name-claim`, and what that account may read");
}
