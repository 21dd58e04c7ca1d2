/** The cluster storage recovers after a state restore, as in docs/how-to/recovery.md#storage-recovery. A guest is writing when each disaster strikes. */
// @area ceph
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import type { LabNode } from "../../scripts/lab/lab.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { storageClusterForTest } from "../support/real/cluster-storage.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { startDrill } from "../support/real/storage-drill.ts";

t.setTimeout(1_800_000);
t.test("the cluster storage after a state restore", { skip: cephMissing || (await labSkipReason()) }, async (t) => {
  const cluster = await storageClusterForTest(t, "storage-state", { fileSize: "2GiB" });
  const { roost, step, until, untilHint, recover, halt, start, reinstall, joinAnew } = await startDrill(t, cluster);
  const { sharedDir, nodes } = cluster.lab;
  const [n1, n2, n3] = nodes as [LabNode, LabNode, LabNode];
  const [backupPath, keyPath] = ["state.backup", "recovery-key"].map((name) => join(sharedDir, name));
  const backUpState = async (): Promise<void> => {
    rmSync(backupPath!, { force: true });
    await roost(`state backup ${backupPath}`);
  };

  await step("the state is older than the storage", async () => {
    await backUpState();
    await roost("storage disk add n2 --file-size 2GiB --yes --wait");
    await Promise.all(nodes.map(halt));
    await n1.must(`cd ${n1.dataDir} && mkdir old && mv identity.json state raft* old`);
    await roost(`state restore ${backupPath} --node n1 --off n2,n3 --listen ${n1.ip} --yes`);
    await start(n1);
    for (const node of [n2, n3]) await roost(`cluster rejoin ${n1.ip}:7710 --yes`, node);
    await start(n2, n3);
    await untilHint("adopt them");
    await roost(recover);
    await until("four disks", ({ disks }) => disks.length === 4);
  });

  await step("all system disks are lost", async () => {
    writeFileSync(keyPath!, await roost("cluster recovery-key create"), { mode: 0o600 });
    await backUpState();
    await Promise.all(nodes.map(halt));
    for (const node of nodes) reinstall(node, { keepsOsds: true });
    await roost(`state restore ${backupPath} --recovery-key-file ${keyPath} --node n1 --off n2,n3 --listen ${n1.ip} --yes`);
    await start(n1);
    for (const { name } of [n2, n3]) await roost(`node delete ${name} --dead --confirmed --keep-disks --wait`);
    await Promise.all([n2, n3].map(joinAnew));
    await roost(recover);
  });
});
