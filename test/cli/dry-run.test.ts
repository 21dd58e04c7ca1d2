/** No command and no API method changes anything in a dry run. */
// @slow
import type { Command } from "commander";
import t from "tap";
import { SUMMARIES_BY_METHOD } from "../../src/api/dry-run-summaries.ts";
import { METHODS, findMethodRule, supportsDryRun } from "../../src/api/methods.ts";
import { createClient } from "../../src/base/rpc/client.ts";
import { NO_DRY_RUN } from "../../src/cli/dry-run.ts";
import { buildProgram } from "../../src/cli/program.ts";
import { encodeRequest, getMethodTypes } from "../../src/base/rpc/json.ts";
import { cliHost, listCommands, startFakeAgents } from "../support/api/cli.ts";

const host = await cliHost(3);
t.teardown(() => host.close());
const { server, store } = host.cluster;
const LIMITS = { timeoutMs: 5_000 };

host.files.set("web.yaml", "name: web\ncpus: 1\nmemory: 256MiB\n");
host.files.set("db.yaml", "name: db\ncpus: 1\nmemory: 256MiB\n");
host.files.set("key.pub", "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl ann\n");
host.files.set("-", "a long enough secret\n");
const agents = startFakeAgents(host.cluster);
for (const line of [
  "vm create -f web.yaml --wait",
  "user create boss --role admin",
  "user create ann --role viewer",
  "node fencing set n2 --agent fence_dummy",
]) {
  const { code, err } = await host.run(line.split(" "));
  if (code !== 0) throw new Error(`${line}: ${err}`);
}
await agents.quiet();
agents();

const sideEffects: string[] = [];
const record = (name: string) => (): never => {
  sideEffects.push(name);
  throw new Error(`${name} was called`);
};
Object.assign(server.subsystems, {
  daemon: { ...server.subsystems.daemon, readdress: record("daemon.readdress"), stop: record("daemon.stop") },
  external: { ...server.subsystems.external, sendAlert: record("external.sendAlert") },
  volumes: { ...server.subsystems.volumes, upload: record("volumes.upload") },
  fencing: { ...server.subsystems.fencing, power: record("fencing.power") },
  guests: { get: record("guests.of") },
  upgrades: { ...server.subsystems.upgrades, receive: record("upgrades.receive"), begin: record("upgrades.begin") },
});
server.localAudit.add = record("notes.add");

/** Recover, rejoin and restore only read while `yes` is false. */
const hostChanges = (): unknown[] => host.handled.filter(([, options]) => (options as { yes?: boolean } | undefined)?.yes !== false);
const snapshot = (): string => JSON.stringify([store.state.index, [...store.state.rows()], [...host.files], hostChanges(), sideEffects]);

/** By the name of an argument or a request field. Anything else is "x". */
const VALUES: Readonly<Record<string, string>> = { vm: "web", node: "n2", user: "ann", pool: "default", file: "db.yaml" };

/** Arguments with which the dry run must succeed, and what it must print. Other commands get VALUES, and may be refused. */
const EXAMPLES: Readonly<Record<string, [string, RegExp]>> = {
  up: ["", /^Would start the agent/],
  install: ["", /^Would install roost/],
  down: ["", /^Would stop the agent/],
  upgrade: ["new --all", /^Would upgrade n\d, n\d, n\d, in this order/],
  "state backup": ["out", /^Would write out/],
  "cluster recover": ["--yes", /^With `--yes`/m],
  "cluster shutdown": ["", /shut/],
  "cluster verify": ["", /^Would compare the cluster state/],
  "node disable": ["n2", /^Would stop placing new VMs on node n2$/m],
  "node enable": ["n2", /^Nothing would change\n$/],
  "vdc set": ["default --max-vms 5", /^Would update vdc default: set “[^”]+” to 5\n$/],
  "node drain": ["n1 --wait", /^VM +ACTION.*\nweb +blocked/],
  "node fencing test": ["n2", /^Would query the fence devices/],
  "node set": ["n2 --address 10.0.0.9", /^Would change the address of n2/],
  "node delete": ["n3", /n3/],
  "token create": ["", /^Would create a join token$/m],
  "vm create": ["-f db.yaml --wait", /^NAME.*\ndb /],
  "vm apply": ["-f db.yaml", /^db: would be created/],
  "vm set": ["web --cpus 2", /^web: would be updated\n {2}cpus: 1 → 2/],
  "vm rename": ["web www", /www/],
  "vm stop": ["web --wait", /^web would stop$/m],
  "vm delete": ["web --wait", /^web would be force stopped and deleted$/m],
  "settings set": ["scheduler.enabled off", /scheduler\.enabled/],
  "user delete": ["ann", /ann/],
  "user token create": ["ci --user ann", /ann/],
  "context create": ["--user ann", /^Would sign a certificate/],
};

