/** `roost backup …`, word for word. ROOST_GOLDEN=write rewrites test/golden/cli/backups.txt; read the difference first. */
import t from "tap";
import { cliHost } from "../../support/api/cli.ts";
import { golden, transcript } from "../../support/api/golden.ts";
import { startBackups } from "../../support/cluster/backups.ts";
import { diskIn } from "../../state/log.ts";

t.test("stores, backups and schedules", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  const { store } = host.cluster;
  const { createVm, contents, settle } = await startBackups(t, host.cluster);
  await createVm("web", { labels: { app: "shop" } });
  await createVm("db");
  const ids = (): string[] => [...store.state.vmBackups.keys()];
  let text = "";
  const run = async (...lines: (string | string[])[]): Promise<void> => {
    for (const line of lines) {
      text += await transcript(host, [line]);
      await settle();
      store.nowMs += 1_000;
    }
  };
  await run(
    "backup create web",
    "backup store create nas",
    "backup store create nas --path /mnt/nas --encrypt",
    "backup store create inner --path /mnt/nas/inner",
    "backup store list",
    "backup store show-key nas",
  );
  host.files.set("wrong.txt", "x".repeat(32));
  host.files.set("key.txt", (await host.run(["backup", "store", "show-key", "nas"])).out);
  await run(
    "backup store confirm-key nas --file wrong.txt",
    "backup store confirm-key nas --file key.txt",
    ["backup", "create", "web", "--description", "before the upgrade", "--wait"],
    "backup create -l app=shop --dry-run",
    "backup create -l app=shop",
    "backup list",
    "backup show web",
    "backup show db",
    "vm list",
    "backup verify",
    "backup verify --all --wait",
  );
  contents.damage.set(ids()[1]!, ["vda"]);
  await run(
    "backup verify web --wait",
    "backup list --damaged",
    "backup delete web --yes",
    `backup delete ${ids().join(" ")}`,
    `backup delete ${ids()[1]} --yes --wait`,
    "backup store scan nas --wait",
    "backup store gc nas",
    "backup store list",
    "backup schedule create nightly --cron often --all --time-zone UTC",
    "backup schedule create nightly --cron @daily",
    "backup schedule create nightly --cron @daily --all",
    "backup schedule set nightly --no-all -l app=shop --vms db --keep-daily 7 --keep-weekly 4 --time-zone Europe/Berlin",
    "backup schedule show nightly",
    "backup store delete nas --yes",
    "backup schedule delete nightly --yes",
    "backup store delete nas",
  );
  golden(t, "backups", text);
});

t.test("a shareable disk is not left out silently", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  const { createVm, settle } = await startBackups(t, host.cluster);
  const own = { ...diskIn("default"), sizeBytes: 2 ** 20 };
  await createVm("web", {
    disks: [own, { ...own, target: "vdb", source: "default/data.raw", sizeBytes: null, clone: false, format: "raw", shareable: true }],
  });
  await host.run("backup store create nas --path /mnt/nas".split(" "));
  await settle();
  t.match(await host.run(["backup", "create", "web"]), {
    code: 0,
    err: /disk vdb is not included, because default\/data.raw is shareable/,
  });
  await host.run("vm set web --set-disk vdb,backup=true".split(" "));
  t.match(await host.run("vm show web".split(" ")), { out: /Disk vdb: .*included in backups/ });
  t.match(await host.run("backup create web".split(" ")), { code: 0, err: /^$/ });
  await host.run("vm set web --set-disk vda,backup=false --set-disk vdb,backup=no".split(" "));
  t.match(await host.run("backup create web".split(" ")), { code: 4, err: /has no disk to back up[^]*--set-disk vda,backup=true/ });
  t.match(await host.run("vm set web --set-disk vda,backup=maybe".split(" ")), { code: 2, err: /true or false/ });
});

t.test("a failed freeze and a bucket that never shrinks are reported", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  const { createVm, createStore, contents, faults, lead } = await startBackups(t, host.cluster);
  const run = (line: string): Promise<string> => transcript(host, [line]);
  await createVm("web");
  contents.keepsDeletedData = true;
  await createStore();
  t.match(await run("doctor"), /never shrinks[^]*noncurrent versions/);
  contents.keepsDeletedData = false;
  await run("backup store scan nas --wait");
  t.notMatch(await run("doctor"), /never shrinks/);

  t.notMatch(await run("backup create web --wait"), /crash/, "a guest without an agent is no surprise");
  host.cluster.store.nowMs += 1_000;
  faults.freezeError = "too slow";
  const warning = /only crash-consistent, because the file systems could not be frozen: too slow/;
  t.match(await run("backup create web --wait"), warning);
  await run("backup schedule create nightly --cron @daily --all");
  await run("backup schedule run nightly --yes");
  await lead();
  t.match(await run("backup schedule runs nightly"), warning);
  for (const line of ["backup schedule delete nightly --yes", "backup store delete nas --yes"]) await run(line);
  await createStore();
  t.match(await run("backup show web"), warning, "the manifest records it");
});
