/** The switch from the real roost 0.1.0 with standalone binaries, and what can go wrong on the way. */
// @area maintenance
import { execFileSync } from "node:child_process";
import { chmod, copyFile, mkdir, readFile, rename, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t, { type Test } from "tap";
import { BINARY } from "../../../scripts/lab/binary.ts";
import { signRelease } from "../../../scripts/package/release.ts";
import { findRunningAgent } from "../../../src/daemon/startup/pid-file.ts";
import { sendSignal } from "../../../src/base/process/pid.ts";
import { readWatcher } from "../../../src/daemon/upgrade/switch/records.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { type Host, Hosts } from "../../support/real/loopback-hosts.ts";
import { buildFirstRelease } from "../../support/real/other-builds.ts";
import { createReleaseKey } from "../../support/real/release-key.ts";

t.setTimeout(1_800_000);
const { binary: OLD } = await buildFirstRelease();
const LONG = { timeout: 600_000 };

/** Each host has its own copy of 0.1.0. `next` is this version, signed. */
async function formOldCluster(t: Test, count: number): Promise<{ all: Host[]; next: string }> {
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  for (let i = 1; i <= count; i++) {
    await copyFile(OLD, join(hosts.root, `roost-${i}`));
    const host = await hosts.add(`n${i}`, [join(hosts.root, `roost-${i}`)]);
    await (i === 1 ? host.up() : host.join(hosts.all[0]!));
  }
  const [first] = hosts.all as [Host];
  await first.until("with its voters", async () => (await show(first)).voters === (count < 3 ? 1 : 3));
  await first.must("vm", "create", "web", "--cpus", "1", "--memory", "64M", "--disk", "16M", "--wait");
  const release = join(hosts.root, "release");
  await mkdir(release);
  await copyFile(BINARY, join(release, "roost"));
  signRelease(release, ["roost"], await createReleaseKey(...hosts.all.map(({ data }) => join(`${data}-etc`, "release-keys"))));
  return { all: hosts.all, next: join(release, "roost") };
}

async function show(host: Host): Promise<{ level: number; voters: number; outdatedNodes?: string[]; alarms?: string[] }> {
  return JSON.parse(await host.must("cluster", "show", "-o", "json"));
}

/** Runs another binary against the host's data directory. */
async function runWith(host: Host, binary: string, ...words: string[]): ReturnType<Host["roost"]> {
  const { program } = host;
  host.program = [binary];
  const running = host.roost(...words);
  host.program = program;
  return await running;
}

async function install(host: Host, binary: string): Promise<void> {
  await copyFile(binary, `${host.program[0]}.new`);
  await rename(`${host.program[0]}.new`, host.program[0]!);
}

async function stop(host: Host): Promise<void> {
  await host.must("down", "--accept", "downtime");
  await host.until("stopped", async () => (await findRunningAgent(host.data)) === null);
}

function hashFiles({ data }: Host): string {
  return execFileSync("sh", ["-c", "find . -type f -print0 | sort -z | xargs -0 sha256sum"], { cwd: data, encoding: "utf8" });
}

await t.test("one command upgrades three voters and a non-voter, and 0.1.0's own command rolls back", LONG, async (t) => {
  const { all, next } = await formOldCluster(t, 4);
  const [n1, , , n4] = all as [Host, Host, Host, Host];
  const before = await n1.must("vm", "show", "web", "-o", "yaml");
  t.match(
    (await n1.roost("upgrade", "--all", next)).err,
    /must switch to it together.*rolled back to the previous version[^]*\.\/roost upgrade --all/,
  );

  await stop(n4);
  const files = hashFiles(n4);
  t.match(await runWith(n4, next, "up"), { code: 4, err: /must switch to it together/ });
  t.match(await runWith(n4, next, "daemon"), { code: 4, err: /must switch to it together/ });
  t.equal(hashFiles(n4), files, "a new agent writes nothing to the data of an unswitched cluster");
  await n4.must("up");
  await n1.until("complete", async () => !(await n1.must("node", "list")).match(/unreachable|parked/));

  t.match(await runWith(n1, next, "upgrade", "--all", next), { code: 0, out: /(.* upgraded\n){4}$/ });
  t.match(await show(n1), { level: PROGRAM_LEVEL, voters: 3 });
  t.match(await n1.must("cluster", "verify"), /(n\d +same.*\n){4}/);
  t.equal((await n1.must("vm", "show", "web", "-o", "yaml")).match(/generation: \d+/)?.[0], before.match(/generation: \d+/)?.[0]);
  t.notMatch(await n1.must("node", "list", "-o", "json"), "roost-staging");
  t.ok((await readFile(join(n4.data, "upgrade", "before"))).equals(await readFile(OLD)));
  t.match((await n1.roost("upgrade", OLD)).err, /can no longer be downgraded/);
});

await t.test("a release that fails on one node returns all to 0.1.0, and a node that was off catches up", LONG, async (t) => {
  const { all, next } = await formOldCluster(t, 3);
  const [n1, n2, n3] = all as [Host, Host, Host];
  for (const host of all) t.match((await runWith(host, next, "upgrade", next)).out, /staged; .* `roost upgrade --all`/);
  t.match(await n2.must("status"), /Upgrade: .* is staged on this node/);
  // Its new agent cannot write.
  await mkdir(join(n2.data, "upgrade", "attempt.json.new", "in-the-way"), { recursive: true });
  const failed = await n1.roost("upgrade", "--all");
  t.match(failed.err, /^Raised ha\.claimMs/);
  t.match(failed.err, /the switch failed: .*n2[^]*roost 0\.1\.0 .* is running again on n\d, n\d, n\d/);
  for (const host of all) t.ok((await readFile(host.program[0]!)).equals(await readFile(OLD)), `${host.name} has its binary back`);
  await n1.until("at the old level", async () => (await show(n1)).level === 7);
  t.match(await n1.must("settings", "list"), /ha\.claimMs +(4s|4000)/);
  await n1.must("vm", "set", "web", "--label", "written=afterwards");
  await rename(join(n2.data, "upgrade", "attempt.json.new"), join(n2.data, "in-the-way"));

  await n1.until("complete", async () => !(await n1.must("node", "list")).match(/unreachable|parked/));
  await stop(n3);
  // As if the host were off. Otherwise it would catch up by itself.
  sendSignal((await readWatcher(n3.data))!.pid, "SIGKILL");
  await n1.until("without n3", async () => /n3 +unreachable/.test(await n1.must("node", "list")));
  for (const host of [n1, n2]) t.match(await runWith(host, next, "upgrade", next), { code: 0 });
  t.match(await n1.must("upgrade", "--all"), /n3 .*unreachable; .*`\.\/roost upgrade FILE`/);
  t.match(await show(n1), { level: PROGRAM_LEVEL, outdatedNodes: ["n3"], alarms: [/n3 has missed an upgrade.*\.\/roost upgrade FILE/] });

  await n3.must("up");
  t.match(await runWith(n3, next, "upgrade", next), { err: /^$/, out: /n3 .* upgraded/ });
  t.match(await n3.must("vm", "show", "web"), "written=afterwards");
  t.match(await n1.must("cluster", "verify"), /(n\d +same.*\n){3}/);
});

await t.test("the only voter is staged without a restart, and a release that cannot run is not staged", LONG, async (t) => {
  const { all, next } = await formOldCluster(t, 2);
  const [n1] = all as [Host, Host];
  const broken = `${next}-broken`;
  await writeFile(broken, `#!/bin/sh\n[ "$1" = version ] && exec ${BINARY} version -o json\nexit 1\n`);
  await chmod(broken, 0o755);
  t.match(await runWith(n1, next, "upgrade", broken), { code: 5 });
  t.ok((await readFile(n1.program[0]!)).equals(await readFile(OLD)));
  t.match(await runWith(n1, next, "upgrade", "--all", next), { code: 0, out: /(.* upgraded\n){2}$/ });
  t.notMatch(await n1.must("events"), /n1 .*parked for 10m/);
});

await t.test("a single host simply migrates", LONG, async (t) => {
  const ways = {
    "by 0.1.0's own command": (host: Host, next: string) => host.must("upgrade", next),
    "by the new binary": async (host: Host, next: string) => t.match((await runWith(host, next, "upgrade", "--all", next)).out, /upgraded/),
    async "by replacing the binary"(host: Host, next: string) {
      await stop(host);
      await install(host, next);
      await host.must("up");
    },
  };
  for (const [way, upgrade] of Object.entries(ways)) {
    const { all, next } = await formOldCluster(t, 1);
    await upgrade(all[0]!, next);
    await all[0]!.until("switched", async () => (await show(all[0]!)).level === PROGRAM_LEVEL);
    t.match(await all[0]!.must("vm", "list"), /web +running/, way);
  }
});
