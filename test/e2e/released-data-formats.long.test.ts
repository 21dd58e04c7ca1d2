/** Real guests find their data when this version opens a data directory or a state backup of each recorded format. */
// @area maintenance core
// @lane shared
import { writeFile } from "node:fs/promises";
import t, { type Test } from "tap";
import type { DebianHost } from "../../scripts/lab/debian.ts";
import { waitFor } from "../../scripts/lab/wait.ts";
import { PROGRAM_LEVEL } from "../../src/state/feature-levels.ts";
import {
  listRecordedFormats,
  omitNewDefaults,
  readArchive,
  SAMPLE_PATHS as PATHS,
  type SampleKind,
  withFlagKeys,
} from "../support/releases/formats.ts";
import { startSan } from "../support/releases/sample-data.ts";
import { bootHost, LISTEN } from "../support/releases/sample-host.ts";

const FIRST_FORMAT_WITH_RECORDS = 8;
const timeout = 400_000;
const formats = listRecordedFormats();

t.setTimeout(2 * formats.length * timeout);
for (const format of formats) {
  t.test(`a single host's data directory of format ${format}`, { timeout }, async (t) => {
    await using booted = await bootHost((line) => t.comment(line));
    const { host } = booted;
    await unpack(host, format, "single");
    if (format < PROGRAM_LEVEL) await checkUnappliedLog(t, host);
    await host.type("roost up");
    await waitForLine(host, "roost vm list");
    await checkHost(t, host);
  });

  t.test(`a cluster's state backup of format ${format}`, { timeout }, async (t) => {
    await using booted = await bootHost((line) => t.comment(line));
    const { host } = booted;
    await unpack(host, format, "cluster");
    await host.type(`cd ${PATHS.data} && rm -r identity.json state raft* ${PATHS.etc}/keys`);
    // The recorded addresses must not lead out of this host.
    await host.type("ip route flush table main");
    await host.type(
      `roost state restore ${PATHS.stateBackup} --recovery-key-file - --node h1 --off h2,h3,h4 ${LISTEN} --yes <${PATHS.recoveryKey}`,
    );
    await host.type(`roost up ${LISTEN}`);
    if (format < FIRST_FORMAT_WITH_RECORDS) await finishReviewWithoutRecords(host);
    else await waitForLine(host, "roost recovery finish --yes");
    await checkHost(t, host);
  });
}

async function finishReviewWithoutRecords(host: DebianHost): Promise<void> {
  // Every VM waits for the end of the review.
  await waitForLine(host, "roost recovery show | grep 'its pool has no record'");
  await waitForLine(host, "roost recovery finish --yes");
  // A restored state cannot know whether the open rollback has finished, so that VM does not start.
  await waitForLine(host, "roost vm start rollback 2>&1 | grep 'may be out of date'");
  await host.type(`rm ${PATHS.consoles}/rollback`);
}

/** Gives up much sooner than `host.until`. */
async function waitForLine(host: DebianHost, line: string): Promise<void> {
  const succeeds = async (saw: (what: string) => void): Promise<boolean> => {
    const { code, stdout, stderr } = await host.try(["sh", "-c", line]);
    saw(stdout + stderr);
    return code === 0;
  };
  await waitFor(line, succeeds, 45_000, { everyMs: 1_000 });
}

async function unpack(host: DebianHost, format: number, kind: SampleKind): Promise<void> {
  await writeFile(host.path("/root/sample.tar"), readArchive(format, kind));
  await host.type("tar -C / -xf /root/sample.tar");
  await startSan(host);
}

async function checkUnappliedLog(t: Test, host: DebianHost): Promise<void> {
  const hashFiles = `cd ${PATHS.data} && find identity.json raft* state disks -type f | sort | xargs sha256sum`;
  await host.type(`cd ${PATHS.data} && mkdir /root/clean && mv raft* /root/clean && cp -a ${PATHS.unappliedLog}/* .`);
  const before = await host.type(hashFiles);
  const { code, stderr } = await host.try(["roost", "up"], { timeoutMs: 60_000 });
  t.not(code, 0, "a log with unapplied entries is refused");
  t.match(stderr, /has not applied[^]*install the previous binary again/);
  t.equal(await host.type(hashFiles), before, "and nothing is changed");
  await host.type(`cd ${PATHS.data} && rm -r raft* && mv /root/clean/* .`);
}

async function checkHost(t: Test, host: DebianHost): Promise<void> {
  const recorded = withFlagKeys(`${await host.type(`cat ${PATHS.manifest}`)}\n`);
  t.equal(omitNewDefaults(await host.type("roost export")), omitNewDefaults(recorded), "roost export");
  await t.resolves(host.type(`roost backup store show-key nas | cmp - ${PATHS.storeKey}`), "a secret decrypts");
  await t.resolves(host.type("roost backup verify web --wait"), "an encrypted backup is readable");

  // In the samples of formats 2 and 4, the borrower has its disk open.
  const names = (await host.type(`ls ${PATHS.consoles}`)).split("\n").filter((name) => name !== "lender");
  for (const name of names) await checkGuest(t, host, name);
  await host.type("roost vm stop borrower --force --yes --wait");
  await checkGuest(t, host, "lender");
}

/** A guest prints the name in its boot sector and the counter on its disk when it boots, and counts on from there. */
async function checkGuest(t: Test, host: DebianHost, name: string): Promise<void> {
  const recorded = await host.type(`cat ${PATHS.consoles}/${name}`);
  const findBoot = `cat ${PATHS.data}/serial/${name}-????????* | grep -a -m1 'ready.*disk=........'`;
  await waitForLine(host, `${findBoot} || { roost vm start ${name}; roost vm show ${name}; false; }`);
  const [, guest, counter = ""] = /name=(\S+) disk=(\w+)/.exec(await host.type(findBoot))!;
  t.match(recorded, `name=${guest} `, `${name} boots from its disk`);
  const lastMark = Number.parseInt(/n=(\w+) tick/.exec(recorded)![1]!, 16);
  // It prints a mark before it writes it. The rollback may finish, and take its VM back to an earlier mark.
  t.ok(
    Number.parseInt(counter, 16) >= (name === "rollback" ? 1 : lastMark - 1),
    `${name} reads ${counter}, after mark ${lastMark.toString(16)}`,
  );
}
