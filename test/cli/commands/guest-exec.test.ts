/** `roost vm exec` and `roost vm cp`: permissions, limits, and a guest agent that fails at the worst moment. */
import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { GuestManager } from "../../../src/agent/guest-agents/guests.ts";
import { execGuest } from "../../../src/api/vm/guest-exec.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { denied } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { Io } from "../../../src/cli/io.ts";
import { createFile, statFile, streamFile } from "../../../src/cli/process-io.ts";
import { type AgentCommand, GuestAgentError, type GuestAgents } from "../../../src/hypervisor/guest-agents.ts";
import type { Grants } from "../../../src/model/access/rbac.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { GuestPrograms } from "../../support/fakes/guest-programs.ts";
import { errorWith } from "../../support/messages.ts";
import { authorize } from "../../../src/api/auth/authorize.ts";

const host = await cliHost();
t.teardown(() => host.close());
const { cluster } = host;
const { server, store } = cluster;
t.teardown(startFakeAgents(cluster));
host.files.set("vm.yaml", "name: web\ncpus: 1\nmemory: 128MiB\nnics: []\n");
await host.run(["vm", "create", "-f", "vm.yaml", "--wait"]);
const node = store.state.nodes.get(server.nodeId)!;
store.state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, driver: "libvirt" } } });

const guest = new GuestPrograms();
/** Each fails the next command of its name once. */
let faults: { execute: string; error: GuestAgentError }[] = [];
async function run(_ref: unknown, command: AgentCommand): Promise<unknown> {
  const fault = faults[0]?.execute === command.execute ? faults.shift() : undefined;
  if (fault === undefined) return guest.answer(command);
  // Only its answer is lost.
  if (fault.error.trouble === "silent") guest.answer(command);
  throw fault.error;
}
const agents = { run, isQuiesced: async () => false } as Partial<GuestAgents> as GuestAgents;
const propose = (): never => t.fail("nothing is proposed") as never;
server.subsystems.guests = new GuestManager(node.id, { agents, view: () => store.view(), propose, clock: systemClock, log: silentLogger });

async function roost(line: string, input: Buffer = Buffer.alloc(0), changes: Partial<Io> = {}) {
  const parts: Uint8Array[] = [];
  const raw = { ...host.io.raw, write: async (bytes: Uint8Array) => void parts.push(bytes) };
  raw.input = async function* () {
    yield input;
  };
  return { ...(await host.run(line.split(" "), { raw, createFile, statFile, streamFile, ...changes })), bytes: Buffer.concat(parts) };
}

t.test("binary input and output, exit codes and limits", async (t) => {
  const secret = Buffer.concat([Buffer.from("sesame"), randomBytes(1_000)]);
  t.same((await roost("vm exec web -- cat -", secret)).bytes, secret);
  t.equal((await roost("vm exec web -n cat", secret)).bytes.length, 0);
  for (const option of ["-h", "-n", "--data x", "-o json"])
    t.match(await roost(`vm exec web cat ${option}`), { code: 2, err: /option of roost or of the guest/ }, `${option} is not swallowed`);
  t.equal((await roost("vm exec web exit 3")).code, 3);
  t.equal((await roost("vm exec web exit 256")).code, 255);
  t.match(await roost("vm exec web cat", Buffer.alloc(2 ** 20 + 1)), { code: 2, err: /at most 96 KiB/ });
  t.match(await roost("vm exec web --time-limit 2h cat"), { code: 2, err: /--time-limit: expected 1s to 1h/ });
  const entries = await server.localAudit.read();
  t.match(entries.slice(0, 2), [
    { action: "ExecGuest", subject: "web: cat -", done: "started" },
    { action: "ExecGuest", subject: "web: cat -", done: "exit code 0" },
  ]);
  t.notMatch(JSON.stringify(entries), /sesame/);
  guest.started.length = 0;
  t.match(await roost("vm exec web --dry-run reboot"), { code: 0, out: "Would run reboot in VM web\n" });
  t.same(guest.started, []);
});

t.test("a command waits for a frozen guest, and never runs twice", async (t) => {
  faults = [
    { execute: "guest-exec", error: new GuestAgentError("refused", "Command guest-exec has been disabled: the agent is in frozen state") },
  ];
  t.equal((await roost("vm exec web first")).code, 0);
  faults = [{ execute: "guest-exec", error: new GuestAgentError("silent") }];
  const sameRequest = { newId: () => "again@000001000000" };
  t.match((await roost("vm exec web second", undefined, sameRequest)).err, /not responding/);
  t.match((await roost("vm exec web second", undefined, sameRequest)).err, /already started/);
  t.same(guest.started, [["first"], ["second"]]);
  faults = [{ execute: "guest-exec", error: new GuestAgentError("refused", "Command guest-exec has been disabled") }];
  t.match(await roost("vm exec web third"), { code: 4, err: /does not allow guest-exec/ });
});

