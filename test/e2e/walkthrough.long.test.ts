/** The tutorial and the first week, from the APT repository on. It runs the pages' own blocks on three Debian 13 hosts with systemd. */
// @area install
import { once } from "node:events";
import { globSync } from "node:fs";
import { copyFile, mkdir, writeFile } from "node:fs/promises";
import type { AddressInfo } from "node:net";
import { basename, join } from "node:path";
import { SMTPServer } from "smtp-server";
import t, { type Test } from "tap";
import { ensureGuest } from "../../scripts/guest.ts";
import { BINARY } from "../../scripts/lab/binary.ts";
import { CHECKOUT } from "../../scripts/lab/paths.ts";
import { buildPackage } from "../../scripts/package.ts";
import { publishPackage } from "../../scripts/package/apt.ts";
import { signRelease } from "../../scripts/package/release.ts";
import { APT_URL, createAptKeys } from "../support/real/apt-repository.ts";
import { buildNextVersion, NEXT_VERSION } from "../support/real/other-builds.ts";
import { createReleaseKey } from "../support/real/release-key.ts";
import { NODES } from "./walkthrough/pages.ts";
import { type Adaptations, Reader } from "./walkthrough/reader.ts";
import { Servers } from "./walkthrough/servers.ts";

const SKIPS = {
  "nfs-kernel-server": "the hosts share this machine's kernel, which may have no NFS",
  "bridge-utils ifenslave": "chrony would set this machine's clock, and vlans.emulated tests the bond",
  "install -y qemu-guest-agent": "the test guest has no package manager",
  "ping -c 3": "there is no workstation, and `roost vm ssh` takes the same path",
};

const FAILURES = {
  "roost cluster reboot\n": "the session ends when its host reboots",
};

function listSubstitutions({ subnet }: Servers, mailPort: number): Adaptations["substitutions"] {
  return [
    // Machines and addresses. One untagged LAN stands in for the VLANs, which this machine's kernel may lack.
    [/--nfs 10\.0\.0\.10:\S+/g, "--path /srv/shared/nas"],
    [/--s3 .*/g, "--path /srv/shared/offsite"],
    [/smtp:\/\/\S+ --password-file \S+/g, `smtp://${subnet}.254:${mailPort}`],
    [/https:\/\/apt\.example\.com\/roost/g, APT_URL],
    [/\bn([123])\b/g, "h$1"],
    [/\b10\.[02]\.0\./g, `${subnet}.`],
    [/ --vlan \d+/g, ""],
    // Devices.
    [/roost (up|join)\b/g, "$& --guardian file"],
    [/storage init( --file-size \S+)?/g, "storage init --file-size 4GiB"],
    // The test guest, in place of Debian's cloud image.
    [/image import debian-13/g, "$& /srv/shared/guest.raw"],
    [/--image debian-13/g, "$& --cpus 1 --memory 256MiB --disk 64MiB --label backup-test-pattern=ROOST-GUEST"],
    // These exit with 1 when they report a problem, and the hosts have no NTP.
    [/^roost (doctor( --host)?|status)/gm, "$& || [ $? = 1 ]"],
    // The files that the reader has copied to the node.
    [/644 release\.pem/g, "644 /srv/shared/keys/test.pem"],
    [/\.\/roost_\*/g, "/srv/shared/next/roost_*"],
  ];
}

async function setUp(t: Test): Promise<{ servers: Servers; reader: Reader; mails: string[] }> {
  const servers = await Servers.create(t);
  const { shared } = servers;
  publishPackage(buildPackage({ binary: BINARY, folder: shared, quick: true }), join(shared, "apt"), "roost-apt");
  await copyFile((await ensureGuest((line) => t.comment(line))).diskPath, join(shared, "guest.raw"));
  for (const store of ["nas", "offsite"]) await mkdir(join(shared, store));
  await Promise.all(NODES.map((node) => servers.install(node)));

  const mails: string[] = [];
  const mailServer = new SMTPServer({
    disabledCommands: ["AUTH", "STARTTLS"],
    disableReverseLookup: true,
    onData: (stream, _session, done) => {
      let mail = "";
      stream.on("data", (chunk: Buffer) => (mail += chunk.toString())).on("end", () => (mails.push(mail), done()));
    },
  });
  await once(mailServer.listen(0, `${servers.subnet}.254`), "listening");
  t.teardown(() => mailServer.close());
  const substitutions = listSubstitutions(servers, (mailServer.server.address() as AddressInfo).port);
  return { servers, mails, reader: new Reader(servers, { substitutions, skips: SKIPS, failures: FAILURES }) };
}

async function signNextRelease(shared: string): Promise<void> {
  const folder = join(shared, "next");
  const built = buildPackage({ binary: await buildNextVersion(join(folder, "source")), folder, quick: true });
  signRelease(folder, [basename(built)], await createReleaseKey(join(shared, "keys")));
}

t.setTimeout(2_700_000);
await createAptKeys(t, "roost-apt");

await t.test("the tutorial", { timeout: 900_000 }, async (t) => {
  const { reader } = await setUp(t);
  await reader.follow(t, "docs/tutorial.md");
});

await t.test("the first week", { timeout: 1_800_000 }, async (t) => {
  const { servers, reader, mails } = await setUp(t);
  await signNextRelease(servers.shared);
  const n1 = servers.getHost("n1");
  for (const name of ["secret.txt", "password.txt"]) await writeFile(n1.path(`/root/${name}`), "secret\n");
  for (const page of globSync("docs/first-week/*.md", { cwd: CHECKOUT }).toSorted()) await reader.follow(t, page);

  t.match(mails.join("\n"), /^To: ann@example\.org/m);
  t.equal(await n1.type("roost vm ssh web1 -- cat note.txt"), "I was here", "the file has outlived the reboots and the upgrade");
  t.match(await n1.type("roost --version"), NEXT_VERSION);
});
