import { execFileSync, spawnSync } from "node:child_process";
import t from "tap";
import { parse } from "yaml";
import { type ConfigKey, parseMemoryOption, resolveConfig } from "../../src/model/node/config.ts";
import { isPrintable } from "../../src/base/text/sanitize.ts";
import { RoostError } from "../../src/base/errors.ts";
import { bashScript, fishScript, listCompletionSpecs, zshScript } from "../../src/cli/completion.ts";
import { toExitCode } from "../../src/cli/exit.ts";
import { buildProgram } from "../../src/cli/program.ts";
import { readContextCertificate, type ContextFile } from "../../src/cli/client/context.ts";
import { formatTimeline } from "../../src/cli/output/failover-timeline.ts";
import { nodeRemovedError } from "../../src/model/node/node.ts";
import { type CliHost, cliHost, startFakeAgents } from "../support/api/cli.ts";
import { createPool } from "../support/cluster/commands.ts";

const A = "name: a\ncpus: 1\nmemory: 128MiB\n";

async function host(test: Pick<typeof t, "teardown">, nodes = 1): Promise<CliHost> {
  const made = await cliHost(nodes);
  test.teardown(() => made.close());
  return made;
}

t.test("-o json of lists is an array of API messages", async (t) => {
  const cli = await host(t);
  t.teardown(startFakeAgents(cli.cluster));
  cli.files.set("a.yaml", A);
  const created = await cli.run(["vm", "create", "-f", "a.yaml", "--wait", "-o", "json"]);
  t.equal(created.code, 0);
  const rows = JSON.parse((await cli.run(["vm", "list", "-o", "json"])).out) as Record<string, unknown>[];
  t.match(rows[0], { name: "a", state: "running", node: "n1", definition: { cpus: 1, memoryMib: 128 }, generation: 2 ** 32 + 1 });
  t.same((JSON.parse(created.out) as unknown[]).length, 1);
  t.same(JSON.parse((await cli.run(["-o", "json", "pool", "list"])).out), [], "the option may come first");
  const shown = JSON.parse((await cli.run(["vm", "show", "a", "-o", "json"])).out) as {
    definition: { memoryMib: number };
    history: unknown[];
  };
  t.equal(shown.definition.memoryMib, 128);
  t.ok(shown.history.length >= 4);
  const nodes = JSON.parse((await cli.run(["node", "list", "-o", "json"])).out) as Record<string, unknown>[];
  t.match(nodes[0], { name: "n1", state: "ready", vms: 1, zone: /^$/, pools: [] });
  for (const words of [["cluster", "show"], ["settings", "list"], ["token", "list"], ["ha", "show"], ["events"], ["config", "show"]]) {
    JSON.parse((await cli.run([...words, "-o", "json"])).out);
    t.equal((await cli.run([...words, "-o", "yaml"])).code, 0, words.join(" "));
  }
});

t.test("an exported VM can be created again unchanged", async (t) => {
  const cli = await host(t);
  cli.files.set("a.yaml", `${A}nics: [{bridge: br0}]\nlabels: {tier: x}\n---\n${A.replace("name: a", "name: b")}`);
  t.equal((await cli.run(["vm", "create", "-f", "a.yaml", "--stopped"])).code, 0);
  const before = await cli.run(["vm", "export", "a", "b"]);
  await cli.run(["vm", "delete", "a", "b"]);
  cli.files.set("-", before.out);
  t.equal((await cli.run(["vm", "create", "-f", "-", "--stopped"])).code, 0);
  t.equal((await cli.run(["vm", "export", "a", "b"])).out, before.out);
});

t.test("exit codes", async (t) => {
  const cli = await host(t);
  cli.files.set("a.yaml", A);
  t.equal((await cli.run(["vm", "create", "-f", "a.yaml", "--hold"])).code, 0);
  const cases: [number, string[]][] = [
    [2, []],
    [2, ["nonsense"]],
    [2, ["vm", "list", "--bogus"]],
    [0, ["--version"]],
    [0, ["vm", "--help"]],
    [3, ["vm", "show", "x"]],
    [4, ["vm", "create", "-f", "a.yaml"]],
    [4, ["settings", "set", "ha.claimMs", "1000"]],
    [6, ["vm", "start", "a", "--wait", "--timeout", "1s"]],
  ];
  for (const [code, words] of cases) t.equal((await cli.run(words, { nowMs: () => Date.now() })).code, code, words.join(" "));
  t.equal((await cli.run(["vm", "list"], { env: { ROOST_SOCKET: `${cli.folder}/none.sock` } })).code, 5, "nobody there");
  t.equal(toExitCode(nodeRemovedError("n9", "a test")), 4, "somebody there, for whom trying again is no use");
  t.equal((await cli.run(["down"], { env: { ROOST_CONTEXT: "x.yaml" } })).code, 4, "down is for this host only");
});

