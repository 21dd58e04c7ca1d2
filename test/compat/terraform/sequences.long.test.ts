/** Sequences of changes, imports and interruptions with real OpenTofu. */
// @area compat
// @lane shared
import { opentofuMissing, Workspace } from "../../support/real/opentofu.ts";
import "../../support/real/private-network.ts";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import type { Vm__Output } from "../../../src/gen/roost/v1/vm.ts";
import { Hosts } from "../../support/real/loopback-hosts.ts";
import { readGuide } from "../../support/guide.ts";

const resource = (type: string, name: string, body: string): string =>
  `resource "roost_${type}" "${name}" {\nname = "${name}"\n${body.replaceAll(";", "\n")}\n}\n`;
const toImport = (type: string, name: string): string => `import {\n to = roost_${type}.${name}\n id = "${name}"\n}\n`;

void t.test("sequences", { skip: opentofuMissing }, async (t) => {
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  const host = await hosts.add("n1");
  await host.up("--pool-dirs", hosts.root);
  const show = async (name: string): Promise<Vm__Output> => JSON.parse(await host.must("vm", "show", name, "-o", "json")) as Vm__Output;
  const listDisks = async (name: string): Promise<string[]> => {
    const { definition, nextDefinition } = await show(name);
    return (nextDefinition ?? definition)!.disks.map(({ target, volumeId }) => `${target} ${volumeId}`).toSorted();
  };
  const test = (name: string, run: (child: typeof t, space: Workspace) => Promise<void>): Promise<unknown> =>
    t.test(name, async (child) => run(child as typeof t, await Workspace.create(host, name.replaceAll(/\W/g, "").slice(0, 12))));

  await test("the guide, as a tenant and in the wrong cluster", async (t, space) => {
    await host.must("vdc", "create", "shop");
    await host.must("user", "create", "ann", "--role", "admin");
    await host.must("user", "create", "ci", "--vdc", "shop=operator");
    await host.must("user", "token", "create", "plans", "--user", "ci", "--out", join(hosts.root, "ci.yaml"));
    await space.write(`provider "roost" { context = "${hosts.root}/ci.yaml" }`, "provider.tf");
    const guide = readGuide("automation#terraform");
    const config = /```hcl\n(resource[^]*?)```/.exec(guide)![1]!.replaceAll(/^resource .*/gm, '$&\nvdc = "shop"');
    t.match(await space.apply(config), /3 added[^]*address = "10\.[\d.]+"/);
    t.match(await show("db"), { definition: { vdc: "shop" } });
    t.equal(await space.plan(), "");

    const other = await hosts.add("other");
    await other.up();
    await other.must("network", "create", "app");
    await other.must("context", "create", "--out", join(hosts.root, "other.yaml"));
    await space.write(`provider "roost" { context = "${hosts.root}/other.yaml" }`, "provider.tf");
    t.match((await space.tofu("destroy", "-auto-approve")).err, /this resource is in cluster/);
    t.match(await other.must("network", "list"), /app/);
    await other.kill();

    await space.write(`provider "roost" { context = "${hosts.root}/ci.yaml" }`, "provider.tf");
    t.match(await space.must("destroy", "-auto-approve"), /3 destroyed/);
    t.match(await host.must("task", "list"), /(?<!force-)shutdown .*\bdb\b/, "the guest can flush its volume");
  });

  await test("import, then add a volume and reorder the disks", async (t, space) => {
    const imageFile = join(hosts.root, "base.raw");
    await writeFile(imageFile, Buffer.alloc(2 ** 20));
    await host.must("image", "import", "base", imageFile, "--wait");
    await host.must("vm", "create", "old", "--cpus", "1", "--memory", "64", "--image", "base", "--wait");
    const config = (disks: string[]): string =>
      resource("image", "base", 'source = "debian-13"') +
      resource("volume", "extra", 'size = "8MiB"') +
      resource("vm", "old", `cpus = 1; memory = 64; boot_order = ["vda"]; disks = [${disks.join()}]`);
    await space.write(toImport("vm", "old") + toImport("image", "base"), "imports.tf");
    const disks = ['{ image = "base" }', '{ size = "8MiB" }', '{ size = "12MiB" }', "{ volume_id = roost_volume.extra.id }"];
    t.match(await space.apply(config(disks)), /2 imported, 1 added, 2 changed, 0 destroyed/);
    const before = await listDisks("old");
    await space.apply(config([disks[0]!, disks[2]!, disks[1]!, disks[3]!]));
    t.same(await listDisks("old"), before);
    t.equal(await space.plan(), "");
  });

  await test("an ambiguous change fails the plan until the disks are named", async (t, space) => {
    const config = (disks: string): string => resource("vm", "twins", `cpus = 1; memory = 64; running = false; disks = [${disks}]`);
    await space.apply(config('{ size = "8MiB" }, { size = "8MiB" }'));
    const [, second] = await listDisks("twins");
    await space.write(config('{ size = "8MiB" }'));
    t.match(await space.plan(), /Error: disks\[0\]\.target: is required[^]*target = "NAME"/);
    await space.apply(config('{ target = "vdb", size = "8MiB" }'));
    t.same(await listDisks("twins"), [second]);
  });

  await test("drift that is undone by hand is refreshed into the state", async (t, space) => {
    const config = (description: string): string => resource("vm", "drifts", `cpus = 1; memory = 64; description = "${description}"`);
    await space.apply(config("one"));
    await host.must("vm", "set", "drifts", "--description", "two");
    await space.must("apply", "-refresh-only", "-auto-approve");
    await host.must("vm", "set", "drifts", "--description", "one");
    await space.must("apply", "-refresh-only", "-auto-approve");
    t.match(await space.must("show"), /description += "one"/);
  });

  await test("two VMs with the same name fail the plan", async (t, space) => {
    await space.write(resource("vm", "twin", "count = 2; cpus = 1; memory = 64"));
    t.match(await space.plan(), /another vm in this plan is also named twin/);
  });

  await test("cancel, then retry", async (t, space) => {
    const config = (running: boolean): string =>
      resource("vm", "waits", `cpus = 1; memory = 64; running = ${running}; requirements = "label.gpu = \\"yes\\""`);
    await space.apply(config(false));
    await space.write(config(true));
    const { err } = await space.interruptApply(() => host.until("starting", async () => (await show("waits")).desired === "on"));
    t.notMatch(err, /internal|bug/i);
    t.match(await space.plan(), /1 to change, 0 to destroy/, "the VM is not running yet");
    await host.must("node", "set", "n1", "--label", "gpu=yes");
    await space.apply();
    t.equal(await space.plan(), "");
  });

  await test("the default vdc is spelled out", async (t, space) => {
    await space.apply(resource("vm", "plain", "cpus = 1; memory = 64"));
    await space.write(resource("vm", "plain", 'cpus = 1; memory = 64; vdc = "default"'));
    t.notMatch(await space.plan(), /must be replaced/);
  });
});
