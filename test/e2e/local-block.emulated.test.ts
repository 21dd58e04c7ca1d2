/** docs/how-to/pools.md#lvm-and-zfs on a host with KVM. A guest writes numbered blocks throughout. */
// @area block
import { writeFile } from "node:fs/promises";
import t from "tap";
import { BlockLab } from "../support/real/block-lab.ts";

t.setTimeout(3_600_000);
t.test("thin LVM and ZFS under KVM", async (t) => {
  const cluster = await BlockLab.up(t, 1);
  // On a slow machine, the timers of the agent and the keeper, and the checks of two pools, use up most of one emulated CPU.
  const h1 = await cluster.createHost(1, 2);
  await cluster.powerOn(h1);
  await cluster.join(h1);

  await cluster.step("a Proxmox VE guest on thin LVM is taken over in place", async (t) => {
    for (const line of [
      "truncate -s 1G /pve /tank && vgcreate pve $(losetup --find --show /pve)",
      "lvcreate --size 192M --errorwhenfull y --thinpool pve/data",
      ...[0, 1].map((i) => `lvcreate --virtualsize 32M --name vm-100-disk-${i} pve/data`),
      "dd if=/mnt/writer.raw of=/dev/pve/vm-100-disk-0 bs=1M conv=fsync",
      "modprobe zfs && zpool create -m none tank /tank",
    ])
      await h1.machine.must(line);
    await cluster.roost("pool create thin --lvm pve/data");
    await cluster.roost("pool create tank --zfs tank");
    for (const pool of ["thin", "tank"]) await cluster.waitForPool(pool, 1);
    const disks = [0, 1].map((i) => `virtio${i}: local-lvm:vm-100-disk-${i},size=32M\n`);
    await writeFile(`${cluster.share}/100.conf`, `name: old\nmemory: 16\ncores: 1\n${disks.join("")}`);
    await cluster.roost(`vm import ${cluster.share}/100.conf --in-place --pool thin --node h1 --wait`);
    t.notMatch(await h1.machine.must("lvs"), /vm-100-disk/, "the source can no longer start it");
    await cluster.roost("vm start old --wait");
    await cluster.waitForWrites("old", h1);
    await cluster.roost("snapshot create old early --wait");
    await cluster.roost("backup create old --store nas --wait");
  });

  await cluster.step("it pauses while the thin pool is full", async (t) => {
    await h1.machine.run("lvcreate --virtualsize 256M --name filler pve/data && dd if=/dev/zero of=/dev/pve/filler bs=4M oflag=direct");
    await t.resolves(cluster.waitForVm("old", "paused", h1));
    await h1.machine.must("lvextend --size +512M pve/data");
    await cluster.waitForWrites("old", h1);
  });

  await cluster.step("it moves to ZFS while it runs, and has every acknowledged block", async (t) => {
    await cluster.roost("vm move-disks old --pool tank --wait");
    await cluster.profile("snapshot create old late --wait", h1, "tank");
    await cluster.expectBlocks(t, "old", h1, await cluster.waitForWrites("old", h1));
  });
});
