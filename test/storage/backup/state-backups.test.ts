/** State backups in a directory store. */
import t from "tap";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { computeKeyId } from "../../../src/base/crypto/sealed-box.ts";
import { snapshotTables } from "../../../src/cluster/persistence/digest.ts";
import { sealStateBackup } from "../../../src/cluster/persistence/sealed-state-backup.ts";
import { describeState } from "../../../src/cluster/persistence/state-backup.ts";
import { newRecoveryKey } from "../../../src/cluster/secrets/recovery-key.ts";
import { openBackupStore } from "../../../src/storage/backup/store.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { createTempDir } from "./support.ts";

t.test("two voters can back up the same state at once, but a damaged copy is an error", async (t) => {
  const location = { kind: "dir", path: await createTempDir(t) } as const;
  const store = await openBackupStore({ location, key: null }, { nodeId: "n1", mayInitialize: true });
  t.teardown(() => store.close());
  const { state } = (await testCluster(1)).store;
  const { publicKey } = newRecoveryKey();
  const head = describeState(state.cluster!, state, Date.now());
  const seal = (): Buffer => finishSteps(sealStateBackup(head, snapshotTables(state), publicKey));
  const write = (data: Buffer) => store.writeStateBackup({ ...head, keyId: computeKeyId(publicKey) }, data, { mayExpire: true });
  await t.resolves(Promise.all([seal(), seal(), seal()].map(write)));
  await t.rejects(write(seal().subarray(0, -1)), /damaged/);
});
