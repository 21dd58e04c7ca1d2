/** Plugins that misbehave, and the probe and transfer plugins. */
import { chmod, mkdir, mkdtemp, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { runProbes } from "../../../src/agent/node/custom-probes.ts";
import { transferImage } from "../../../src/agent/node/plugins.ts";
import { readStartTicks } from "../../../src/base/process/pid.ts";
import { errorWith } from "../../support/messages.ts";
import { waitUntil } from "../../../src/hypervisor/contract/cases.ts";
import { Plugin, requireTrustedProgram } from "../../../src/hypervisor/script/plugin.ts";

const dir = await mkdtemp(join(tmpdir(), "roost-plugin-"));
t.teardown(() => rm(dir, { recursive: true, force: true }));

async function writePlugin(name: string, body: string): Promise<string> {
  await writeFile(join(dir, name), `#!/bin/sh\n${body}\n`, { mode: 0o755 });
  return join(dir, name);
}

const COMPUTE = { kind: "compute" } as const;
const reply = (id: number, result: object): string => `read -r request; printf '%s\\n' '${JSON.stringify({ id, result })}'`;
const hello = (more: object): string => reply(1, { protocol: 1, name: "test", version: "1", ...more });

t.test("a plugin that breaks the protocol is killed, and the error says why", async (t) => {
  const cases: [string, RegExp][] = [
    ["echo 'no module named x' >&2; exit 1", /plugin p0 exited: no module named x/],
    ["printf 'hi \\033[2J\\n'; sleep 100", /printed something other than a response: "hi ␛\[2J"/],
    ["echo null; sleep 100", /printed something other than a response/],
    [`${reply(7, {})}; sleep 100`, /printed something other than a response/],
    ["tr '\\0' x < /dev/zero", /a line of more than 1048576 characters/],
    [`${hello({ name: 5 })}; sleep 100`, /invalid response to `hello`: result.name: expected a string/],
    [`${hello({ protocol: 2 })}; sleep 100`, /uses protocol version 2, but this version of roost supports 1/],
  ];
  for (const [i, [body, expected]] of cases.entries()) {
    using plugin = await Plugin.start(await writePlugin(`p${i}`, body), COMPUTE);
    await t.rejects(plugin.hello({}, 60_000), expected, body);
    t.ok(plugin.ended.aborted);
    await waitUntil("its exit", () => readStartTicks(plugin.pid!) === null);
  }
});

t.test("a timeout kills the plugin and its children, and fails the other calls", async (t) => {
  using plugin = await Plugin.start(await writePlugin("hang", `sleep 100 & echo $! > ${dir}/child; ${hello({})}; yes >&2`), COMPUTE);
  await plugin.hello({}, 60_000);
  const other = t.rejects(plugin.call("list", {}, { timeoutMs: 60_000 }), /was killed: `probe` of plugin hang timed out/);
  await t.rejects(plugin.call("probe", {}, { timeoutMs: 50 }), /timed out after/);
  await other;
  const child = (await readFile(join(dir, "child"), "utf8")).trim();
  await waitUntil("the child's exit", async () => !/\) [RS] /.test(await readFile(`/proc/${child}/stat`, "utf8").catch(() => "")));
});

t.test("a program that another user could replace is refused", async (t) => {
  const program = await writePlugin("loose", "");
  await chmod(program, 0o775);
  await t.rejects(Plugin.start(program, COMPUTE), /writable by other users/);
  await chmod(program, 0o644);
  await t.rejects(Plugin.start(program, COMPUTE), /not an executable file/);
  await t.rejects(Plugin.start(join(dir, "none"), COMPUTE), /does not exist/);
  await mkdir(join(dir, "open"));
  await symlink(await writePlugin("open/inner", ""), join(dir, "link"));
  await chmod(join(dir, "open"), 0o777);
  await t.rejects(Plugin.start(join(dir, "link"), COMPUTE), /because \S+\/open is writable by other users/);
  await chmod(join(dir, "open"), 0o1777);
  await t.resolves(requireTrustedProgram(join(dir, "link")), "others cannot replace a file in a sticky directory");
});

t.test("probe plugins share the values and limits of the probes directory", async (t) => {
  await mkdir(join(dir, "probes"));
  await writePlugin("probes/rack", "echo RACK=7");
  const example = await writePlugin("gpu", await readFile(join(import.meta.dirname, "../../../examples/plugins/gpu-probe.sh"), "utf8"));
  const values = { RACK: "8", NOTE: "a\nFORGED=1" };
  const twin = await writePlugin("twin", `${hello({ probe: true, schemes: ["s3", "no way"] })}; ${reply(2, { values })}; cat`);
  const found = await runProbes(join(dir, "probes"), { timeoutMs: 60_000, bytes: 1_000 }, [example, twin, join(dir, "none")]);
  t.same(Object.keys(found.values), ["GPUS", "NOTE", "RACK"]);
  t.match(found.problems, [/twin: .*RACK was already set by rack/]);
  t.match(found.plugins, [
    { name: "gpu", probe: true, problem: /^$/ },
    { name: "twin", schemes: { length: 1, 0: "s3" } },
    { name: "none", problem: /does not exist/ },
  ]);
});

t.test("a transfer goes to the plugin with the URL's scheme, and stops when it is cancelled", async (t) => {
  const path = join(dir, "image");
  const never = new AbortController().signal;
  const s3 = await writePlugin("s3", `${hello({ schemes: ["s3"] })}; ${reply(2, {})}; cat`);
  const slow = await writePlugin("slow", `${hello({ schemes: ["slow"] })}; read -r request; echo "$request" > ${path}; cat`);
  const programs = [join(dir, "none"), slow, s3];
  await writeFile(path, "");
  await t.resolves(transferImage(programs, "S3://bucket/a", path, never));
  await t.rejects(transferImage(programs, "gs://bucket/a", path, never), errorWith("no-plugin", "gs", "; plugin", "does not exist"));
  const cancel = new AbortController();
  const running = transferImage(programs, "slow://a", path, cancel.signal);
  await waitUntil("the request", async () => (await readFile(path, "utf8").catch(() => "")).includes('"url":"slow://a"'));
  cancel.abort(new Error("cancelled"));
  await t.rejects(running, /cancelled/);
});
