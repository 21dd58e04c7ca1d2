/** A VM whose schedule backs it up to a real store, and copies the backups to another with a different key. */
import { randomUUID } from "node:crypto";
import { join } from "node:path";
import type { Test } from "tap";
import { BackupStores } from "../../../src/agent/backup/stores.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { DAY_MS, MINUTE_MS } from "../../../src/base/units.ts";
import { listVmBackups } from "../../../src/model/backup/backup.ts";
import type { BackupScheduleSpec } from "../../../src/model/backup/schedule.ts";
import type { BackupStoreSpec } from "../../../src/model/backup/store.ts";
import { toVmConfig } from "../../../src/model/snapshot/snapshot.ts";
import { openBackupStore } from "../../../src/storage/backup/store.ts";
import { createPattern, createTempDir, serveBuffer } from "../../storage/backup/support.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { startBackups } from "../../support/cluster/backups.ts";
import { sleep } from "../../../src/base/async/timeout.ts";
import { Transaction } from "../../../src/state/transaction.ts";
import { recordBackupTest } from "../../../src/state/backup/backups.ts";
import { msg } from "../../../src/model/messages/message.ts";

export const keepLast = (last: number) => ({ last, daily: 0, weekly: 0, monthly: 0 });

export async function setUp(t: Test) {
  const dir = await createTempDir(t);
  const cluster = await testCluster(1, randomUUID, Date.parse("2027-01-01T12:00Z"));
  const { store, nodeIds } = cluster;
  const { state } = store;
  const data = Buffer.concat(["a", "b", "c", "d"].map((label) => createPattern(label)));
  const { address } = await serveBuffer(t, dir, data);
  const getSecrets = ({ name }: BackupStoreSpec) => (name === "nas" ? {} : { key: "k".repeat(32) });
  const stores = new BackupStores({
    nodeId: nodeIds[0]!,
    view: () => state,
    open: openBackupStore,
    readSecrets: async (spec) => getSecrets(spec),
    hostDirs: { allowed: [dir], data: "/nonexistent" },
    newSocketPath: async () => join(dir, randomUUID()),
    report: (command) => store.propose(command, { actor: `node:${nodeIds[0]}` }),
    log: silentLogger,
  });
  const { ask, lead, createVm } = await startBackups(t, cluster, {
    backupStores: stores,
    openBackupDisk: (...disk) => stores.openDisk(...disk),
    captureVm({ vmId, signal }, use) {
      const config = toVmConfig(state.vms.get(vmId)!);
      const location = { ...address, format: "raw" } as const;
      const disks = config.definition.disks.map((disk) => ({ disk, location, sizeBytes: data.length, changedContext: null }));
      return use({ atMs: store.nowMs, consistency: "crash", config, disks, signal });
    },
  });
  const pass = async (ms: number): Promise<void> => {
    store.nowMs += ms;
    // Jobs on real stores outlast `lead`.
    for (let index = -1; index !== state.index || [...state.tasks.values()].some(({ endedAtMs }) => endedAtMs === null); await sleep(2)) {
      ({ index } = state);
      await lead();
    }
  };
  const vmId = await createVm("web");
  for (const name of ["nas", "far"]) {
    const spec: BackupStoreSpec = { id: name, name, address: { kind: "dir", path: join(dir, name) }, secrets: {}, vdcs: [], markerId: "" };
    spec.markerId = await stores.check(spec, getSecrets(spec));
    await ask({ type: "resource.create", kind: "backup-store", spec });
  }
  const base = { id: "s", name: "nightly", storeId: "nas", crons: { backup: "0 2 * * *" }, timeZone: "UTC", vmIds: [vmId] };
  const spec: BackupScheduleSpec = { ...base, keep: keepLast(2), copy: { storeId: "far", keep: keepLast(3) } };
  await ask({ type: "resource.create", kind: "backup-schedule", spec });
  await pass(0);
  const list = (storeId: string) => listVmBackups(state, vmId).filter((backup) => backup.storeId === storeId);
  return {
    dir,
    vmId,
    nodeId: nodeIds[0]!,
    data,
    store,
    state,
    stores,
    ask,
    pass,
    list,
    days: (storeId: string) => list(storeId).map(({ atMs }) => new Date(atMs).getUTCDate()),
    change: (changes: Partial<BackupScheduleSpec>) => ask({ type: "resource.set", kind: "backup-schedule", spec: { ...spec, ...changes } }),
    /** Records a restore test of the store's newest backup. */
    recordTest: (storeId: string, passed: boolean): void => {
      const tx = new Transaction(state, { requestId: "", origin: "", atMs: store.nowMs, actor: "test", term: 0 }, state);
      recordBackupTest(tx, list(storeId)[0]!.id, { passed, message: msg("asked") });
      for (const row of tx.changes()) state.write(row);
    },
    night: () => pass(DAY_MS).then(() => pass(MINUTE_MS)),
  };
}
