/** What the migration makes of the files that the VMs of release 0.1.0 name. */
import t from "tap";
import { buildMigratedState } from "../../../src/cluster/persistence/migrate.ts";
import { listDefinitions, type Vm } from "../../../src/model/vm/vm.ts";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { isPrivateFile } from "../../../src/model/volume/owners.ts";
import { listSourceRows, listSources } from "../../../src/model/volume/sources.ts";
import { listVolumeUsers } from "../../../src/model/volume/users.ts";
import { findAttachedVolume, listVmsWithTrashed, mustExist, volumeReference } from "../../../src/model/volume/volume.ts";
import { requireMigrations } from "../../../src/state/migrations/migrations.ts";
import { unpackSample } from "../../support/releases/formats.ts";
import { readStoredTables } from "../../support/releases/stored-rows.ts";
import { mapRows } from "../../../src/state/migrations/migration.ts";

for (const format of [2, 4])
  await t.test(`format ${format}`, async (t) => {
    using sample = unpackSample(format, "cluster");
    // The sample has no VM with UEFI or a TPM.
    const tables = mapRows<Vm>(readStoredTables(sample), "vms", (vm) =>
      vm.definition.name === "borrower"
        ? { ...vm, definition: { ...vm.definition, firmware: "uefi", tpm: true }, written: { vda: 1, tpm: 1 } }
        : vm,
    );
    const state = buildMigratedState(tables, requireMigrations(format, "the sample"), []);
    const getVm = (name: string): Vm => state.vms.get(state.vmIdByName.get(name)!)!;
    const vms = listVmsWithTrashed(state);

    const sources = vms.flatMap(listDefinitions).flatMap(listSources);
    t.ok(sources.length > 5);
    for (const { id, reference } of sources)
      t.same([...new Set(listSourceRows(state, id).map(volumeReference))], [reference], `${reference} has a volume`);

    const borrowed = state.volumes.get(getVm("borrower").definition.disks[1]!.sourceId!)!;
    t.ok(borrowed.vmId !== null && borrowed.vmId !== getVm("borrower").id, "a borrowed disk stays borrowed");
    const lun = state.volumes.get(getVm("lun-a").definition.disks[0]!.sourceId!)!;
    t.same(
      listVolumeUsers(state, lun).map(({ definition }) => definition.name),
      ["lun-a", "lun-b"],
    );
    t.same(
      ["shop", "other"].map((vdc) => isPrivateFile(state, "default/tenant.raw", vdc)),
      [false, true],
    );

    const borrower = getVm("borrower");
    t.match(
      listNvramDisks(borrower.definition).map((disk) => findAttachedVolume(state, borrower.id, disk)),
      [
        { file: `vm-${borrower.id}-nvram.raw`, state: "ready" },
        { file: `vm-${borrower.id}-tpm.raw`, state: "ready", writtenSince: 1 },
      ],
    );
    const haveRun = vms.filter(({ history }) => history.some((entry) => entry.state === "running"));
    const disks = haveRun.flatMap((vm) => vm.definition.disks.filter(({ volumeId }) => volumeId).map((disk) => mustExist(state, vm, disk)));
    t.ok(disks.length > 5 && disks.every(Boolean), "no disk that a guest has had is ever recreated");
  });

await t.test("a disk whose pool changed before it was created gets the row of the file that its node made", async (t) => {
  using sample = unpackSample(4, "single");
  const tables = mapRows<{ vmId: string | null; role: { kind: string } }>(readStoredTables(sample), "volumes", (row) =>
    row.vmId !== null && row.role.kind === "disk" ? { ...row, pool: "earlier", format: "raw" } : row,
  );
  const state = buildMigratedState(tables, requireMigrations(4, "the sample"), []);
  const [disk] = state.vms.get(state.vmIdByName.get("web")!)!.definition.disks;
  t.match(state.volumes.get(disk!.volumeId!), { pool: "default", format: "qcow2" });
});