function guessArguments({ registeredArguments, options }: Command): string[] {
  const valueOf = (name: string): string => VALUES[name] ?? "x";
  return [
    ...registeredArguments.map((argument) => valueOf(argument.name())),
    ...options.filter(({ mandatory }) => mandatory).flatMap((option) => [option.long ?? "", valueOf(option.name())]),
  ];
}

t.test("every command that changes something has --dry-run, and then changes nothing", async (t) => {
  const commands = new Map(listCommands(await buildProgram({ io: host.io, handlers: {} as never, listDir: async () => [] })));
  t.same(
    [...NO_DRY_RUN, ...Object.keys(EXAMPLES)].filter((name) => !commands.has(name)),
    [],
  );
  for (const [name, command] of commands) {
    if (!command.options.some(({ long }) => long === "--dry-run")) continue;
    const [line, expected] = EXAMPLES[name] ?? [guessArguments(command).join(" ")];
    const before = snapshot();
    const { code, out, err } = await host.run(`${name} ${line} --dry-run`.split(/ +/), { run: record("run") });
    t.ok(snapshot() === before, `${name} changes nothing`);
    t.notMatch(err, /bug/, name);
    if (expected !== undefined) t.match({ code, out, err }, { code: 0, out: expected }, name);
  }
});

t.test("every method that changes something has a dry run, and then changes nothing", async (t) => {
  const client = createClient({ endpoints: [host.socket] });
  t.teardown(() => client.close());
  const paths = Object.entries(METHODS).flatMap(([service, all]) => Object.keys(all).map((name) => `/roost.v1.${service}/${name}`));
  for (const method of paths) {
    if (findMethodRule(method)?.rest?.startsWith("GET ")) t.notOk(supportsDryRun(method), `${method} is known to be a read`);
    const name = method.split("/")[2]!;
    t.equal(SUMMARIES_BY_METHOD.has(name), supportsDryRun(method) && !name.startsWith("Connect"), `${name} has a summary if it needs one`);
    const type = getMethodTypes(method).request;
    const texts = type.fieldsArray.filter((field) => field.type === "string" && !field.repeated && field.name in VALUES);
    const request = encodeRequest(type, Object.fromEntries(texts.map(({ name }) => [name, VALUES[name]])), "body");
    const before = snapshot();
    const error = await client.call("DryRunService", "DryRun", { method, request }, LIMITS).then(() => "", String);
    t.ok(snapshot() === before, `${method} changes nothing`);
    t.equal(error.includes("does not support dry runs"), !supportsDryRun(method) || method.endsWith("/ConnectVm"), `${method}: ${error}`);
  }
});

t.test("--plan is an alias, a refusal keeps its exit code, and -o json prints what REST returns", async (t) => {
  const { code, out } = await host.run(["vm", "stop", "web", "--plan", "-o", "json"]);
  t.equal(code, 0);
  t.match(JSON.parse(out), [{ response: { vm: { desired: "off" } }, effects: [{ vms: ["web"], action: "stop" }], skipped: [] }]);
  t.match(await host.run(["node", "label", "n9", "a=b", "--dry-run"]), { code: 3, out: /^$/ });
  t.match(await host.run(["vm", "show", "web"]), { out: /running/ });
});

t.test("it notices that the output file already exists", async (t) => {
  const path = `${t.testdir({ taken: "" })}/taken`;
  t.match(await host.run(["state", "backup", path, "--dry-run"]), { err: /already exists/, out: /^$/ });
});