t.test("--wait reports when the VM does not reach the requested state", async (t) => {
  const cli = await host(t);
  const stop = startFakeAgents(cli.cluster);
  cli.files.set("a.yaml", A);
  await cli.run(["vm", "create", "-f", "a.yaml", "--wait"]);
  stop();
  // The guest is asked to shut down, but somebody starts it again meanwhile.
  const { store } = cli.cluster;
  const waiting = cli.run(["vm", "stop", "a", "--wait"]);
  await new Promise<void>((resolve) => {
    const off = store.subscribe(({ events }) => {
      if (!events.some((event) => event.kind === "vm.desired")) return;
      off();
      resolve();
    });
  });
  const vm = [...store.view().vms.values()][0];
  if (vm?.claim === null || vm === undefined) throw new Error("no claim");
  const report = { type: "vm.report", vmId: vm.id, nodeId: vm.claim.nodeId, generation: vm.claim.generation } as const;
  await store.propose({ ...report, observed: { kind: "gone", cause: "shutdown", detail: "" } }, { actor: "node" });
  t.equal((await waiting).code, 0);
});

t.test("events --follow and vm watch print one object a line until they are interrupted", async (t) => {
  const cli = await host(t);
  cli.files.set("a.yaml", A);
  await cli.run(["vm", "create", "-f", "a.yaml", "--hold"]);
  const { store } = cli.cluster;
  const id = store.view().vmIdByName.get("a") ?? "";
  const revision = store.view().index;
  for (const words of [
    ["events", "--follow", "--from-revision", String(revision)],
    ["vm", "watch", "a"],
  ]) {
    const abort = new AbortController();
    const lines: string[] = [];
    const ran = cli.run([...words, "-o", "json"], {
      signal: abort.signal,
      out: (text) => {
        lines.push(text);
        if (lines.length === 1)
          void store.propose(
            { type: "vm.desire", vmId: id, action: words[0] === "vm" ? "deploy" : "shutdown", nodeId: null },
            { actor: "test" },
          );
        if (lines.length === 2) abort.abort();
      },
    });
    t.equal((await ran).code, 130, words.join(" "));
    for (const line of lines) t.type(JSON.parse(line), "object");
    await store.propose({ type: "vm.desire", vmId: id, action: "start", nodeId: null }, { actor: "test" }).catch(() => {});
    await store.propose({ type: "vm.desire", vmId: id, action: "shutdown", nodeId: null }, { actor: "test" }).catch(() => {});
  }
});

t.test("vm watch prints a line only when the status changes", async (t) => {
  const cli = await host(t);
  cli.files.set("a.yaml", A);
  await cli.run(["vm", "create", "-f", "a.yaml", "--stopped"]);
  const lines: string[] = [];
  const started = Promise.withResolvers<void>();
  const out = (text: string): void => {
    lines.push(text.trim().split("  ").at(-1) ?? "");
    started.resolve();
  };
  const watching = cli.run(["vm", "watch", "a"], { out });
  await started.promise;
  for (const words of ["protect a", "unprotect a", "delete a --yes"]) await cli.run(["vm", ...words.split(" ")]);
  await watching;
  t.same(lines, ["stopped", "deleted"]);
});