t.test("a copy survives a lost answer, and a failed one changes no file", async (t) => {
  const dir = t.testdir();
  const bytes = randomBytes(2 * 2 ** 20 + 5);
  writeFileSync(join(dir, "data"), bytes, { mode: 0o640 });
  faults = [{ execute: "guest-file-write", error: new GuestAgentError("silent") }];
  t.match((await roost(`vm cp ${dir}/data web:/srv/`)).out, /copied 2.0 MiB to web:\/srv\/data/);
  t.ok(guest.files.get("/srv/data")?.equals(bytes));
  faults = [{ execute: "guest-file-flush", error: new GuestAgentError("refused", "failed to flush file: No space left on device") }];
  t.match((await roost("vm cp - web:/srv/data", Buffer.from("x"))).err, /cannot write \/srv\/data in VM web: No space left/);
  writeFileSync(join(dir, "data"), "old");
  faults = [{ execute: "guest-file-read", error: new GuestAgentError("refused", "failed to read file: Input/output error") }];
  t.equal((await roost(`vm cp web:/srv/data ${dir}`)).code, 4);
  t.same([readdirSync(dir), readFileSync(join(dir, "data"), "utf8")], [["data"], "old"]);
  faults = [{ execute: "guest-file-read", error: new GuestAgentError("silent") }];
  t.equal((await roost(`vm cp web:/srv/data ${dir}`)).code, 0);
  t.ok(readFileSync(join(dir, "data")).equals(bytes));
  t.equal(statSync(join(dir, "data")).mode & 0o777, 0o640);
  t.same([[...guest.files.keys()], guest.handles.size], [["/srv/data"], 0]);
  t.match((await roost("vm cp web:/a web:/b")).err, /one local path and one VM:PATH/);
  t.match((await roost("vm cp web:data -")).err, /absolute path in the guest/);
  t.match((await roost(`vm cp ${dir} web:/srv/`)).err, /is a directory/);
});

t.test("a caller who has lost their access meanwhile gets no output", async (t) => {
  const request = { vm: "web", command: ["cat"], shell: false, stdin: Buffer.from("x"), timeLimitMs: 0, requestId: "" };
  const reauthenticate = (): never => {
    throw denied("credential-revoked", "revoked");
  };
  await t.rejects(execGuest(request, { ...cluster.as(), reauthenticate }), /revoked/);
});

t.test("a command does not wait forever for a migration", async (t) => {
  const request = { vm: "web", command: ["true"], shell: false, stdin: Buffer.alloc(0), timeLimitMs: 0, requestId: "" };
  const [vm] = store.state.vms.values();
  store.state.write({ table: "vms", key: vm!.id, row: { ...vm!, state: "migrating" } });
  t.teardown(() => store.state.write({ table: "vms", key: vm!.id, row: vm! }));
  let nowMs = 0;
  await t.rejects(execGuest(request, { ...cluster.as(), nowMs: () => (nowMs += 60_000) }), /VM web is still migrating/);
});

t.test("the setting vm.execRole decides who may", async (t) => {
  const request = { vm: "web", command: ["true"], shell: false, stdin: Buffer.alloc(0), timeLimitMs: 0, requestId: "" };
  const exec = (grants: Grants) => execGuest(request, cluster.as({ kind: "user", name: "ann", grants, endsMs: Infinity }));
  await t.rejects(exec({ role: "viewer" }), errorWith("role-required", "operator"));
  const user = { kind: "user", name: "ann", grants: { vdcs: { default: "user" } }, endsMs: Infinity } as const;
  for (const method of ["ExecGuest", "DownloadGuestFile", "UploadGuestFile"])
    t.throws(() => authorize(user, `/roost.v1.GuestService/${method}`, store.view()), errorWith("role-required", "operator"), method);
  await t.rejects(exec({ vdcs: { shop: "admin" } }), /VM "web" not found/);
  await t.resolves(exec({ vdcs: { default: "operator" } }));
  await roost("settings set vm.execRole admin");
  await t.rejects(exec({ role: "operator" }), errorWith("role-required", "admin"));
  await t.resolves(exec({ vdcs: { default: "admin" } }));
  await roost("settings set vm.execRole none");
  t.match((await roost("vm cp web:/srv/data -")).err, /is turned off for this cluster/);
});
