/** Debian hosts install and upgrade roost from its APT repository, with the commands of docs/how-to/install.md. */
// @area install
import { appendFile, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import t from "tap";
import { BINARY } from "../../scripts/lab/binary.ts";
import { type DebianHost, DebianHosts } from "../../scripts/lab/debian.ts";
import { run } from "../../scripts/lab/run.ts";
import { buildPackage } from "../../scripts/package.ts";
import { publishPackage } from "../../scripts/package/apt.ts";
import { ensurePackage } from "../../scripts/packages.ts";
import { VERSION } from "../../src/base/version.ts";
import { buildNextVersion, NEXT_VERSION } from "../support/real/other-builds.ts";
import { readGuide } from "../support/guide.ts";

t.setTimeout(1_200_000);
await ensurePackage("apt-utils", (line) => t.comment(line));
const folder = await mkdtemp(join(tmpdir(), "roost-apt-"));
process.env["GNUPGHOME"] = folder;
t.teardown(async () => {
  await run(["gpgconf", "--kill", "all"]);
  await rm(folder, { recursive: true });
});
for (const key of ["trusted", "stranger"])
  await run(["gpg", "--batch", "--passphrase=", "--quick-generate-key", key, "ed25519", "sign", "never"]);

const current = buildPackage({ binary: BINARY, folder, quick: true });
const next = buildPackage({ binary: await buildNextVersion(join(folder, "next")), folder, quick: true });
const [instructions] = /^curl .*roost\.asc[^`]*/m.exec(readGuide("install"))!;

for (const release of ["12", "13"] as const)
  await t.test(`Debian ${release}`, { timeout: 600_000 }, async (t) => {
    const base = join(folder, release);
    const all = await DebianHosts.make(base, 1, (line) => t.comment(line), release);
    t.teardown(() => all.remove());
    const [host] = all.hosts as [DebianHost];
    const repository = join(base, "shared/apt");
    publishPackage(current, repository, "trusted");
    await host.boot();
    await run(["cp", "/bin/busybox", host.path("/root/busybox")]);
    await host.type("systemd-run /root/busybox httpd -f -p 127.0.0.1:80 -h /srv/shared");
    await host.until("curl -fs http://127.0.0.1/apt/InRelease");
    // The host has roost's dependencies, and no route to a mirror.
    await host.type("rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*");

    await host.type(`set -e; URL=http://127.0.0.1/apt\n${instructions}`);
    await host.type("roost up");
    t.match(await host.type("roost node show h1 -o json"), VERSION);

    publishPackage(next, repository, "stranger");
    await t.rejects(host.type("apt update --error-on=any"), /NO_PUBKEY|Missing key/, "another key is refused");

    publishPackage(next, repository, "trusted");
    await appendFile(host.path("/etc/roost/config.yaml"), "# edited\n");
    await host.type("apt update --error-on=any && apt upgrade -y");
    await t.resolves(host.until(`roost node show h1 -o json | grep -F ${NEXT_VERSION}`), "the agent runs the new version");
    t.match(await host.type("cat /etc/roost/config.yaml"), "# edited");
    t.match(await host.type("apt-cache madison roost"), VERSION, "the previous version stays available");

    await appendFile(join(repository, "pool", basename(next)), "another build");
    t.throws(() => publishPackage(next, repository, "trusted"), /already exists with other contents/);
  });