t.test("a context file is found by flag, environment and name", async (t) => {
  const cli = await host(t);
  const issued = await cli.run(["context", "create", "--endpoint", "127.0.0.1:1"]);
  t.equal(issued.code, 0);
  const path = `${cli.folder}/.config/roost/lab.yaml`;
  cli.files.set(path, issued.out);
  t.equal((await cli.run(["context", "use", "lab"])).code, 0);
  t.match((await cli.run(["context", "list"])).out, /^lab {3}yes {6}in 364d23h {2}127\.0\.0\.1:1$/m);
  // The context is used, because its endpoint is what cannot be reached.
  t.match(await cli.run(["vm", "list"], { env: {} }), { code: 5, err: /127\.0\.0\.1:1/ });
  t.equal((await cli.run(["vm", "list", "--socket", cli.socket], { env: { ROOST_CONTEXT: "lab" } })).code, 0, "--socket is strongest");
  t.match(await cli.run(["vm", "list", "--context", path]), { code: 5, err: /127\.0\.0\.1:1/ });
  t.match(await cli.run(["vm", "list"], { env: { ROOST_CONTEXT: "lab" } }), { code: 5, err: /127\.0\.0\.1:1/ });
  t.equal((await cli.run(["vm", "list"])).code, 0, "ROOST_SOCKET is stronger than `context use`");
  t.equal((await cli.run(["vm", "list", "--data", cli.folder], { env: { ROOST_CONTEXT: "lab" } })).code, 0, "as `roost up` takes it");
  t.match(await cli.run(["vm", "list", "--data", "/none"]), { code: 5, err: /^error: \/none\/roost.sock/ });

  const short = await cli.run(["context", "create", "--user", "anna", "--ttl", "10d", "--endpoint", "127.0.0.1:1"]);
  cli.files.set("/x/short.yaml", short.out);
  t.match(await cli.run(["vm", "list", "--context", "/x/short.yaml"]), {
    code: 5,
    err: /^warning: the certificate in \/x\/short.yaml expires in 9d23h; renew it before then with `roost context create --user anna`/,
  });
  const { user, endsMs } = (await readContextCertificate(parse(short.out) as ContextFile))!;
  t.equal(user, "anna");
  const late = await cli.run(["vm", "list", "--context", "/x/short.yaml"], { nowMs: () => endsMs + 3 * 86_400_000 });
  t.match(late, { code: 7, err: /expired 3d ago, according to this machine's clock[^]*roost context create --user anna/ });

  cli.files.set("/x/bad.yaml", "endpoints: []");
  t.match(await cli.run(["vm", "list", "--context", "/x/bad.yaml"]), { code: 2, err: /not a context file/ });
});

t.test("daemon commands get all of their arguments", async (t) => {
  const cli = await host(t);
  await cli.run(["up", "--data", "/d", "--name", "n1", "--listen", "10.0.0.1:1234", "--foreground", "--cluster-name", "lab"]);
  cli.files.set("-", "roost1.abc\n");
  await cli.run(["join", "--data", "/d", "--config", "/c.yaml"]);
  await cli.run(["keeper", "--fd", "3", "x"]);
  await cli.run(["scheduler", "explain", "--cluster", "c", "--request", "r", "--vm", "a", "--why-not", "n2"]);
  t.same(cli.handled, [
    ["up", { flags: { data: "/d", name: "n1", listen: "10.0.0.1:1234" }, configFile: null, foreground: true, clusterName: "lab" }],
    ["join", "roost1.abc", { flags: { data: "/d" }, configFile: "/c.yaml", foreground: false, witness: false, abandon: false }],
    ["keeper", ["--fd", "3", "x"]],
    ["explain", { cluster: "c", request: "r" }, { vm: "a", whyNot: "n2" }],
  ]);
});

t.test("a join token is accepted from every source but the command line", async (t) => {
  const cli = await host(t);
  const refused = await cli.run(["join", "roost1.abc"]);
  t.match(refused, { code: 2, err: /visible to every user on this host[^]*token delete[^]*--token-file FILE/ });
  t.match(await cli.run(["join"]), { code: 2, err: /no join token was given/ });
  t.same(cli.handled, []);
  cli.files.set("/t", " roost1.file\n");
  await cli.run(["join", "--token-file", "/t"]);
  const env = { ROOST_TOKEN: "roost1.env" };
  await cli.run(["join"], { env });
  t.same(env, {}, "the daemon that it starts does not inherit it");
  await cli.run(["join"], { askSecret: async (question) => (t.equal(question, "Join token: "), "roost1.typed") });
  cli.files.set("-", "roost1.stdin\n");
  await cli.run(["join", "--token-file", "-"], { env: { ROOST_TOKEN: "roost1.env" } });
  t.same(
    cli.handled.map(([, token]) => token),
    ["roost1.file", "roost1.env", "roost1.typed", "roost1.stdin"],
  );
});

t.test("untrusted text is printed on one line, without escape sequences", async (t) => {
  const cli = await host(t);
  const { store } = cli.cluster;
  // From before it was refused, or by a node that lies about itself.
  const path = "/srv/\u001B[2J\n2026-12-23 01:00:00Z  node.state  n9  removed";
  await store.propose(createPool({ id: "p", name: "odd", path, shared: true }), { actor: "user:\u202Enimda" });
  const shown = "/srv/␛[2J 2026-12-23 01:00:00Z  node.state  n9  removed";
  for (const words of [["pool", "list"], ["pool", "list", "-o", "wide"], ["events"]]) {
    const { out } = await cli.run(words);
    t.ok(out.includes(shown), words.join(" "));
    t.ok(out.split("\n").every(isPrintable));
    t.notMatch(out, /^2026-12-23 01:00:00Z/m);
  }
  const json = await cli.run(["pool", "list", "-o", "json"]);
  t.match(JSON.parse(json.out), [{ path }], "programs get it whole");
  const events = await cli.run(["events", "-o", "json"]);
  t.match(events.out, /\\u202enimda/);
});

t.test("no key is written to a file that others can read", async (t) => {
  const cli = await host(t);
  const isOpenToOthers = (): boolean => true;
  t.match(await cli.run(["context", "create"], { isWorldReadable: isOpenToOthers }), {
    code: 4,
    out: "",
    err: /world-readable[^]*--out FILE/,
  });
  t.match(await cli.run(["context", "create", "--endpoint", "127.0.0.1:1", "--out", "/x/lab.yaml"], { isWorldReadable: isOpenToOthers }), {
    code: 0,
    out: "",
  });
  t.match(cli.files.get("/x/lab.yaml"), /PRIVATE KEY/);
  t.match(await cli.run(["vm", "list", "--context", "/x/lab.yaml"], { isWorldReadable: isOpenToOthers }), {
    err: /^warning: other users .* `chmod 600 \/x\/lab.yaml`$/m,
  });
  t.match(await cli.run(["token", "create"], { isWorldReadable: isOpenToOthers }), {
    code: 0,
    err: /^warning: the output file is world-readable/m,
  });
});

t.test("down stops the local agent", async (t) => {
  const cli = await host(t);
  t.equal((await cli.run(["down", "--park", "2m"])).code, 0);
  t.equal((await cli.run(["down", "--no-park"])).code, 0);
  t.same(cli.cluster.stops, [
    { parkMs: 120_000, actor: "user:root@n1" },
    { parkMs: 0, actor: "user:root@n1" },
  ]);
});

t.test("down succeeds if the agent stops without a response", async (t) => {
  const cli = await host(t);
  const { daemon } = cli.cluster.server.subsystems;
  const { stop } = daemon;
  const response = Promise.withResolvers<void>();
  daemon.stop = () => response.promise;
  t.match(await cli.run(["down", "--no-park", "--timeout", "2s"]), { out: "", err: /^error: / }, "an agent that keeps running");
  daemon.stop = (options) => stop(options).then(() => response.promise);
  t.match(await cli.run(["down", "--no-park", "--timeout", "2s"]), {
    code: 0,
    out: /^The agent has stopped/,
    err: /`roost node list` on another node/,
  });
  response.resolve();
});

t.test("commands that act on this host follow no context", async (t) => {
  const cli = await host(t);
  cli.files.set("/config/roost/current", "elsewhere");
  // A dry run, because this machine may have an agent on the default socket.
  for (const words of [
    ["down", "--dry-run"],
    ["upgrade", "/roost"],
  ]) {
    const { err } = await cli.run(words, { env: { XDG_CONFIG_HOME: "/config" } });
    t.notMatch(err, "elsewhere", `${words[0]} ignores the saved context`);
    t.match(await cli.run([...words, "--context", "elsewhere"]), { code: 4, err: /acts on this host/ });
  }
});

t.test("flags override the environment, which overrides the file", async (t) => {
  const { values, sources } = resolveConfig({
    file: { zone: "a", name: "f", driver: "libvirt" },
    env: { ROOST_NAME: "e", ROOST_DRIVER: "simulated" },
    flags: { name: "g" },
  });
  t.match(values, { zone: "a", name: "g", driver: "simulated", data: "/var/lib/roost" });
  t.match(sources, { zone: "file", name: "flag", driver: "environment", data: "default" });
  try {
    resolveConfig({ file: { nam: 1 }, env: { ROOST_DRIVER: "xen" }, flags: { data: "rel" } });
    t.fail("must be refused");
  } catch (error) {
    if (!(error instanceof RoostError) || error.fault.kind !== "invalid") throw error;
    t.same(error.fault.violations.map((violation) => violation.field).toSorted(), ["--data", "ROOST_DRIVER", "config file: nam"]);
  }
});

t.test("a node's memory is parsed with and without a unit", async (t) => {
  const mib = (memory: string): number | null => parseMemoryOption(resolveConfig({ env: {}, flags: { memory } }).values.memory);
  t.same(["4GiB", "4096", "", "512 mib"].map(mib), [4_096, 4_096, null, 512]);
  for (const wrong of ["4X", "0", "1KiB", "-1"]) t.throws(() => mib(wrong), /--memory: expected a size/, wrong);
});

t.test("saved options apply until they are given again", async (t) => {
  const resolve = (
    kept: object,
    flags: Partial<Record<ConfigKey, string>>,
    more: { file?: Record<string, unknown>; env?: Record<string, string> } = {},
  ) => resolveConfig({ kept: { ...kept }, env: {}, flags, ...more });
  const first = resolve({}, { memory: "4096", driver: "simulated", simulatedCpus: "8/2", name: "n1", logLevel: "debug" });
  t.same(first.kept, { driver: "simulated", memory: "4096", simulatedCpus: "8/2" }, "not its name, nor how much it logs");
  t.same(resolve({}, { backupTo: "/mnt/state" }).kept, { backupTo: "/mnt/state" }, "the system service gets no flags");
  const again = resolve(first.kept, {});
  t.match(again, { values: { memory: "4096", driver: "simulated" }, sources: { memory: "kept", raftTickMs: "default" }, kept: first.kept });
  t.match(resolve(first.kept, { memory: "2048" }), {
    values: { memory: "2048", driver: "simulated" },
    kept: { memory: "2048", driver: "simulated" },
  });
  const forgotten = resolve(first.kept, { memory: "default", driver: "libvirt" });
  t.match(forgotten, { values: { memory: "", driver: "libvirt" }, sources: { memory: "default" } });
  t.same(forgotten.kept, { simulatedCpus: "8/2" });
  const filed = resolve(first.kept, {}, { file: { memory: 1_024 } });
  t.match(
    filed,
    { values: { memory: "1024" }, sources: { memory: "file" }, kept: { memory: "4096" } },
    "what stands in the file is not kept again",
  );
  t.match(resolve(first.kept, {}, { env: { ROOST_MEMORY: "512" } }), { values: { memory: "512" }, kept: { memory: "512" } });
  t.throws(() => resolve({ memory: "much" }, {}), /options.json/);
  t.throws(() => resolve({}, { name: "Default!" }));
});

t.test("completion knows every command and flag", async (t) => {
  const cli = await host(t);
  cli.files.set("a.yaml", A);
  await cli.run(["vm", "create", "-f", "a.yaml", "--hold"]);
  t.equal((await cli.run(["__complete", "vms"])).out, "a\n");
  t.equal((await cli.run(["__complete", "nodes"])).out, "n1\n");
  const { state } = cli.cluster.store;
  const row = state.vms.get(state.vmIdByName.get("a")!)!;
  state.write({ table: "vms", key: row.id, row: { ...row, definition: { ...row.definition, name: "$(reboot)" } } });
  t.equal((await cli.run(["__complete", "vms"])).out, "", "bash would run what a hostile server calls a VM");
  state.write({ table: "vms", key: row.id, row });
  t.equal((await cli.run(["__complete", "vms"], { env: { ROOST_SOCKET: "/none" } })).out, "", "silent without a cluster");
  const bash = (await cli.run(["completion", "bash"])).out;
  t.equal(spawnSync("bash", ["-n"], { input: bash }).status, 0, "bash -n");
  const complete = (words: string[]): string[] => {
    const script = `${bash}
roost() { [ "$1 $2" = "__complete vms" ] && echo "web db"; }
COMP_WORDS=(${words.map((word) => `'${word}'`).join(" ")}); COMP_CWORD=${words.length - 1}; _roost; printf '%s\\n' "\${COMPREPLY[@]}"`;
    return execFileSync("bash", ["-c", script], { encoding: "utf8" })
      .trim()
      .split("\n")
      .filter((word) => word !== "");
  };
  t.same(complete(["roost", "vm", "st"]), ["start", "stop"]);
  t.same(complete(["roost", "-o", "json", "vm", "unp"]), ["unpause", "unprotect"]);
  t.same(complete(["roost", "vm", "show", ""]), ["web", "db"]);
  t.same(complete(["roost", "vm", "list", "-o", "w"]), ["wide"]);
  t.same(complete(["roost", "vm", "create", "--sto"]), ["--stopped"]);
  const program = await buildProgram({ io: cli.io, handlers: {} as never, listDir: async () => [] });
  const words = listCompletionSpecs(program).flatMap((spot) => [...spot.subcommands, ...spot.options].map(({ name }) => name));
  t.ok(words.length > 100);
  const scripts = { bash: bashScript(program), zsh: zshScript(program), fish: fishScript(program) };
  for (const [shell, script] of Object.entries(scripts)) {
    for (const word of new Set(words)) if (!script.includes(word.replace(/^--/, ""))) t.fail(`${shell} lacks ${word}`);
  }
  for (const hidden of ["keeper", "daemon", "__complete"]) t.notOk(words.includes(hidden), `${hidden} stays hidden`);
});

t.test("colors are used only on a terminal that wants them", async (t) => {
  const cli = await host(t);
  const esc = "\u001b[";
  t.notOk((await cli.run(["node", "list"])).out.includes(esc));
  t.ok((await cli.run(["node", "list"], { isTerminal: true })).out.includes(esc));
  t.notOk((await cli.run(["node", "list"], { isTerminal: true, env: { ...cli.io.env, NO_COLOR: "1" } })).out.includes(esc));
});

t.test("a failover's timeline is shown against its budget", async (t) => {
  const cli = await host(t);
  const base = {
    vmId: "v",
    vmName: "web",
    fromNode: "n1",
    toNode: "n2",
    proofKind: "expiry",
    proof: "4300 ms > 4250",
    budgetMs: 4_750,
  } as const;
  const text = formatTimeline(cli.io, {
    ...base,
    lastHeartbeatMs: 10_000,
    suspectMs: 11_500,
    proofMs: 14_300,
    plannedMs: 14_350,
    startedMs: 14_600,
    runningMs: 15_000,
  });
  t.equal(
    text,
    `web  1970-01-01 00:00:10Z  n1 → n2  started after 4.60s (budget 4.75s)
     +0.00s  last heartbeat from n1
     +1.50s  n1 became unreachable
     +4.30s  proof (expiry): 4300 ms > 4250
     +4.35s  scheduled on n2
     +4.60s  started on n2
     +5.00s  running on n2
`,
  );
  t.match(
    formatTimeline(cli.io, { ...base, lastHeartbeatMs: 10_000, suspectMs: 0, proofMs: 14_300, plannedMs: 0, startedMs: 0, runningMs: 0 }),
    /not started yet; the budget is 4\.75s/,
  );
  t.match(
    formatTimeline(cli.io, {
      ...base,
      lastHeartbeatMs: 10_000,
      suspectMs: 0,
      proofMs: 14_300,
      plannedMs: 14_500,
      startedMs: 15_000,
      runningMs: 0,
    }),
    /, 0\.25s over budget/,
  );
  // Somebody came after ten minutes: that is none of roost's time.
  const word = { ...base, proofKind: "operator" as const, budgetMs: 0, lastHeartbeatMs: 10_000, suspectMs: 11_500, proofMs: 610_000 };
  t.match(
    formatTimeline(cli.io, { ...word, plannedMs: 610_050, startedMs: 610_300, runningMs: 610_400 }),
    /^web {2}1970-01-01 00:00:10Z {2}n1 → n2 {2}started 0\.30s after manual fencing \(no budget applies\)\n/,
  );
  t.match(
    formatTimeline(cli.io, { ...word, plannedMs: 0, startedMs: 0, runningMs: 0 }),
    /not started yet \(fenced manually, so no budget applies\)/,
  );
});

t.test("cluster bench counts what was confirmed, and says what it needs", async (t) => {
  const made = await host(t);
  const off = await made.run(["cluster", "bench"]);
  t.equal(off.code, 4);
  t.match(off.err, /roost settings set bench.enabled true/);
  await made.run(["settings", "set", "bench.enabled", "true"]);
  for (const reads of [false, true]) {
    const ran = await made.run(["cluster", "bench", "--clients", "2", "--seconds", "1", "-o", "json", ...(reads ? ["--reads"] : [])]);
    const result = JSON.parse(ran.out) as { clients: number; reads: boolean; requests: number; perSecond: number };
    t.match(result, { clients: 2, seconds: 1, sizeBytes: 100, reads });
    t.ok(result.requests > 0 && result.perSecond > 0);
  }
  t.equal((await made.run(["cluster", "bench", "--clients", "0"])).code, 2);
});

t.test("a parked node shows when its park ends", async (t) => {
  const host = await cliHost(2);
  t.teardown(() => host.close());
  const { store, nodeIds } = host.cluster;
  const nodeId = (store.origin = nodeIds[1] ?? "");
  await store.propose({ type: "node.park", nodeId, durationMs: 600_000 }, { actor: `node:${nodeId}` });
  // 1,000 s and 600 s.
  t.match((await host.run(["node", "list"])).out, /^n1 +ready +\S+ .*\nn2 +ready, parked until 1970-01-01 00:26:40Z /m);
  t.match((await host.run(["node", "show", "n2"])).out, /^Parked: +until 1970-01-01 00:26:40Z for a planned restart/m);
  const rows = async (): Promise<unknown> => JSON.parse((await host.run(["node", "list", "-o", "json"])).out);
  t.match(await rows(), [{ parkedUntilMs: 0 }, { parkedUntilMs: 1_600_000 }]);
  const { info, parkRevision } = store.view().nodes.get(nodeId)!;
  await store.propose(
    { type: "node.hello", nodeId, info: { ...info! }, parkRevision, apiAddress: "a:1", peerAddress: "a:2" },
    { actor: "test" },
  );
  t.match(await rows(), [{ parkedUntilMs: 0 }, { parkedUntilMs: 0 }], "it is back");
});

t.test("a VM that is waiting for its requested node says how to drop that request", async (t) => {
  const cli = await host(t, 2);
  cli.files.set("a.yaml", A);
  const { store } = cli.cluster;
  await cli.run(["vm", "create", "-f", "a.yaml", "--node", "n1"]);
  const [vm] = [...store.view().vms.values()];
  const reasons = [{ code: "node-not-ready", nodes: 1, detail: "n1: is disabled" }];
  const rejections = [{ vmId: vm?.id ?? "", generation: vm?.generation ?? 0, reasons }];
  await store.propose({ type: "vm.place", placements: [], rejections }, { actor: "test" });
  t.match((await cli.run(["vm", "list"])).out, /n1: is disabled; run `roost vm start a` to let the VM start on any node/);
  t.match((await cli.run(["vm", "show", "a"])).out, /only on n1/);
  t.equal((await cli.run(["vm", "start", "a"])).code, 0);
  t.notMatch((await cli.run(["vm", "show", "a"])).out, /only on/);
});

t.test("a node that a policy does not prefer needs --force", async (t) => {
  const cli = await host(t, 2);
  const run = (line: string) => cli.run(line.split(" "));
  cli.files.set("a.yaml", A);
  await run("vm create -f a.yaml --hold");
  await run("policy create rather-n2 --rule prefer --vms a --nodes n2");
  t.match(await run("vm start a --node n1"), { code: 4, err: /n1 is not a preferred node for VM a: policy rather-n2/ });
  t.match(await run("vm start a --node n1 --force"), { code: 0 });
});

t.test("doctor without an agent looks at the host itself", async (t) => {
  const cli = await host(t);
  const alone = { env: { ROOST_SOCKET: `${cli.folder}/none.sock` } };
  t.match(await cli.run(["doctor"], alone), {
    code: 1,
    err: /The agent is not running/,
    out: /! kvm: there is no \/dev\/kvm\n {2}Fix: switch on virtualization\n1 problem found on this host/,
  });
  t.match(await cli.run(["doctor", "--host", "--data", "/d", "-o", "json"]), { code: 1, out: /"code": "kvm"/ });
  t.same(cli.handled, [
    ["checkHost", {}],
    ["checkHost", { data: "/d" }],
  ]);
});

t.test("nodes that were readdressed together are named with their addresses", async (t) => {
  const cli = await host(t);
  t.match(await cli.run(["node", "readdress", "--data", "/d", "n1=10.9.0.1", "n2=10.9.0.2"]), {
    code: 0,
    out: /n2 +10\.0\.0\.1:7710 +10\.9\.0\.2:7710/,
  });
  t.same(cli.handled, [
    [
      "readdress",
      "/d",
      [
        ["n1", "10.9.0.1"],
        ["n2", "10.9.0.2"],
      ],
    ],
  ]);
  for (const wrong of [["n1"], ["=x"], ["n1="], ["n1=a", "n1=b"]])
    t.equal((await cli.run(["node", "readdress", ...wrong])).code, 2, wrong.join(" "));
});

t.test("a cluster shutdown asks first, and can be cancelled", async (t) => {
  const cli = await host(t);
  t.match(await cli.run(["cluster", "start"]), { code: 4, err: /is already running/ });
  t.match(await cli.run(["cluster", "start", "--wait"]), { code: 0, out: /is already running/ });
  t.match(await cli.run(["cluster", "shutdown"]), { code: 2, err: /--yes: required/ });
  t.match(await cli.run(["cluster", "shutdown", "--no-wait"], { ask: async () => "y" }), {
    code: 0,
    out: /cancel with `roost cluster start`/,
  });
  t.match((await cli.run(["cluster", "show"])).out, /Power: +all VMs are stopped/);
  t.match(await cli.run(["cluster", "start"]), { code: 0, out: /Starting 0 VMs/ });
});

t.test("a lost connection is not a finished shutdown", async (t) => {
  const cli = await cliHost(1);
  t.teardown(startFakeAgents(cli.cluster));
  cli.files.set("a.yaml", A);
  await cli.run(["vm", "create", "-f", "a.yaml", "--wait"]);
  let closing: Promise<void> | undefined;
  const { code, out } = await cli.run(["cluster", "shutdown", "--yes"], {
    err: (text) => void (text.includes("shutting down") && (closing ??= cli.close())),
  });
  await closing;
  t.not(code, 0);
  t.notMatch(out, /power off/);
});

t.test("a second outlet does not replace the first", async (t) => {
  const cli = await host(t, 2);
  const set = (ip: string) => cli.run(`node fencing set n2 --agent fence_apc --unchecked --option ip=${ip} plug=4`.split(" "));
  t.same([(await set("10.0.0.6")).code, (await set("10.0.0.7")).code], [0, 4]);
  const fabric = await cli.run("node fencing set n2 --device san --agent fence_brocade --unchecked --option ip=10.0.0.8".split(" "));
  t.match(fabric.err, /disconnects a host/, "a switch port is no outlet");
});

t.test("likely mistakes in a fence device are refused", async (t) => {
  const cli = await host(t, 2);
  const set = (node: string, rest: string) =>
    cli.run(`node fencing set ${node} --agent fence_apc_snmp --option ip=10.0.0.6 ${rest}`.split(" "));
  t.match(await set("n2", "plug=4"), { code: 0 });
  t.match(await set("n2", "plug=4"), { code: 0 }, "an update");
  t.match((await set("n1", "plug=4")).err, /node n2 has the same fence device/);
  t.match(await set("n1", "plug=4 --unchecked"), { code: 0 }, "hosts in one chassis");
  t.match(await set("n2", "plug=4 switch=2"), { code: 4 }, "the same outlet of a chained PDU");
  t.match((await set("n2", "plug=4 community=private")).err, /--secret-file/);
});
