/** All data directories are lost, and the state backup is older than the VMs. Only the OSDs' block devices have what happened since. */
// @area ceph
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { type LabNode, waitFor } from "../../scripts/lab/lab.ts";
import type { GetRecoveryResponse__Output } from "../../src/gen/roost/v1/recovery.ts";
import { createLoopDevice, loopMissing } from "../agent/ceph/loop-devices.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { readCephLogs } from "../support/real/cluster-storage.ts";
import { clusterForTest, type VmRow } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { hideOtherDisks, initOnDevices, startDrill, STEP_MS } from "../support/real/storage-drill.ts";
import { startWriter } from "../support/real/storage-writer.ts";

t.setTimeout(1_800_000);
t.test("an old state and the OSDs' devices", { skip: cephMissing || loopMissing || (await labSkipReason()) }, async (t) => {
  const devices = [1, 2, 3].map(() => createLoopDevice(t, "4G"));
  const cluster = await clusterForTest(t, "storage-old-state", 3);
  t.teardown(async () => void (t.passing() || t.comment(readCephLogs(cluster))));
  const { sharedDir, nodes } = cluster.lab;
  const [n1, n2, n3] = nodes as [LabNode, LabNode, LabNode];
  await initOnDevices(cluster, devices);
  const { storage, roost, step, recover, halt, start, reinstall, joinAnew } = await startDrill(t, cluster);
  const [backupPath, keyPath] = ["state.backup", "recovery-key"].map((name) => join(sharedDir, name));
  const listVms = async (): Promise<Record<string, VmRow>> =>
    Object.fromEntries((JSON.parse(await roost("vm list -o json")) as VmRow[]).map((vm) => [vm.name, vm]));

  await step("the guests come back with every byte", async (t) => {
    const idle = await startWriter(cluster, "idle", n1);
    writeFileSync(keyPath!, await roost("cluster recovery-key create"), { mode: 0o600 });
    await roost(`state backup ${backupPath}`);

    await roost("vm stop idle --force --wait");
    await roost("vm set idle --memory 32MiB");
    const idleDisk = await storage.readDisk("idle", "vda");
    const late = await startWriter(cluster, "late", n2);

    await Promise.all(nodes.map(halt));
    for (const node of nodes) {
      reinstall(node, { keepsOsds: false });
      await hideOtherDisks(node, devices);
    }
    await roost(`state restore ${backupPath} --recovery-key-file ${keyPath} --node n1 --off n2,n3 --listen ${n1.ip} --yes`);
    await start(n1);
    for (const { name } of [n2, n3]) await roost(`node delete ${name} --dead --confirmed --keep-disks --wait`);
    await Promise.all([n2, n3].map(joinAnew));
    t.comment(await roost(recover));

    const isSearched = async (): Promise<boolean> =>
      (JSON.parse(await roost("recovery show -o json")) as GetRecoveryResponse__Output).unsearched.length === 0;
    await waitFor("the pools to be compared with the state", isSearched, STEP_MS, { everyMs: 1_000 });
    t.comment(await roost("recovery show"));
    t.notOk((await listVms())["late"], "the state does not know the newer VM");
    t.comment(await roost("recovery finish --yes"));

    await late.waitForWrites(STEP_MS);
    await late.compare(t, "after the review");
    t.match(await listVms(), { idle: { state: "stopped" }, late: { state: "running" } });
    t.match(await roost("vm show idle"), "32 MiB");
    t.ok((await storage.readDisk("idle", "vda")).equals(idleDisk), "the VM that was stopped after the backup has not run");
    await roost("vm start idle --wait");
    await idle.waitForWrites(STEP_MS);
    await idle.compare(t, "after its start");
  });
});
