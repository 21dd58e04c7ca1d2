// @slow
import { chmodSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { agentFence, findAgent, validateAgentOptions, readMetadata, parseMetadata } from "../../src/fencing/fence-agent.ts";
import { PASSWORD, powerFenceContract } from "../contract/power-fence.ts";
import { fakeAgent } from "../support/fakes/fence-agent.ts";
import { errorWith } from "../support/messages.ts";

t.test("contract", (t) => {
  powerFenceContract(t, (t) => {
    const agent = fakeAgent();
    t.teardown(() => agent.remove());
    const open = async (password: string, plug: string) => {
      const program = await findAgent("fence_fake", ["/nowhere", agent.folder]);
      return agentFence(program, { plug, username: "roost", password }, ["password"]);
    };
    return Promise.resolve({
      open: (password) => open(password, agent.plug),
      openNowhere: () => open(PASSWORD, "/nowhere"),
      set: (power, fault) => agent.set(power, fault),
      power: () => agent.power(),
    });
  });
  t.end();
});

t.test("options are passed only on stdin, and the environment is not inherited", async (t) => {
  const agent = fakeAgent();
  t.teardown(() => agent.remove());
  const program = await findAgent("fence_fake", [agent.folder]);
  await agentFence(program, { plug: agent.plug, username: "u", password: PASSWORD }, ["password"]).off(new AbortController().signal);
  t.strictSame(agent.actions(), ["off"], "the agent would note arguments and variables");
});

t.test("options that the fence agent's metadata does not list are refused", async (t) => {
  const agent = fakeAgent();
  t.teardown(() => agent.remove());
  const metadata = await readMetadata(await findAgent("fence_fake", [agent.folder]), new AbortController().signal);
  t.ok(metadata.actions.includes("off"));
  t.strictSame(validateAgentOptions(metadata, ["plug", "username", "password"]), []);
  t.strictSame(validateAgentOptions(metadata, ["plugg", "username"]), [
    { field: "options.plugg", message: "not supported by this fence agent; did you mean plug?" },
    { field: "options.plug", message: "required by this fence agent" },
  ]);
  const program = join(agent.folder, "fence_odd");
  writeFileSync(program, "#!/bin/sh\necho '<resource-agent/>'\n");
  chmodSync(program, 0o755);
  await t.rejects(readMetadata({ name: "fence_odd", path: program }, new AbortController().signal), /without an `off` action/);
});

t.test("a fence agent that others can write to is not run, and a missing one is named", async (t) => {
  const agent = fakeAgent();
  t.teardown(() => agent.remove());
  chmodSync(join(agent.folder, "fence_fake"), 0o777);
  await t.rejects(findAgent("fence_fake", [agent.folder]), /is writable by users other than its owner/);
  await t.rejects(findAgent("fence_none", ["/nowhere"]), errorWith("program-not-installed", "fence_none", "/nowhere"));
});

t.test("a script that fails with the exit code for off proves nothing", async (t) => {
  const agent = fakeAgent();
  t.teardown(() => agent.remove());
  const readStatus = (script: string) => {
    const path = join(agent.folder, "fence_own");
    writeFileSync(path, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    return agentFence({ name: "fence_own", path }, { password: PASSWORD }, ["password"]).status(new AbortController().signal);
  };
  await t.rejects(readStatus(". /etc/no-such-settings"), /exited with code 2, but with an error: .*no-such-settings/);
  await t.rejects(readStatus(`echo ${PASSWORD} >&2; exit 2`), /error: \*\*\*$/);
  t.equal(await readStatus("echo 'the certificate is not verified' >&2; echo 'Status: OFF'; exit 2"), "off");
  t.equal(await readStatus("exit 2"), "off");
});

t.test("fabric fencing is no power-off", async (t) => {
  const actions = '<actions><action name="on" automatic="1"/><action name="off"/></actions>';
  t.throws(
    () => parseMetadata(`<resource-agent><parameters><parameter name="ip"/></parameters>${actions}</resource-agent>`),
    /disconnects a host/,
  );
});

t.test("a required option that was renamed is needed under only one of its names", async (t) => {
  const parameters = '<parameter name="ip" required="1" obsoletes="ipaddr"/><parameter name="ipaddr" required="1" deprecated="1"/>';
  const metadata = parseMetadata(
    `<resource-agent><parameters>${parameters}</parameters><actions><action name="off"/></actions></resource-agent>`,
  );
  for (const name of ["ip", "ipaddr"]) t.same(validateAgentOptions(metadata, [name]), []);
  t.same(validateAgentOptions(metadata, []), [{ field: "options.ip", message: "required by this fence agent" }]);
});
