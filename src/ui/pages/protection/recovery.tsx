/** A VM's snapshots, backups and trash on one timeline. */
import type { JSX } from "preact";
import { capitalize, formatCount } from "../../../base/text/words.ts";
import { formatBytes } from "../../../base/units.ts";
import type { ListRecoveryPointsResponse__Output, RecoveryPoint__Output } from "../../../gen/roost/v1/protection.ts";
import { getVdcName, readAll, useLoader, type Vm } from "../../client/store.ts";
import { Since, StatusBadge } from "../../components/basics.tsx";
import { FormButton } from "../../components/form/button.tsx";
import { FreezeFailure } from "../../components/freeze-failure.tsx";
import { Table, Timestamp } from "../../components/table.tsx";
import { formatTime } from "../../format/text.ts";
import { BackupActions, OpenTasks } from "../backup/list.tsx";
import { SnapshotActions } from "../snapshots.tsx";

/** @param vm absent if it has been deleted */
export function RecoveryTimeline({ name, vm }: { name: string; vm?: Vm }): JSX.Element | null {
  const path = `/vms/${encodeURIComponent(name)}/recovery-points`;
  const { value, error } = useLoader(path, ["snapshot", "backup", "volume", "vm.disk", "task.done", "task.failed"], () =>
    readAll(path, (page: ListRecoveryPointsResponse__Output) => page.points),
  ).value;
  const newest = value?.rows.find(({ kind }) => kind === "backup")?.backup ?? undefined;
  if (vm === undefined && value?.rows.length === 0) return null;
  return (
    <section class="stack">
      <div class="head">
        <p>{value !== null && <Summary name={name} points={value.rows.filter(({ state }) => state === "ready")} />}</p>
        <div class="acts">
          {newest !== undefined && (
            <FormButton vdc={vm === undefined ? newest.vdc : getVdcName(vm)} form={(forms) => forms.restoreNewestBackup(name)}>
              Restore newest backup
            </FormButton>
          )}
          {vm !== undefined && (
            <>
              <FormButton vdc={getVdcName(vm)} form={(forms) => forms.createSnapshot(vm)}>
                Create snapshot
              </FormButton>
              <FormButton vdc={getVdcName(vm)} form={(forms) => forms.createBackup(vm.name)}>
                Create backup
              </FormButton>
            </>
          )}
        </div>
      </div>
      {vm !== undefined && <OpenTasks query={`&vm=${vm.id}`} />}
      <Table
        rows={value?.rows}
        error={error}
        rowKey={({ id }) => id}
        searchTerms={({ kind, description, state, atMs }) => [kind, description, state, formatTime(atMs)]}
        columns={[
          ["Time", ({ atMs }) => <Timestamp ms={atMs} />],
          ["Recovery point", renderPoint, "text"],
          ["Size", ({ sizeBytes }) => formatBytes(sizeBytes), "n lo"],
        ]}
        actions={renderActions}
      />
    </section>
  );
}

function Summary({ name, points }: { name: string; points: readonly RecoveryPoint__Output[] }): JSX.Element {
  if (points[0] === undefined) return <>{name} has no snapshot or backup to go back to.</>;
  return (
    <>
      {name} has {formatCount(points.length, "recovery point")}. The newest is <Since ms={points[0].atMs} /> old.
      {points.every(({ kind }) => kind !== "backup") && " None is a backup, so all would be lost together with its pool."}
    </>
  );
}

function renderPoint({ kind, description, state, snapshot, backup, deletedVm, removedDisk }: RecoveryPoint__Output): JSX.Element {
  const expiresAtMs = (snapshot ?? backup ?? deletedVm ?? removedDisk)?.expiresAtMs ?? 0;
  return (
    <>
      {capitalize(kind)}{" "}
      <span class="soft">
        {description}
        {expiresAtMs !== 0 && `, until ${formatTime(expiresAtMs)}`}
      </span>{" "}
      {state !== "ready" && <StatusBadge shape={state === "damaged" || state === "missing" ? "bad" : "go"}>{state}</StatusBadge>}
      {backup !== null && backup.checkedAtMs !== 0 && <div class="soft">Checked {formatTime(backup.checkedAtMs)}</div>}
      <FreezeFailure freezeError={(snapshot ?? backup)?.freezeError ?? ""} />
    </>
  );
}

function renderActions({ snapshot, backup, deletedVm, removedDisk }: RecoveryPoint__Output): JSX.Element | null {
  if (snapshot !== null) return <SnapshotActions row={snapshot} />;
  if (backup !== null) return <BackupActions backup={backup} />;
  return deletedVm !== null ? (
    <FormButton vdc={deletedVm.vdc} form={(forms) => forms.undeleteVm(deletedVm)}>
      Restore VM
    </FormButton>
  ) : (
    <FormButton vdc={removedDisk!.vdc} form={(forms) => forms.undeleteVolume(removedDisk!)}>
      Restore as volume
    </FormButton>
  );
}
