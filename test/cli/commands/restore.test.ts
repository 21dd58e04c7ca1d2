/** Restores, tests and attachments of backups on the command line, over a cluster in memory. */
import t from "tap";
import type { BackupManifest } from "../../../src/storage/backup/contract.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { golden, transcript } from "../../support/api/golden.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { createNetwork, createPool } from "../../support/cluster/commands.ts";

t.test("restore", async (t) => {
  const host = await cliHost();
  const agents = startFakeAgents(host.cluster);
  t.teardown(async () => {
    agents();
    await host.close();
  });
  const { store, server, nodeIds } = host.cluster;
  const { state } = store;
  const network = { id: "n", name: "default", base: "10.200.0.0", size: 250, prefix: 24, mtu: 1_450 };
  await store.propose(createNetwork(network), { actor: "test" });
  await store.propose(createPool({ id: "p", name: "default", path: "/p", shared: false }), { actor: "test" });
  await agents.quiet();
  const node = state.nodes.get(nodeIds[0]!)!;
  state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, bridges: ["br0", "roost1"] } } });
  await host.run("vm create web1 --disk 1GiB --cpus 1 --memory 128MiB --wait".split(" "));
  const web = state.vms.get(state.vmIdByName.get("web1")!)!;
  const [disk] = web.definition.disks;
  /** A VM of another cluster, with its pool, network, ISO and vdc. */
  const foreign = (id: string, name: string, atMs: number, more: object[] = []): BackupManifest => {
    const iso = { ...disk!, target: "sda", bus: "sata", device: "cdrom", source: "iso/setup.iso", clone: false, readonly: true };
    const disks = [{ ...disk!, pool: "fast" }, iso, ...more];
    const nics = [{ network: "lan", ip: "10.9.0.5", mac: `02:00:00:00:00:${id.slice(0, 2)}`, bridge: "roost7", model: "virtio" }];
    const definition = { ...web.definition, name, vdc: "shop", disks, nics } as typeof web.definition;
    return storeBackup(state, { ...web, id: `vm-${id}`, definition }, { id, atMs, foreign: true, foreignClusterId: "0ld5ite" });
  };
  const manifests = [
    storeBackup(state, web, { id: "aaaaaaaaaaaa", atMs: 100_000 }),
    storeBackup(state, web, { id: "bbbbbbbbbbbb", atMs: 200_000 }),
    storeBackup(state, web, { id: "cccccccccccc", atMs: 300_000, damaged: ["vda"] }),
    foreign("dddddddddddd", "db", 100_000),
    foreign("eeeeeeeeeeee", "db", 200_000),
    foreign("ffffffffffff", "legacy", 200_000, [{ ...disk!, target: "vdb", source: "fast/old.img", clone: false, sizeBytes: null }]),
  ];
  server.subsystems.backupStores.readManifest = async (id) => manifests.find((manifest) => manifest.id === id)!;
  let text = "";
  for (const line of [
    "restore",
    "restore nobody",
    "restore web1 --backup dddd",
    "restore web1 --backup cccc --yes",
    "restore web1 --backup aaaa",
    "restore web1 --yes --wait",
    "restore web1 --backup aaaa --disk vda --yes --wait",
    "restore web1 --backup aaaa --name web1",
    "restore web1 --backup aaaa --name web2 --live --wait",
    "restore web1 --backup aaaa --disk vda --name files --wait",
    "restore web2 --resume",
    "restore --all --store nas",
    "restore --all --store nas --yes",
    "restore --all --store nas --yes --skip-missing --map-pool fast=default --map-network lan=none",
    "vm list",
    "backup test web1 --wait",
    "backup attach web1 --vm web2 --wait",
    "backup detach web2 --wait",
    "backup detach web2",
  ]) {
    await agents.quiet();
    text += await transcript(host, [line]);
  }
  golden(t, "restore", text);
  t.match(await transcript(host, ["restore db --yes"]), /not of the current VM db, but of another cluster's VM/);

  await host.run("ip create vip --network default --ip 10.200.0.50".split(" "));
  const nics = [{ ...web.definition.nics[0]!, ip: "10.200.0.50", mac: "02:00:0a:c8:00:32" }];
  const deleted = { ...web, id: "vm-old", definition: { ...web.definition, name: "old", nics } };
  manifests.push(storeBackup(state, deleted, { id: "111111111111", atMs: 100_000 }));
  t.match(
    await transcript(host, ["restore old --yes --wait"]),
    /old: restored[^]*so the NIC gets new addresses/,
    "a floating IP has since taken the VM's addresses",
  );

  const broken = { ...web, id: "vm-broken", definition: { ...web.definition, name: "broken", memoryMib: 0 } };
  manifests.push(storeBackup(state, broken, { id: "222222222222", atMs: 100_000 }));
  t.match(await transcript(host, ["restore broken --yes"]), /restore its disks one by one with `--disk`/);
  t.notMatch(await transcript(host, ["restore broken --disk vda --name rescued --wait"]), /error/, "only the disk has to be valid");

  const scsi = { ...disk!, target: "sdb", bus: "scsi", volumeId: "old-sdb" } as const;
  const conflicting = {
    ...web.definition,
    tpm: true as const,
    disks: [scsi, { ...scsi, target: "sdc", bus: "pvscsi" as const, volumeId: "old-sdc" }],
  };
  manifests.push(storeBackup(state, { ...web, definition: conflicting }, { id: "333333333333", atMs: 100_000 }));
  t.match(await transcript(host, ["restore web1 --backup 3333 --disk sdx --name lost"]), /sdb, sdc/, "nor must the disks suit each other");
  t.notMatch(await transcript(host, ["restore web1 --backup 3333 --disk tpm --name keys --wait"]), /error/, "also for the TPM's state");
  await host.run("vm stop web1 --wait".split(" "));
  t.match(
    await transcript(host, ["restore web1 --backup 3333 --disk sdb --disk sdc --yes"]),
    /pvscsi cannot be combined with scsi.*nothing was changed/s,
    "unless they are added to a VM",
  );

  const misnamed = { ...web.definition, disks: [{ ...scsi, target: "vdb", volumeId: "old-vdb" }] };
  manifests.push(storeBackup(state, { ...web, definition: misnamed }, { id: "444444444444", atMs: 100_000 }));
  t.notMatch(await transcript(host, ["restore web1 --backup 3333 --disk sdb --yes --wait"]), /error/);
  t.match(
    await transcript(host, ["restore web1 --backup 4444 --disk vdb --yes"]),
    /already uses this position on the scsi bus.*nothing was changed/s,
    "a disk does not return to a position that another has taken",
  );
});
