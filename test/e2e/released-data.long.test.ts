/** This version reads the data directory, the state backup and the backup store that each release wrote. */
// @area maintenance core
import { copyFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import type { DebianHost } from "../../scripts/lab/debian.ts";
import { buildFirstRelease } from "../support/real/other-builds.ts";
import { findMissingLines, listReleases, RELEASE_FILES } from "../support/releases/files.ts";
import { bootHost, GUEST_NAME, LISTEN, listJsonFields } from "../support/releases/sample-host.ts";

const timeout = 400_000;
const HAS_BOOTED = `grep -aq ${GUEST_NAME} /var/lib/roost/serial/web1-*`;
/** The `roost down` of 0.1.0 returns while the agent is still writing its state. */
const WAIT_FOR_AGENT_EXIT = "while ls -l /proc/[0-9]*/fd 2>/dev/null | grep -q 'roost/stat[e]/LOCK'; do sleep 0.1; done";
/** The store's key is a secret in the state. */
const READS_SECRETS = "roost backup store show-key nas | cmp - /srv/saved/store-key";

t.setTimeout(4 * timeout);
const firstRelease = await buildFirstRelease();
for (const { version, directory } of listReleases()) {
  const unpack = async (host: DebianHost, paths: string): Promise<void> => {
    await copyFile(join(directory, RELEASE_FILES.host), host.path("/root/host.tar.gz"));
    await host.type(`tar -C / -xf /root/host.tar.gz ${paths}`);
  };

  t.test(`the data directory of ${version}`, { timeout }, async (t) => {
    await using booted = await bootHost((line) => t.comment(line));
    const { host } = booted;
    await unpack(host, "var etc srv");
    if (version === "0.1.0") {
      // It was archived while its agent was still stopping, so its log has unapplied entries. This follows the error's advice.
      await t.rejects(host.type("roost up"), /has not applied/);
      await copyFile(firstRelease.binary, host.path("/root/roost"));
      // Without `--foreground`, it would start the service, and so this version.
      await host.type("systemd-run -p KillMode=process /root/roost up --foreground");
      await host.until("/root/roost backup list");
      await host.type(`/root/roost down --all && ${WAIT_FOR_AGENT_EXIT}`);
    }
    await host.type("roost up");
    await host.until("roost vm list");
    await t.resolves(host.type(READS_SECRETS));
    t.same(findMissingLines(join(directory, RELEASE_FILES.json), await listJsonFields(host)), [], "the CLI prints the same fields");
    await host.type("roost snapshot rollback web1 first --yes --wait && roost vm start web1 --wait");
    await t.resolves(host.until(HAS_BOOTED));
  });

  t.test(`the state backup of ${version}`, { timeout }, async (t) => {
    await using booted = await bootHost((line) => t.comment(line));
    const { host } = booted;
    await unpack(host, "srv");
    await host.type(`roost state restore /srv/saved/state --recovery-key-file /srv/saved/recovery-key --node h1 ${LISTEN} --yes`);
    await host.type(`roost up ${LISTEN}`);
    t.match(await host.type("roost vm list -l tier=web && roost user list"), /web1[^]*alice/);
    await t.resolves(host.type(READS_SECRETS));
  });

  t.test(`the backup store of ${version}, in a new cluster`, { timeout }, async (t) => {
    await using booted = await bootHost((line) => t.comment(line));
    const { host } = booted;
    await unpack(host, "srv");
    await host.type("roost up && roost backup store create nas --path /srv/saved/store --key-file /srv/saved/store-key");
    await host.type("roost restore web1 --start --yes --wait");
    await t.resolves(host.until(HAS_BOOTED));
  });
}
