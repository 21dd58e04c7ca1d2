/** What destroys: all names are looked up before the first is touched, a person is asked, a script says --yes. */
import t from "tap";
import type { Test } from "tap";
import { type CliHost, cliHost, startFakeAgents } from "../../support/api/cli.ts";

const VMS = `vms:
  - {name: web, cpus: 1, memory: 64MiB, disks: [{pool: images, size: 10GiB}, {pool: images, source: images/base.qcow2}]}
  - {name: db, cpus: 1, memory: 64MiB}
  - {name: idle, cpus: 1, memory: 64MiB}
`;

/** web and db run, idle never did. */
async function host(t: Test): Promise<CliHost> {
  const made = await cliHost(2);
  t.teardown(() => made.close());
  t.teardown(startFakeAgents(made.cluster));
  made.files.set("vms.yaml", VMS);
  await made.run(["pool", "create", "images", "--path", "/srv/images", "--shared"]);
  t.match(await made.run(["vm", "create", "-f", "vms.yaml", "--stopped"]), { code: 0, err: "" });
  t.equal((await made.run(["vm", "start", "web", "db", "--wait"])).code, 0);
  return made;
}

const namesOf = async (cli: CliHost): Promise<string> => (await cli.run(["vm", "list"])).out.replace(/^NAME.*\n/, "").replace(/ .*/g, "");

t.test("an empty shell variable stands neither for any object nor for the default cluster", async (t) => {
  const cli = await host(t);
  const lines = [
    ["restore", "", "--yes"],
    ["node", "fencing", "delete", "n1", "", "--yes"],
    ["cloud", "abandon", "aws", " ", "--yes"],
    ["backup", "delete", "--missing", "--store", "", "--yes"],
    ["restore", "idle", "--backup", "", "--yes"],
    ["restore", "idle", "--disk", "", "--yes"],
    ["vm", "list", "--selector", ""],
    ["pool", "create", "vms", "--path", "", "--shared"],
    ["vm", "set", "idle", "--context", ""],
    ...["--context", "--socket", "--data", "--token-file"].map((flag) => ["vm", "delete", "idle", "--yes", flag, ""]),
  ];
  for (const words of lines) t.match(await cli.run(words), { code: 2, err: /is empty/ }, words.join(" "));
  t.notMatch((await cli.run(["settings", "set", "network.allowToNodes", ""])).err, /is empty/, "a value may be empty");
  for (const what of ["zone", "partition"]) t.match(await cli.run(["node", what, "n1", ""]), { code: 0 });
});

t.test("a VM that takes another's place in the trash during the prompt is kept", async (t) => {
  const cli = await host(t);
  await cli.run(["vm", "delete", "web", "--force", "--yes", "--wait"]);
  const { state } = cli.cluster.store;
  const [row] = state.trash.values();
  const ask = async (): Promise<string> => {
    state.write({ table: "trash", key: row!.vm.id, row: null });
    state.write({ table: "trash", key: "newer", row: { ...row!, vm: { ...row!.vm, id: "newer" } } });
    return "y";
  };
  t.match(await cli.run(["trash", "delete", "web"], { ask }), { code: 3 });
});

t.test("nothing is deleted if one name is misspelled", async (t) => {
  const cli = await host(t);
  const before = cli.cluster.store.view().index;
  const verbs = ["delete --yes", "stop --force", "stop", "start", "pause", "unpause", "restart", "restart --force", "migrate", "protect"];
  for (const verb of verbs)
    t.match(
      await cli.run(["vm", ...verb.split(" "), "web", "nope", "db"]),
      { code: 3, out: "", err: /nope: VM "nope" not found\nNothing was changed\.\n$/ },
      verb,
    );
  for (const words of ["node disable n2 n9", "node set n2 n9 --zone x", "pool delete images none", "task cancel t1 t99"])
    t.match(await cli.run(words.split(" ")), { code: 3, out: "", err: /Nothing was changed\.\n$/ }, words);
  t.equal(cli.cluster.store.view().index, before, "no command was proposed");
  t.equal((await cli.run(["vm", "delete", "idle", "idle"])).code, 0, "one that is named twice is one");
});

