/** What a program can really do in the jail of each row, as the kernel reports it. */
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, readlinkSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { Level } from "level";
import t from "tap";
import { type AnyConfinement, confine, FIRST_JAIL_UID } from "../../../src/base/process/jail.ts";
import { type Confined, PRIVILEGES, type Privileges } from "../../../src/base/process/privileges.ts";
import { runProgram } from "../../../src/base/process/run.ts";
import { runUnconfined } from "../../support/real/programs.ts";
import { confineTool } from "../../../src/storage/confine.ts";

const skip = process.getuid?.() !== 0 && "only root can create a jail";
const LIMIT = { timeoutMs: 60_000 };
const dir = mkdtempSync("/var/tmp/roost-jail-");
t.teardown(() => rmSync(dir, { recursive: true }));
const secret = join(dir, "secret");
writeFileSync(secret, "key", { mode: 0o644 });
process.env["ROOST_TEST_SECRET"] = "key";

async function sh(script: string, confinement: AnyConfinement = {}): Promise<string> {
  return (await runProgram("sh", ["-c", script], { ...LIMIT, ...(confinement as object) })).stdout.trim();
}

/** Prints each thing that it could do. */
const ATTACKS = [
  `cat ${secret}`,
  `cat /proc/${process.pid}/root${secret}`,
  `cat /proc/${process.pid}/environ`,
  "cat /etc/shadow",
  "touch /usr/roost-test",
  "touch /etc/ssl/certs/roost-test",
  "printenv ROOST_TEST_SECRET",
]
  .map((step) => `${step} > /dev/null 2>&1 && echo '${step}'`)
  .join("\n");

function listCapabilities(dump: string): string[] {
  return (/^Capability bounding set: (.*)$/m.exec(dump)?.[1] ?? "").split(",").filter((name) => name !== "[none]");
}

await t.test("each row gets what it declares, and nothing else", { skip }, async (t) => {
  const ownCapabilities = listCapabilities((await runUnconfined("setpriv", ["--dump"], LIMIT)).stdout);
  const ownInterfaces = await runUnconfined("sh", ["-c", "ip -o link show up | grep -c LOOPBACK"], { ...LIMIT, okExitCodes: [0, 1] });
  const rows: [string, Privileges | undefined][] = [["no row", undefined], ...Object.entries(PRIVILEGES)];
  for (const [name, privileges] of rows) {
    if (privileges?.unconfined !== undefined) continue;
    const grants: Partial<Confined> = privileges ?? {};
    const run = (script: string): Promise<string> => sh(script, privileges && { privileges });
    const dump = await run("setpriv --dump");
    const uid = Number(/^uid: (\d+)/.exec(dump)?.[1]);
    t.same(
      {
        isRoot: uid === 0,
        hasOwnUser: uid > FIRST_JAIL_UID,
        capabilities: listCapabilities(dump).toSorted(),
        canGainMore: !dump.includes("no_new_privs: 1"),
        loopbacks: await run("ip -o link show up | grep -c LOOPBACK || :"),
        attacks: await run(`${ATTACKS}\ntrue`),
      },
      {
        isRoot: grants.root !== undefined,
        hasOwnUser: grants.root === undefined,
        capabilities: ownCapabilities.filter((one) => one in (grants.capabilities ?? {})).toSorted(),
        canGainMore: false,
        loopbacks: grants.network === undefined ? "0" : ownInterfaces.stdout.trim(),
        attacks: "",
      },
      name,
    );
  }
});

await t.test("two programs are different users, and share no temporary files", { skip }, async (t) => {
  const script = "ls /tmp; touch /tmp/mine; id -u";
  const users = await Promise.all([sh(script), sh(script)]);
  t.match(users, [/^\d+$/, /^\d+$/]);
  t.not(users[0], users[1]);
  t.notOk(existsSync("/tmp/mine"));
  await t.rejects(sh(`kill -0 ${process.pid}`), /not permitted/);
});

await t.test("two programs with user ID 0 cannot take each other's files, even before Linux 6.12", { skip }, async (t) => {
  const privileges = PRIVILEGES.volumeTool;
  const stop = new AbortController();
  const started = Promise.withResolvers<string>();
  const ended = t.rejects(
    runProgram("sh", ["-c", "echo $$; exec sleep 100"], { ...({ privileges } as object), signal: stop.signal, onOutput: started.resolve }),
  );
  // pidfd_getfd(2) needs the same permission as tracing.
  const steal = `print syscall(438, syscall(434, ${await started.promise}, 0), 1, 0) < 0 ? $! : "stolen"`;
  const [program, ...args] = confine(["perl", "-e", steal], { privileges }).command;
  const { stdout } = await runUnconfined(
    program,
    args.filter((word) => word !== "scope:own"),
    LIMIT,
  );
  t.equal(stdout, "Operation not permitted");
  stop.abort();
  await ended;
  t.equal(await sh(`mkdir /tmp/a; echo kept >/tmp/file; ln /tmp/file /tmp/a/; cat /tmp/a/file`, { privileges }), "kept");
});

