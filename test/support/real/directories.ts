/** Real directories on loopback: OpenLDAP, and Samba as a domain controller. Both are `corp.example`, with a certificate from a CA of their own. */
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { Attribute, Change, Client } from "ldapts";
import type { Test } from "tap";
import { waitFor } from "../../../scripts/lab/wait.ts";
import { findFreePorts } from "../free-ports.ts";

const run = promisify(execFile);

export const ROOT_DN = "dc=corp,dc=example";
/** Everyone's. */
export const PASSWORD = " Correct hörse 9";

export interface TestDirectory {
  ldapsUrl: string;
  startTlsUrl: string;
  ca: string;
  bindDn: string;
  /** These return the DN. A user's own contains characters that need escaping in a DN or a filter. */
  addUser(name: string): Promise<string>;
  addGroup(name: string, memberDns: string[]): Promise<string>;
  /** Makes a new group the user's primary one, which does not list them as a member. */
  addPrimaryGroup(name: string, userDn: string): Promise<string>;
  setMembers(groupDn: string, memberDns: string[]): Promise<void>;
  setEnabled(dn: string, isEnabled: boolean): Promise<void>;
  expire(dn: string): Promise<void>;
  setName(dn: string, name: string): Promise<void>;
  /** @param dn begins with the group's `cn` */
  renameGroup(dn: string, name: string): Promise<void>;
  admin: Client;
  /** A stopped process still accepts connections, and never answers. */
  signal(signal: "SIGSTOP" | "SIGCONT"): void;
}

async function createCertificates(dir: string): Promise<string> {
  const openssl = (args: string) => run("openssl", `req -x509 -newkey rsa:2048 -nodes -days 2 ${args}`.split(" "), { cwd: dir });
  await openssl("-subj /CN=corp-ca -keyout ca.key -out ca.pem");
  await openssl(
    "-subj /CN=dc1 -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
  );
  return await readFile(join(dir, "ca.pem"), "utf8");
}

/** Starts the server, and binds as its admin. */
async function serve(
  t: Pick<Test, "teardown">,
  dir: string,
  argv: string[],
  { url, ca, adminDn }: { url: string; ca: string; adminDn: string },
) {
  const server = spawn("setpriv", ["--pdeathsig", "KILL", ...argv], { stdio: "ignore" });
  const exited = once(server, "exit");
  const admin = new Client({ url, tlsOptions: { ca } });
  t.teardown(async () => {
    server.kill("SIGKILL");
    await exited;
    await rm(dir, { recursive: true, maxRetries: 3 });
  });
  const tryBind = () =>
    admin.bind(adminDn, PASSWORD).then(
      () => true,
      () => undefined,
    );
  await waitFor(argv[0]!, tryBind, 60_000);
  return { admin, ca, signal: (signal: NodeJS.Signals) => void server.kill(signal) };
}

export async function replaceValues(admin: Client, dn: string, type: string, values: string[]): Promise<void> {
  await admin.modify(dn, new Change({ operation: "replace", modification: new Attribute({ type, values }) }));
}

let people = 0;

function newCommonName(): { cn: string; rdn: string } {
  people += 1;
  return { cn: `Müller, (${people})*`, rdn: `cn=Müller\\, (${people})*` };
}

export async function startOpenLdap(t: Pick<Test, "teardown">): Promise<TestDirectory> {
  const dir = await mkdtemp(join(tmpdir(), "roost-slapd-"));
  const ca = await createCertificates(dir);
  const port = await findFreePorts();
  const startTlsUrl = `ldap://127.0.0.1:${port}`;
  const ldapsUrl = `ldaps://127.0.0.1:${port + 1}`;
  const adminDn = `cn=admin,${ROOT_DN}`;
  // `bind_anon_dn` accepts any name with an empty password, as Active Directory does.
  const config = `${["core", "cosine", "nis", "inetorgperson"].map((schema) => `include /etc/ldap/schema/${schema}.schema`).join("\n")}
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
allow bind_anon_dn
TLSCertificateFile ${dir}/cert.pem
TLSCertificateKeyFile ${dir}/key.pem
database mdb
directory ${dir}
dbnosync
suffix ${ROOT_DN}
rootdn ${adminDn}
rootpw "${PASSWORD}"
overlay ppolicy
access to attrs=userPassword by anonymous auth
access to * by users read
`;
  await writeFile(join(dir, "slapd.conf"), config);
  const argv = ["/usr/sbin/slapd", "-d", "0", "-f", join(dir, "slapd.conf"), "-h", `${startTlsUrl} ${ldapsUrl}`];
  const server = await serve(t, dir, argv, { url: ldapsUrl, ca, adminDn });
  const { admin } = server;
  const add = async (dn: string, attributes: Record<string, string | string[]>): Promise<string> => (await admin.add(dn, attributes), dn);
  await add(ROOT_DN, { objectClass: ["dcObject", "organization"], dc: "corp", o: "Corp" });
  for (const ou of ["people", "groups"]) await add(`ou=${ou},${ROOT_DN}`, { objectClass: "organizationalUnit", ou });
  await add(`ou=branch,ou=people,${ROOT_DN}`, {
    objectClass: ["referral", "extensibleObject"],
    ou: "branch",
    ref: `${startTlsUrl}/ou=groups,${ROOT_DN}`,
  });
  return {
    ...server,
    ldapsUrl,
    startTlsUrl,
    bindDn: await add(`cn=roost,${ROOT_DN}`, {
      objectClass: ["applicationProcess", "simpleSecurityObject"],
      cn: "roost",
      userPassword: PASSWORD,
    }),
    addUser(uid) {
      const { cn, rdn } = newCommonName();
      const posix = { uidNumber: String(people), gidNumber: "100", homeDirectory: "/home" };
      const objectClass = ["inetOrgPerson", "posixAccount", "shadowAccount"];
      return add(`${rdn},ou=people,${ROOT_DN}`, { objectClass, cn, sn: cn, uid, userPassword: PASSWORD, ...posix });
    },
    addGroup: (cn, members) => add(`cn=${cn},ou=groups,${ROOT_DN}`, { objectClass: "groupOfNames", cn, member: [adminDn, ...members] }),
    async addPrimaryGroup(cn, userDn) {
      await replaceValues(admin, userDn, "gidNumber", ["200"]);
      return await add(`cn=${cn},ou=groups,${ROOT_DN}`, { objectClass: "posixGroup", cn, gidNumber: "200" });
    },
    setMembers: (dn, members) => replaceValues(admin, dn, "member", [adminDn, ...members]),
    setEnabled: (dn, isEnabled) => replaceValues(admin, dn, "pwdAccountLockedTime", isEnabled ? [] : ["000001010000Z"]),
    expire: (dn) => replaceValues(admin, dn, "shadowExpire", ["1"]),
    setName: (dn, name) => replaceValues(admin, dn, "uid", [name]),
    renameGroup: (dn, name) => admin.modifyDN(dn, `cn=${name}`),
  };
}

