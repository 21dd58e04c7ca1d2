/** docs/how-to/san.md on two hosts with KVM. A guest writes numbered blocks throughout. */
// @area block
import t from "tap";
import { BlockLab, until } from "../support/real/block-lab.ts";
import { connect, type KvmHost } from "../support/real/kvm-hosts.ts";
import { San, WWID } from "../support/real/san.ts";

t.setTimeout(7_000_000);
t.test("a SAN under KVM", async (t) => {
  const cluster = await BlockLab.up(t, 3);
  const { lab, share } = cluster;
  const h1 = await cluster.createHost(1);
  const h2 = await cluster.createHost(2);
  const [san] = await Promise.all([
    connect(lab, "san", 0).then(({ network }) => San.boot(network, lab.subnet, 2_048)),
    cluster.powerOn(h1),
    cluster.powerOn(h2),
  ]);
  t.teardown(() => san.host[Symbol.asyncDispose]());
  const connectSan = ({ name, machine }: KvmHost): Promise<unknown> => san.connect(machine, name, "systemctl restart iscsid multipathd");
  let acknowledged = 0;

  await cluster.step("a guest writes to a new pool on the SAN", async (t) => {
    await Promise.all([h1, h2].map((host) => connectSan(host).then(() => cluster.join(host))));
    await cluster.roost(`pool create san --lvm ${WWID} --shared`);
    await cluster.waitForPool("san", 2);
    await cluster.roost(`image import writer ${share}/writer.raw --pool san --wait`);
    const disks = "[{image: writer, pool: san, size: 64MiB}, {pool: san, size: 64MiB, format: raw}]";
    await cluster.roost("vm create -f - --node h1 --wait", `name: db\ncpus: 1\nmemory: 16MiB\nnics: []\ndisks: ${disks}\n`);
    acknowledged += await cluster.waitForWrites("db", h1);
    t.match(await cluster.virsh("db", h1, "dumpxml", "| grep qcow2"), /cache='none' error_policy='stop'.* io='native'/);
  });

  await cluster.step("it migrates live, and its old host deactivates its volumes", async (t) => {
    await cluster.roost("vm migrate db --node h2 --wait");
    await cluster.waitForWrites("db", h2);
    await t.resolves(until("h1 to deactivate them", async () => !/^roost-/m.test(await h1.machine.must("dmsetup ls"))));
  });

  await cluster.step("it keeps writing during a snapshot and two backups", async (t) => {
    await cluster.roost("snapshot create db early --wait");
    for (let i = 0; i < 2; i++) await cluster.roost("backup create db --store nas --wait");
    const writes = await cluster.waitForWrites("db", h2);
    t.ok(writes > 0, `${writes} writes on h2`);
    acknowledged += writes;
  });

  await cluster.step("it fails over when its host loses all paths", async (t) => {
    await san.cutPaths(h2.machine, 2);
    await t.resolves(cluster.waitForVm("db", "running", h1));
    await san.cutPaths(h2.machine, 0);
    await cluster.waitForPool("san", 2);
    acknowledged += await cluster.waitForWrites("db", h1);
  });

  await cluster.step("it fails over when its host loses power, and has every acknowledged block", async (t) => {
    await h1.machine.reset();
    acknowledged += await cluster.waitForWrites("db", h2);
    await cluster.expectBlocks(t, "db", h2, acknowledged);
    await cluster.roost("vm stop db --force --wait");
  });

  await cluster.step("the host that lost power has the SAN again", async (t) => {
    await cluster.powerOn(h1);
    await connectSan(h1);
    await t.resolves(cluster.waitForPool("san", 2));
  });
});
