/** From a VM that cannot leave its node to one that can, word for word: ROOST_GOLDEN=write rewrites test/golden/cli/move-disks.txt. */
import t from "tap";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { golden, transcript } from "../../support/api/golden.ts";

const web = (pool: string): string => `name: web\ncpus: 1\nmemory: 64MiB\ndisks: [{${pool}source: local/base.qcow2, size: 1GiB}]\n`;

t.test("each refusal suggests a way forward", async (t) => {
  const host = await cliHost(2);
  t.teardown(() => host.close());
  const { store } = host.cluster;
  const full = { ok: false, error: { code: "exhausted", message: "pool vms is full", hint: "free space there" } } as const;
  let copy: typeof full | { ok: true } | null = full;
  const agents = startFakeAgents(host.cluster, undefined, (task, job) =>
    task.action === "move-disks" && job.state === "sent" ? copy : { ok: true },
  );
  t.teardown(agents);
  host.files.set("web.yaml", web(""));
  host.files.set("shared.yaml", web("pool: vms, "));
  let text = "";
  const type = async (...lines: string[]): Promise<void> => {
    for (const line of lines) {
      text += await transcript(host, [line]);
      await agents.quiet();
    }
  };
  await host.run(["pool", "create", "local", "--path", "/srv/local"]);
  await type("vm create -f web.yaml --wait");
  await host.run(["pool", "create", "vms", "--path", "/srv/vms", "--shared"]);
  await type("vm apply -f shared.yaml", "vm stop web --wait", "vm start web --node n2", "vm migrate web --node n2 --dry-run");
  await type("vm migrate web --node n2 --wait");
  await type("vm move-disks web --pool vms --wait");
  copy = null;
  await type("vm move-disks web --pool vms", "vm start web", "volume list");
  copy = { ok: true };
  await type("task cancel t6 --wait", "vm move-disks web --pool vms --wait", "volume list", "vm apply -f web.yaml");
  await type(
    "vm move-disks web --pool local --dry-run",
    "vm migrate web --node n1",
    "vm move-disks web --pool local --disk vdb",
    "vm start web --wait",
  );
  await type("vm move-disks web --pool local --dry-run", "vm move-disks web --pool local --disk vda --wait", "volume list");
  for (const { id, info } of store.view().nodes.values())
    store.state.write({ table: "nodes", key: id, row: { ...store.view().nodes.get(id)!, info: { ...info!, actions: ["migrate"] } } });
  await type("node drain n1 --dry-run");
  golden(t, "move-disks", text);
});

t.test("a live move says that the UEFI state stays behind, and how to finish", async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  const { state } = host.cluster.store;
  const agents = startFakeAgents(host.cluster);
  t.teardown(agents);
  const run = async (line: string): Promise<string> => {
    const { code, out, err } = await host.run(line.split(" "));
    t.equal(code, 0, `${line}: ${err}`);
    await agents.quiet();
    return out;
  };
  for (const name of ["old", "new", "newer"]) await run(`pool create ${name} --path /srv/${name} --shared`);
  for (const node of state.nodes.values())
    state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, firmwares: ["uefi"] } } });
  host.files.set("web.yaml", "{name: web, cpus: 1, memory: 64MiB, firmware: uefi, disks: [{pool: old, size: 1GiB}]}");
  await run("apply -f web.yaml --wait");
  t.match(await run("vm move-disks web --pool new"), /moving disks to pool new; its UEFI or TPM state cannot move while it is running/);
  const finish = /its UEFI or TPM state is still in pool old.*`roost vm stop web --wait && roost vm move-disks web --pool newer --wait/;
  t.match(await run("vm move-disks web --pool newer --wait"), finish);
  t.match(await run("vm show web"), finish);
  await run("vm stop web --wait");
  t.match(await run("vm show web"), /still in pool old; move it with `roost vm move-disks web --pool newer --wait`/);
});

t.test("`--abort` cancels a cold migration", async (t) => {
  const host = await cliHost(2);
  t.teardown(() => host.close());
  const { store } = host.cluster;
  const agents = startFakeAgents(host.cluster, undefined, (_task, job) =>
    job.name === "copy-disks" && job.state === "sent" ? null : { ok: true },
  );
  t.teardown(agents);
  host.files.set("web.yaml", web(""));
  const lines = ["pool create local --path /srv/local", "vm create -f web.yaml --node n1 --wait", "vm stop web --wait"];
  for (const line of [...lines, "vm migrate web --node n2", "vm migrate web --abort"]) {
    t.match(await host.run(line.split(" ")), { code: 0 }, line);
    await agents.quiet();
  }
  t.match([...store.view().tasks.values()].find(({ action }) => action === "cold-migrate")?.state, /cancelled|rolling-back/);
});

t.test("a volume outlives its VM and moves to another one", async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  const agents = startFakeAgents(host.cluster);
  t.teardown(agents);
  const run = async (line: string): Promise<string> => {
    const { code, out, err } = await host.run(line.split(" "));
    await agents.quiet();
    return code === 0 ? out : `[exit ${code}] ${err}`;
  };
  await run("pool create local --path /srv/local");
  host.files.set("web.yaml", web(""));
  await run("vm create -f web.yaml --wait");
  const [, id = ""] = /^Disk vda: .*, volume (\S+)$/m.exec(await run("vm show web")) ?? [];
  t.match(await run("volume list"), new RegExp(`ready +n1 +web +${id}$`, "m"));
  t.notMatch(await run("vm export web"), id, "an export describes a VM with new disks");
  host.files.set("db.yaml", `name: db\ncpus: 1\nmemory: 64MiB\ndisks: [{volume-id: ${id}}]\n`);
  t.match(await run("vm create -f db.yaml"), /cannot attach volume .*: it is attached to VM web/);
  await run("vm delete web --keep-volumes --yes --wait");
  t.match(await run("volume list"), new RegExp(`ready +n1 +- +${id}$`, "m"));
  await run("vm create -f db.yaml --stopped");
  t.match(await run("vm show db"), `Disk vda: pool local, 1 GiB, volume ${id}`);
  t.notMatch(await run("vm apply -f db.yaml"), /exit|→/);
  t.match(await run("export vms"), `volume-id: ${id}`, "a manifest keeps a standalone volume");
  await run("vm set db --remove-disk vda --yes");
  await run("vm create -f web.yaml --stopped");
  t.match(await run(`vm set web --attach-volume local/vol-${id}.qcow2`), /disks\[vdb\]: added/);
  t.match(await run(`volume show ${id}`), /VM: +web\nDisk: +vdb\nDeleted with VM: +no/);
});

t.test("a move names the writable file that it leaves behind", async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  const agents = startFakeAgents(host.cluster);
  t.teardown(agents);
  const disks =
    "[{source: local/old.raw, clone: false}, {pool: local, size: 1GiB}, {source: local/tools.raw, clone: false, readonly: true}]";
  host.files.set("old.yaml", `name: old\ncpus: 1\nmemory: 64MiB\ndisks: ${disks}\n`);
  for (const line of ["pool create local --path /srv/local", "pool create vms --path /srv/vms --shared", "vm create -f old.yaml --wait"]) {
    t.match(await host.run(line.split(" ")), { code: 0 }, line);
    await agents.quiet();
  }
  const { out } = await host.run("vm move-disks old --pool vms --wait".split(" "));
  t.match(out, "its own disks are in pool vms; vda is a file that is used in place, and stays where it is unless you add `--disk vda`");
  t.notMatch(out, "--disk vdc");
});
