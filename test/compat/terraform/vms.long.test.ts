/** VMs, images, volumes and templates with real OpenTofu, on real agents with simulated VMs. */
// @area compat
// @lane shared
import { opentofuMissing, Workspace } from "../../support/real/opentofu.ts";
import "../../support/real/private-network.ts";
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { CHECKOUT } from "../../../scripts/lab/paths.ts";
import type { Vm__Output } from "../../../src/gen/roost/v1/vm.ts";
import { Hosts } from "../../support/real/loopback-hosts.ts";

const KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGk7Zm9vYmFyZm9vYmFyZm9vYmFyZm9vYmFyZm9vYmFy ann@desk";

void t.test("OpenTofu", { skip: opentofuMissing }, async (t) => {
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  const host = await hosts.add("n1");
  await host.up("--pool-dirs", hosts.root);
  const imageFile = join(hosts.root, "base.raw");
  await writeFile(imageFile, Buffer.alloc(2 ** 20));
  for (const name of ["one", "two"]) await host.must("image", "import", name, imageFile, "--wait");
  const show = async (name: string): Promise<Vm__Output> => JSON.parse(await host.must("vm", "show", name, "-o", "json")) as Vm__Output;
  const listDisks = async (name: string): Promise<string[]> => {
    const { definition, nextDefinition } = await show(name);
    return (nextDefinition ?? definition)!.disks.map(({ target, volumeId }) => `${target} ${volumeId}`);
  };

  await t.test("the example", async (t) => {
    const space = await Workspace.create(host, "example");
    await space.write(`ssh_key = "${KEY}"\nimage_source = "${imageFile}"\n`, "terraform.tfvars");
    const example = await readFile(join(CHECKOUT, "examples/terraform/main.tf"), "utf8");
    await space.write("", "versions.tf");
    const out = await space.apply(example);
    t.match(out, /6 added/);
    t.match(out, /url = "http:\/\/10\.80\.0\.\d+\/"/);
    t.match(out, /"web3" = "10\.80\.0\.\d+"/);
    t.notMatch(out, "nginx", "user data is sensitive");
    t.equal(await space.plan(), "");

    await host.must("vm", "set", "web1", "--label", "owner=bob", "--description", "by hand");
    await host.must("vm", "delete", "web2", "--yes", "--wait");
    const repair = await space.apply();
    t.match(repair, /- "owner" = "bob"/);
    t.match(repair, /\+ "web2",/, "the load balancer lists the deleted VM again");
    t.match(repair, /1 added, 2 changed, 0 destroyed/);
    t.notOk((await show("web1")).definition?.description, "an attribute that the configuration omits is reset");
    t.equal(await space.plan(), "");

    await space.write(example.replace("count  = 3", "count  = 4").replace('role = "web"', 'role = "front"'));
    await space.must("plan", "-out=saved");
    await host.must("vm", "restart", "web3", "--force", "--wait");
    t.match(await space.must("apply", "saved"), /1 added, 4 changed/, "a saved plan applies in a cluster that has changed since");

    t.match(await space.must("destroy", "-auto-approve"), /7 destroyed/);
    t.notMatch((await readdir(space.directory)).join(), "roost-terraform-", "no socket is left");
  });

  await t.test("errors appear at plan, on their line", async (t) => {
    const space = await Workspace.create(host, "errors");
    await host.must("vm", "create", "taken", "--cpus", "1", "--memory", "64", "--image", "one", "--stopped");
    await space.write(`
      resource "roost_network" "new" { name = "new" }
      resource "roost_vm" "typo" {
        name = "typo"
        cpus = 1
        memory = 64
        nics = [{ network = "nwe" }]
      }
      resource "roost_vm" "dependent" {
        name = "dependent"
        cpus = 1
        memory = 64
        firmware = "efi"
        nics = [{ network = roost_network.new.name }]
      }
      resource "roost_vm" "taken" {
        name = "taken"
        cpus = 1
        memory = 64
      }
      resource "roost_firewall" "rule" {
        name = "rule"
        labels = { a = "b" }
        allow = ["tcp/99999"]
      }`);
    const errors = await space.plan();
    t.match(errors, /Error: nics\[0\]\.network: .*"nwe"[^]*?network = "nwe"/);
    t.match(errors, /Error: firmware: [^]*?firmware = "efi"/);
    t.match(errors, /Error: .*"taken".* exists/);
    t.match(errors, /Error: allow\[0\]: /);
    t.equal(errors.match(/Error: /g)?.length, 4, errors);
    await space.write('resource "roost_vm" "a" {\n name = "a"\n memory = "lots"\n}');
    t.match((await space.tofu("validate")).err, /memory: expected/);
  });

  await t.test("updates keep the VM and its data", async (t) => {
    const space = await Workspace.create(host, "updates");
    const db = (body: string, volume = 'name = "data"\n size = "16MiB"'): string => `
      resource "roost_volume" "data" {\n${volume}\n}
      resource "roost_vm" "db" {\n${body.replaceAll(";", "\n")}\n}`;
    const disks = '{ image = "one" }, { size = "8MiB" }, { size = "12MiB" }';
    await space.apply(db(`name = "db"; cpus = 0.3; memory = "1024MiB"; disks = [${disks}]`));
    t.equal(await space.plan(), "");
    const { id } = await show("db");
    const [vda, vdb, vdc] = await listDisks("db");

    const base = 'name = "db1"; cpus = 2; memory = "512MiB"; allow_restart = true; labels = { a = "b" }';
    const volume = 'name = "data1"\n size = "32MiB"';
    const grown = await space.apply(db(`${base}; disks = [${disks.replace("12", "24")}, { volume_id = roost_volume.data.id }]`, volume));
    t.match(grown, /0 added, 2 changed, 0 destroyed/);
    t.match(await show("db1"), { id, state: "running", definition: { cpus: 2, memoryMib: 512, context: {} } });
    const vdd = (await listDisks("db1"))[3];
    t.equal(await space.plan(), "");

    const rest = '{ image = "one" }, { size = "24MiB" }, { volume_id = roost_volume.data.id }';
    t.match(await space.apply(db(`${base}; disks = [${rest}]`, volume)), /disk vdb is detached from db1/);
    t.same(await listDisks("db1"), [vda, vdc, vdd], "the disk in the middle is the one that is removed");
    t.match(JSON.parse(await host.must("volume", "show", vdb!.slice(4), "-o", "json")), { state: "ready", standalone: true });
    await host.must("volume", "resize", vdc!.slice(4), "48MiB", "--wait");
    await host.must("volume", "resize", "data1", "64MiB", "--wait");
    t.equal(await space.plan(), "", "disks that were grown by hand stay as they are");

    await space.write(db(`${base}; disks = [${rest.replace("24", "20")}]`, volume));
    t.match(await space.plan(), /disks\[1\]\.size: .*can only grow/);
    await space.write(db(`${base}; disks = [${rest.replace("one", "two")}]`, volume));
    t.match(await space.plan(), /roost_vm.db must be replaced/);

    await space.apply(db(`${base}; protected = true; running = false; disks = [${rest}]`, volume));
    t.match(await show("db1"), { id, state: "stopped" });
    t.match((await space.tofu("plan", "-destroy")).err, /has deletion protection/);
    await space.apply(db(`${base}; running = true; disks = [${rest}]`, volume));
    t.match(await show("db1"), { id, state: "running" });
    t.match(await space.apply(db(`${base}; disks = [${rest.replace("one", "two")}]`, volume)), /1 added, 0 changed, 1 destroyed/);
    t.match((await listDisks("db1"))[2], vdd!.slice(4), "the volume outlives the VM");
    await space.must("destroy", "-auto-approve");
  });

  await t.test("templates, data sources and imports", async (t) => {
    const space = await Workspace.create(host, "templates");
    const config = (memory: number): string => `
      data "roost_image" "one" { name = "one" }
      resource "roost_vm" "gold" {
        name = "gold"
        cpus = 2
        memory = 128
        clock = "local"
        labels = { os = "debian" }
        disks = [{ image = data.roost_image.one.name, size = "8MiB" }]
        running = ${memory === 0}
      }
      resource "roost_template" "gold" {
        count = ${memory === 0 ? 0 : 1}
        name = "gold"
        vm = roost_vm.gold.name
      }
      resource "roost_vm" "copy" {
        count = ${memory === 0 ? 0 : 1}
        name = "copy"
        template = roost_template.gold[0].name
        memory = ${memory}
        labels = { role = "web" }
      }`;
    await space.apply(config(0));
    await space.apply(config(64));
    t.equal(await space.plan(), "");
    const disks = await listDisks("copy");
    t.match(await space.apply(config(96)), /copy needs a restart to change its memory[^]*0 added, 1 changed/);
    t.match((await show("copy")).nextDefinition, { cpus: 2, memoryMib: 96, clock: "local", labels: { os: "debian", role: "web" } });
    t.same(await listDisks("copy"), disks);
    t.equal(await space.plan(), "", "also while a restart is pending");

    const imported = await Workspace.create(host, "imported");
    const imports = { "roost_vm.gold": "gold", "roost_template.gold[0]": "gold", "roost_vm.copy[0]": "copy" };
    const blocks = Object.entries(imports).map(([to, id]) => `import {\n to = ${to}\n id = "${id}"\n}\n`);
    await imported.write(blocks.join(""), "imports.tf");
    const out = await imported.apply(config(96));
    t.match(out, /3 imported, 0 added, \d changed, 0 destroyed/);
    t.notMatch(out, "roost_vm.gold will be updated", out);
    t.same(await listDisks("copy"), disks);
    t.equal(await imported.plan(), "");

    const generated = await Workspace.create(host, "generated");
    await generated.write(blocks[0]!);
    t.match(await generated.must("plan", "-generate-config-out=generated.tf"), /1 to import, 0 to add, 0 to change/);
  });

  await t.test("a VM that fails to start is still tracked", async (t) => {
    const space = await Workspace.create(host, "tainted");
    await space.write('provider "roost" { timeout = "3s" }', "provider.tf");
    await space.write('resource "roost_vm" "a" {\n name = "held"\n cpus = 1\n memory = 64\n requirements = "cpus > 9999"\n}');
    const { out, err } = await space.tofu("apply", "-auto-approve");
    t.match(out, /held cannot start now/);
    t.match(err, /timed out after 3s/);
    t.match(await space.plan(), /is tainted, so it must be replaced/);
    t.match(await space.must("destroy", "-auto-approve"), /1 destroyed/);
  });

  await t.test("the plan stays empty after a migration and a failover", async (t) => {
    const second = await hosts.add("n2");
    const third = await hosts.add("n3");
    await second.join(host, "--pool-dirs", hosts.root);
    await third.join(host, "--pool-dirs", hosts.root);
    await mkdir(join(hosts.root, "shared"));
    await host.must("pool", "create", "shared", "--path", join(hosts.root, "shared"), "--shared");
    const space = await Workspace.create(host, "moves");
    await space.apply('resource "roost_vm" "a" {\n name = "ha"\n cpus = 1\n memory = 64\n disks = [{ pool = "shared", size = "8MiB" }]\n}');
    const target = (await show("ha")).node === "n2" ? third : second;
    await host.must("vm", "migrate", "ha", "--node", target.name, "--wait");
    t.equal(await space.plan(), "");
    await target.kill();
    await host.until("unreachable", async () => /unreachable|fenced/.test(await host.must("node", "list")));
    await host.roost("node", "fence", target.name, "--confirmed");
    await host.until("failed over", async () => {
      const { node, state } = await show("ha");
      return node !== target.name && state === "running";
    });
    t.equal(await space.plan(), "");
  });
});