t.test("a script must pass --yes, and a person is asked", async (t) => {
  const cli = await host(t);
  const refused = await cli.run(["vm", "delete", "web", "db", "idle"]);
  t.same(refused, {
    code: 2,
    out: "",
    err:
      "VM web is running on n1 and has disk vda (10 GiB in pool images), disk vdb (copy of images/base.qcow2 in pool images)\n" +
      "VM db is running on n1\n" +
      "error: --yes: required when not running in a terminal\n" +
      "hint: nothing was changed; add `--yes` to confirm\n",
  });
  t.equal(await namesOf(cli), "web\ndb\nidle\n");
  t.equal((await cli.run(["vm", "delete", "idle"])).code, 0, "of one that never ran nothing is lost");

  const asked: string[] = [];
  const answering = (answer: string) => ({ ask: async (question: string) => (asked.push(question), answer) });
  for (const answer of ["", "n", "web"])
    t.match(await cli.run(["vm", "delete", "web"], answering(answer)), { code: 1, err: /Nothing was changed\./ }, answer);
  t.equal(await namesOf(cli), "web\ndb\n");
  t.equal((await cli.run(["vm", "delete", "web"], answering("y"))).code, 0);
  t.equal(asked.at(-1), "Delete this VM? You can restore it for a limited time with `roost vm undelete`. [y/N] ");
  t.equal((await cli.run(["vm", "delete", "db", "--yes", "--wait"])).code, 0);
  t.match(await cli.run(["node", "delete", "n2"]), { code: 2, err: /Node n2 \(ready, non-voter\) will be removed permanently/ });
});

t.test("the VM that was shown is deleted, even if another one has its name by then", async (t) => {
  const cli = await host(t);
  const { store } = cli.cluster;
  const id = store.view().vmIdByName.get("web") ?? "";
  const ran = await cli.run(["vm", "delete", "web"], {
    ask: async () => {
      await cli.run(["vm", "delete", "web", "--yes", "--wait"]);
      cli.files.set("-", "name: web\ncpus: 1\nmemory: 64MiB\n");
      t.equal((await cli.run(["vm", "create", "-f", "-", "--stopped"])).code, 0);
      return "y";
    },
  });
  t.match(ran, { code: 3, err: new RegExp(`VM "${id}" not found`) });
  t.ok(store.view().vmIdByName.has("web"), "the new one is there");
});

t.test("a short ID prefix does not select a VM for deletion", async (t) => {
  const cli = await host(t);
  const id = cli.cluster.store.view().vmIdByName.get("web") ?? "";
  // Ids of tests count, so that only the first eight characters tell them apart.
  const short = id.slice(0, 7);
  for (const verb of ["delete", "stop --force", "restart --force"]) {
    const ran = await cli.run(["vm", ...verb.split(" "), short]);
    t.match(ran, { code: 2, err: /is ambiguous: it matches \d IDs/ }, verb);
  }
  t.match(await cli.run(["vm", "stop", "--force", id.slice(0, 8)]), { code: 0 });
});

t.test("a VM with deletion protection is not deleted", async (t) => {
  const cli = await host(t);
  t.match(await cli.run(["vm", "protect", "web"]), { code: 0, out: "web: deletion protection is on\n" });
  t.match((await cli.run(["vm", "show", "web"])).out, /^Deletion protection: +on/m);
  t.match(await cli.run(["vm", "delete", "db", "web", "--yes"]), {
    code: 4,
    err: /deletion protection is on for web; nothing was deleted\nhint: .*roost vm unprotect web/,
  });
  t.match(await namesOf(cli), /web\ndb/);
  t.match((await cli.run(["vm", "export", "web"])).out, /^protected: true$/m);
  t.equal((await cli.run(["vm", "unprotect", "web"])).code, 0);
  t.equal((await cli.run(["vm", "delete", "web", "--yes"])).code, 0);
});

t.test("existing VMs are shown, and missing ones are reported", async (t) => {
  const cli = await host(t);
  for (const [noun, verb, names] of [
    ["vm", "show", ["web", "db"]],
    ["vm", "export", ["web", "db"]],
    ["node", "show", ["n1", "n2"]],
    ["task", "show", ["t1", "t2"]],
  ] as const) {
    const [a, b] = names;
    const gone = noun === "task" ? "t99" : "gone";
    const json = await cli.run([noun, verb, a, gone, b, "-o", "json"]);
    t.match(json, { code: 3, err: /^error: (?:gone|t99): .* ".*" not found/ }, `${noun} ${verb}`);
    t.equal((JSON.parse(json.out) as unknown[]).length, 2, `${noun} ${verb}`);
    const text = await cli.run([noun, verb, a, gone, b]);
    t.match(text, { code: 3, out: new RegExp(`${a}[^]*${b}`) }, `${noun} ${verb}`);
    t.match(await cli.run([noun, verb, gone, "-o", "json"]), { code: 3, out: "" }, `${noun} ${verb}`);
  }
});
