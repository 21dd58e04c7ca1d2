/** Debian hosts install and upgrade roost from its APT repository, with the commands of docs/how-to/install.md. */
// @area install
import { appendFile, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import t from "tap";
import { BINARY } from "../../scripts/lab/binary.ts";
import { type DebianHost, DebianHosts } from "../../scripts/lab/debian.ts";
import { buildPackage } from "../../scripts/package.ts";
import { publishPackage } from "../../scripts/package/apt.ts";
import { VERSION } from "../../src/base/version.ts";
import { APT_URL, createAptKeys, serveAptRepository } from "../support/real/apt-repository.ts";
import { buildNextVersion, NEXT_VERSION } from "../support/real/other-builds.ts";
import { readGuide } from "../support/guide.ts";

t.setTimeout(1_200_000);
const folder = await mkdtemp(join(tmpdir(), "roost-apt-"));
t.teardown(() => rm(folder, { recursive: true }));
await createAptKeys(t, "trusted", "stranger");

const current = buildPackage({ binary: BINARY, folder, quick: true });
const next = buildPackage({ binary: await buildNextVersion(join(folder, "next")), folder, quick: true });
const [instructions] = /^curl .*roost\.asc[^`]*/m.exec(readGuide("install"))!;

for (const release of ["12", "13"] as const)
  await t.test(`Debian ${release}`, { timeout: 600_000 }, async (t) => {
    const base = join(folder, release);
    const all = await DebianHosts.make(base, 1, (line) => t.comment(line), { release });
    t.teardown(() => all.remove());
    const [host] = all.hosts as [DebianHost];
    const repository = join(base, "shared/apt");
    publishPackage(current, repository, "trusted");
    await host.boot();
    await serveAptRepository(host);

    await host.type(`set -e; URL=${APT_URL}\n${instructions}`);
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