await t.test("a program gets the files of its operation, but no link leads out of them", { skip }, async (t) => {
  const own = join(dir, "own");
  mkdirSync(own, { mode: 0o700 });
  symlinkSync(secret, join(own, "link"));
  const privileges = PRIVILEGES.acmeClient;
  await sh(`echo done > ${own}/result; ! cat ${own}/link; ! cat ${own}/../secret`, { privileges, files: { trusted: [own] } });
  t.equal(readFileSync(join(own, "result"), "utf8"), "done\n");
  await t.rejects(sh(`echo > ${own}/result`, { privileges, files: { trustedReadOnly: [own] } }), /Read-only file system/);
  await t.rejects(sh("true", { privileges, files: { read: [join(own, "link")] } }), /is reached through a symbolic link/);
});

await t.test("a tool does not get what a link in place of an export's socket leads to", { skip }, async (t) => {
  const socket = join(dir, "nbd");
  const link = join(dir, "forged");
  await using server = createServer().listen(socket);
  await once(server, "listening");
  symlinkSync(socket, link);
  const share = (socketPath: string): Promise<string> =>
    sh(`test -S ${socketPath}`, confineTool({ read: [{ kind: "nbd", socketPath, exportName: "disk" }] }));
  await share(socket);
  await t.rejects(share(link), /forged is not a socket/);
});

await t.test("a file that an inherited variable names is readable", { skip }, async (t) => {
  process.env["LEGO_CA_CERTIFICATES"] = secret;
  t.teardown(() => delete process.env["LEGO_CA_CERTIFICATES"]);
  t.equal(await sh('cat "$LEGO_CA_CERTIFICATES"', { privileges: PRIVILEGES.acmeClient }), "key");
});

await t.test("a jail that cannot be set up is a failure, whatever exit codes the caller accepts", { skip }, async (t) => {
  const okExitCodes = Array.from({ length: 256 }, (_, code) => code);
  const options = { ...LIMIT, okExitCodes, privileges: PRIVILEGES.volumeTool, files: { read: [join(dir, "missing")] } };
  await t.rejects(runProgram("sync", [], options), /jail: \S+missing/);
});

await t.test("a row that is not in the table is refused", async (t) => {
  await t.rejects(sh("true", { privileges: { ...PRIVILEGES.acmeClient } }), /not a row of the table/);
});

await t.test("a program behind a link is shared like any other", { skip }, async (t) => {
  const path = join(dir, "program");
  symlinkSync("/usr/bin/echo", path);
  const files = { trustedReadOnly: [path, "/usr/bin/sh", "/usr/bin/awk"] };
  t.equal(await sh(`${path} a | awk 1`, { privileges: PRIVILEGES.fenceAgent, files }), "a");

  mkdirSync(join(dir, "settings"));
  mkdirSync(join(dir, "elsewhere"));
  symlinkSync(join(dir, "elsewhere"), join(dir, "settings", "state"));
  const nested = { trustedReadOnly: [join(dir, "settings")], trusted: [join(dir, "settings", "state")] };
  await sh(`touch ${dir}/settings/state/mark`, { privileges: PRIVILEGES.fenceAgent, files: nested });
  t.ok(existsSync(join(dir, "elsewhere", "mark")), "also inside a directory that is shared too");
});

await t.test("a jail holds on to none of the host's other mounts", { skip }, async (t) => {
  const mountPoint = join(dir, "mounted");
  mkdirSync(mountPoint);
  await runUnconfined("mount", ["-t", "tmpfs", "none", mountPoint], LIMIT);
  const stop = new AbortController();
  const started = Promise.withResolvers<string>();
  const ended = t.rejects(runProgram("sh", ["-c", "echo $$; exec sleep 100"], { signal: stop.signal, onOutput: started.resolve }));
  const namespace = `--mount=/proc/${(await started.promise).trim()}/ns/mnt`;
  // Entering the namespace leads to its own root, outside the chroot. The host's tree must not be there any more.
  const enter = runUnconfined("nsenter", [namespace, "/usr/bin/test", "-d", mountPoint], LIMIT);
  await t.rejects(enter);
  stop.abort();
  await ended;
  await runUnconfined("umount", [mountPoint], LIMIT);
});

await t.test("the program keeps the PID, so that signals reach it", { skip }, async (t) => {
  const stop = new AbortController();
  let program = "";
  const onOutput = (pid: string): void => {
    program = readlinkSync(`/proc/${pid.trim()}/exe`);
    t.match(readFileSync(`/proc/${pid.trim()}/status`, "utf8"), `PPid:\t${process.pid}\n`);
    stop.abort();
  };
  await t.rejects(runProgram("bash", ["-c", "echo $$; sleep 100; true"], { signal: stop.signal, onOutput }));
  t.match(program, /\/bash$/);
});

await t.test("a program inherits no open file, although LevelDB does not close its own on exec", { skip }, async (t) => {
  await using db = new Level(join(dir, "state"));
  await db.put("key", "value");
  const listOpen = `perl -MPOSIX -e 'print join(" ", grep { POSIX::fstat($_) } 0 .. 255)'`;
  t.not((await runUnconfined("sh", ["-c", listOpen], LIMIT)).stdout, "0 1 2", "outside the jail, it does");
  t.equal(await sh(listOpen), "0 1 2");
});
