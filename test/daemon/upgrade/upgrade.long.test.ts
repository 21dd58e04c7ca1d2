/** `roost upgrade` with real binaries: the node gets the new one without losing anything, or its earlier one back. */
// @area maintenance
import { appendFile, chmod, copyFile, mkdir, readFile, readlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { BINARY } from "../../../scripts/lab/binary.ts";
import { signRelease } from "../../../scripts/package/release.ts";
import { findRunningAgent } from "../../../src/daemon/startup/pid-file.ts";
import { lastUpgrade } from "../../../src/daemon/upgrade/progress.ts";
import { Hosts } from "../../support/real/loopback-hosts.ts";
import { createReleaseKey } from "../../support/real/release-key.ts";

t.setTimeout(600_000);

t.test("a node is upgraded, and rolls back if the new program does not work", async (t) => {
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  const installed = join(hosts.root, "roost");
  const release = join(hosts.root, "release");
  const next = join(release, "roost");
  await mkdir(release);
  for (const path of [installed, next]) await copyFile(BINARY, path);
  // It does the same, and is another file.
  await appendFile(next, "\n");
  const n1 = await hosts.add("n1", [installed]);
  await n1.up();
  await n1.must("token", "create");
  const agent = async (): Promise<{ pid: number }> =>
    JSON.parse(await readFile(join(n1.data, "run", "agent.json"), "utf8")) as { pid: number };
  const first = await agent();

  // Over the network, as for each node of a cluster.
  const key = await createReleaseKey(join(`${n1.data}-etc`, "release-keys"));
  const older = JSON.stringify({ ...(JSON.parse(await n1.must("version", "-o", "json")) as object), version: "0.0.1" });
  await writeFile(join(hosts.root, "roost_0.0.1_all.deb"), `#!/bin/sh\necho '${older}'\n`);
  signRelease(hosts.root, ["roost_0.0.1_all.deb"], key);
  t.match((await n1.roost("upgrade", "--all", join(hosts.root, "roost_0.0.1_all.deb"))).err, /n1: .*roost 0.0.1 .* is older than/);
  t.match((await n1.roost("upgrade", "--all", next)).err, /n1: .*the release is not signed/);
  signRelease(release, ["roost"], key);
  t.match(await n1.must("upgrade", "--all", next), /n1 .* upgraded/);
  const second = await agent();
  t.not(second.pid, first.pid);
  t.equal(await readlink(`/proc/${second.pid}/exe`), installed);
  t.ok((await readFile(installed)).equals(await readFile(next)), "the new program is in the place of the earlier one");
  t.equal((JSON.parse(await n1.must("token", "list", "-o", "json")) as object[]).length, 1, "the cluster is the same");
  t.match(await n1.must("upgrade", next), /already up to date/);

  // Killed when no agent runs: its successor starts one.
  const third = join(hosts.root, "third");
  await copyFile(next, third);
  await appendFile(third, "\n");
  const killed = n1.roost("upgrade", third);
  await n1.until("without an agent", async () => (await findRunningAgent(n1.data)) === null);
  const { pid } = JSON.parse(await readFile(join(n1.data, "upgrade", "last.json"), "utf8")) as { pid: number };
  process.kill(pid, "SIGKILL");
  t.equal((await killed).code, -1);
  await n1.until("upgraded or as before", async () => (await lastUpgrade(n1.data))?.endedMs !== 0);
  t.match(await lastUpgrade(n1.data), { reason: /^$|^the upgrade was interrupted; .* is running on this node now$/ });
  t.equal((await n1.roost("token", "list")).code, 0);
  await n1.must("upgrade", third);

  const broken = join(hosts.root, "broken");
  await writeFile(broken, `#!/bin/sh\n[ "$1" = version ] && exec ${BINARY} version -o json\necho "error: out of order" >&2\nexit 1\n`);
  await chmod(broken, 0o755);
  const refused = await n1.roost("upgrade", broken);
  t.match(
    refused.err,
    /n1 did not become ready after the upgrade to roost .*: the agent exited with code 1: out of order; rolled back to the previous version/,
  );
  t.ok((await readFile(installed)).equals(await readFile(third)));
  t.equal((await n1.roost("token", "list")).code, 0, "and works");

  // No binary can be installed, as on a read-only file system.
  await mkdir(`${installed}.new`);
  t.match((await n1.roost("upgrade", next)).err, /EISDIR/);
  t.equal((await n1.roost("token", "list")).code, 0, "the agent keeps running");

  const other = await n1.roost("upgrade", "/bin/true");
  t.match(other.err, /\/bin\/true: is not a roost binary/);
});