/** It listens on the standard ports, so the caller needs a network namespace of its own. */
export async function startSamba(t: Pick<Test, "teardown">): Promise<TestDirectory> {
  const dir = await mkdtemp(join(tmpdir(), "roost-samba-"));
  const ca = await createCertificates(dir);
  await mkdir(join(dir, "run"));
  await writeFile(join(dir, "smb.conf"), "");
  const options = {
    interfaces: "127.0.0.1",
    "bind interfaces only": "yes",
    "server services": "ldap",
    "tls certfile": `${dir}/cert.pem`,
    "tls keyfile": `${dir}/key.pem`,
    "tls cafile": `${dir}/ca.pem`,
    "log file": `${dir}/log`,
    "pid directory": `${dir}/run`,
    "ncalrpc dir": `${dir}/run/ncalrpc`,
    // The file system may have no extended attributes.
    "vfs objects": "acl_xattr xattr_tdb",
  };
  await run("samba-tool", [
    ..."domain provision --server-role=dc --dns-backend=NONE --realm=CORP.EXAMPLE --domain=OFFICE --host-name=dc1 --host-ip=127.0.0.1".split(
      " ",
    ),
    `--configfile=${dir}/smb.conf`,
    `--targetdir=${dir}`,
    `--adminpass=${PASSWORD}`,
    ...Object.entries(options).map(([key, value]) => `--option=${key}=${value}`),
  ]);
  const ldapsUrl = "ldaps://127.0.0.1";
  const argv = ["/usr/sbin/samba", "--foreground", "--no-process-group", "--model=single", `--configfile=${dir}/etc/smb.conf`];
  const server = await serve(t, dir, argv, { url: ldapsUrl, ca, adminDn: "Administrator@corp.example" });
  const { admin } = server;
  const enabled = "512";
  const disabled = "514";
  async function addUser(name: string): Promise<string> {
    const dn = `${newCommonName().rdn},cn=Users,${ROOT_DN}`;
    const values = { objectClass: "user", sAMAccountName: name, userAccountControl: enabled };
    const password = new Attribute({ type: "unicodePwd", values: [Buffer.from(`"${PASSWORD}"`, "utf16le")] });
    await admin.add(dn, [...Object.entries(values).map(([type, value]) => new Attribute({ type, values: [value] })), password]);
    return dn;
  }
  async function addGroup(name: string, member: string[]): Promise<string> {
    const dn = `cn=${name},cn=Users,${ROOT_DN}`;
    await admin.add(dn, { objectClass: "group", sAMAccountName: name, ...(member.length > 0 && { member }) });
    return dn;
  }
  await addUser("roost");
  return {
    ...server,
    ldapsUrl,
    startTlsUrl: "ldap://127.0.0.1",
    bindDn: "roost@corp.example",
    addUser,
    addGroup,
    async addPrimaryGroup(name, userDn) {
      const dn = await addGroup(name, [userDn]);
      const { searchEntries } = await admin.search(dn, { scope: "base", attributes: ["primaryGroupToken"] });
      await replaceValues(admin, userDn, "primaryGroupID", [searchEntries[0]!["primaryGroupToken"] as string]);
      return dn;
    },
    setMembers: (dn, members) => replaceValues(admin, dn, "member", members),
    setEnabled: (dn, isEnabled) => replaceValues(admin, dn, "userAccountControl", [isEnabled ? enabled : disabled]),
    // In the year 2020.
    expire: (dn) => replaceValues(admin, dn, "accountExpires", ["132300000000000000"]),
    setName: (dn, name) => replaceValues(admin, dn, "sAMAccountName", [name]),
    async renameGroup(dn, name) {
      await replaceValues(admin, dn, "sAMAccountName", [name]);
      await admin.modifyDN(dn, `cn=${name}`);
    },
  };
}
