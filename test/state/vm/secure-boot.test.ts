/** Adding Microsoft's certificates to a VM's UEFI variables. */
import t from "tap";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { diskFileName } from "../../../src/model/volume/volume.ts";
import { STORE_ID, storeBackup } from "../../support/fakes/stored-backups.ts";
import type { CommandLog } from "../log.ts";
import { answer, cluster, desire, dispatch, request, rollback, run, stop } from "../volume/copy-steps.ts";

function listFiles(log: CommandLog): string[] {
  const { definition } = log.vm("v");
  return [...definition.disks, ...listNvramDisks(definition)].map((disk) => diskFileName(log.state, "v", disk));
}

t.test("enrolling certificates replaces only the UEFI variables of a stopped VM, and can be undone", async (t) => {
  const enroll = { type: "vm.enroll-certificates", vmId: "v" } as const;
  t.match(cluster("local", { firmware: "uefi" }).refused(enroll), { code: "no-secure-boot" });
  const log = cluster("local", { firmware: "uefi-secure", tpm: true });
  t.match(log.refused(enroll), { code: "vm-not-stopped" });
  stop(log);
  const [disk, nvram, tpm] = listFiles(log);
  const { definition } = log.vm("v");
  const id = request(log, enroll);
  dispatch(log, id);
  t.match(log.refused(desire("start")), { code: "disks-not-ready" });
  answer(log, id);
  t.same([listFiles(log).toSpliced(1, 1), log.vm("v").definition], [[disk, tpm], definition]);
  t.not(listFiles(log)[1], nvram);
  const trashed = [...log.state.snapshots.values()].find(({ inTrash }) => inTrash === true)!;
  t.same(
    trashed.disks.map(({ volumeId }) => log.state.volumes.get(volumeId)?.file),
    [nvram],
  );
  run(log, rollback(trashed.id));
  t.same(listFiles(log).toSpliced(1, 1), [disk, tpm]);
});

t.test("enrolling certificates does not cancel a backup", async (t) => {
  const log = cluster("shared", { firmware: "uefi-secure" });
  stop(log);
  storeBackup(log.state, log.vm("v"), { id: "aaaaaaaaaaaa", atMs: 1 });
  const store = log.state.backupStores.get(STORE_ID)!;
  log.state.write({ table: "backupStores", key: STORE_ID, row: { ...store, vdcs: ["shop"] } });
  log.ok({ type: "backup.create", vmId: "v", backupId: "bbbbbbbbbbbb", storeId: STORE_ID, description: "" });
  t.match(log.refused({ type: "vm.enroll-certificates", vmId: "v" }), { code: "task-unfinished" });
});
