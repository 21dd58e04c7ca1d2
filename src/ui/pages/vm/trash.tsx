/** The VMs, volumes, snapshots and backups that can still be brought back. */
import type { JSX } from "preact";
import { fetchAllPages } from "../../../base/pagination.ts";
import { formatBytes } from "../../../base/units.ts";
import type { ListBackupsResponse__Output } from "../../../gen/roost/v1/backup.ts";
import type { ListSnapshotsResponse__Output } from "../../../gen/roost/v1/snapshot.ts";
import type { ListTrashResponse__Output } from "../../../gen/roost/v1/vm.ts";
import type { ListVolumesResponse__Output, Volume__Output } from "../../../gen/roost/v1/volume.ts";
import {
  countTrash,
  filterTrash,
  formatTrash,
  isExpiring,
  selectTrash,
  type TrashContents,
} from "../../../model/retention/trash-contents.ts";
import { read } from "../../client/api.ts";
import { findOperatedVdc, hasRole, useLoader } from "../../client/store.ts";
import { FormButton, DeleteButton } from "../../components/form/button.tsx";
import { Table, Timestamp } from "../../components/table.tsx";
import { formatAge } from "../../format/text.ts";
import { BackupActions } from "../backup/list.tsx";
import { HoldNotice } from "../retention/hold-notice.tsx";
import { SnapshotTable } from "../snapshots.tsx";

const TRASH_EVENTS = ["vm.created", "vm.deleted", "vm.changed", "vm.disk", "volume", "snapshot", "backup", "backup-schedule", "task"];

interface Listing extends TrashContents {
  /** A cluster can have far too many backups to load them all for each event. */
  hasOlderBackups: boolean;
}

function readBackups(pageToken: string): Promise<ListBackupsResponse__Output> {
  return read("/backups", { trash: "true", pageSize: "1000", pageToken });
}

async function loadTrash(): Promise<Listing> {
  const [{ vms }, { volumes }, { snapshots }, { backups, nextPageToken }] = await Promise.all([
    read<ListTrashResponse__Output>("/trash"),
    read<ListVolumesResponse__Output>("/volumes"),
    read<ListSnapshotsResponse__Output>("/snapshots"),
    readBackups(""),
  ]);
  return { ...selectTrash({ vms, volumes, snapshots: snapshots.toReversed(), backups }), hasOlderBackups: nextPageToken !== "" };
}

async function addOlderBackups(trash: Listing): Promise<TrashContents> {
  return trash.hasOlderBackups ? selectTrash({ ...trash, backups: await fetchAllPages(readBackups, (page) => page.backups) }) : trash;
}

function selectDeletable(trash: TrashContents): TrashContents {
  return filterTrash(trash, ({ vdc }) => hasRole("operator", vdc));
}

function formatHeading(trash: Listing): string {
  if (countTrash(trash) === 0) return "The trash is empty.";
  return `${trash.hasOlderBackups ? "At least " : ""}${formatTrash(trash)} can be restored.`;
}

export function Trash(): JSX.Element {
  const { value, error } = useLoader("trash", TRASH_EVENTS, loadTrash).value;
  return (
    <>
      <div class="head">
        <div>
          <h1>{value === null ? "Trash" : formatHeading(value)}</h1>
          <p class="soft">Deleted VMs, volumes and backups, and replaced or expired snapshots, stay here until they expire.</p>
        </div>
        {value !== null && countTrash(filterTrash(selectDeletable(value), isExpiring)) > 0 && (
          <FormButton vdc={findOperatedVdc()} form={async (forms) => forms.emptyTrash(selectDeletable(await addOlderBackups(value)))}>
            Empty trash
          </FormButton>
        )}
      </div>
      <HoldNotice />
      <Table
        rows={value?.vms}
        error={error}
        rowKey={({ id }) => id}
        searchTerms={({ name, deletedBy }) => [name, deletedBy]}
        columns={[
          ["VM", ({ name }) => <a href={`/vms/${encodeURIComponent(name)}?tab=recovery`}>{name}</a>],
          ["Deleted", ({ deletedAtMs }) => <Timestamp ms={deletedAtMs} />, "lo"],
          ["Deleted by", ({ deletedBy }) => deletedBy.replace(/^user:/, ""), "lo"],
          ["Disk size", ({ sizeBytes }) => formatBytes(sizeBytes), "n lo"],
          ["Expires in", formatExpiry, "n"],
        ]}
        actions={(vm) => (
          <>
            <FormButton vdc={vm.vdc} form={(forms) => forms.undeleteVm(vm)}>
              Restore<span class="hear"> {vm.name}</span>
            </FormButton>
            <DeleteButton what={vm.name} vdc={vm.vdc} form={(forms) => forms.purgeVms([vm])} />
          </>
        )}
      />
      {value !== null && value.volumes.length > 0 && <TrashedVolumes volumes={value.volumes} />}
      {value !== null && value.snapshots.length > 0 && (
        <section class="stack">
          <h2>Snapshots</h2>
          <SnapshotTable rows={value.snapshots} error={null} />
        </section>
      )}
      {value !== null && value.backups.length > 0 && <TrashedBackups trash={value} />}
    </>
  );
}

function TrashedVolumes({ volumes }: { volumes: readonly Volume__Output[] }): JSX.Element {
  return (
    <section class="stack">
      <h2>Volumes</h2>
      <Table
        rows={volumes}
        rowKey={({ id }) => id}
        searchTerms={({ name, vm, pool, vdc }) => [name, vm, pool, vdc]}
        columns={[
          ["Name", ({ name }) => name, "text"],
          ["Removed from", ({ vm }) => vm || "–", "lo"],
          ["Pool", ({ pool }) => pool, "lo"],
          ["Size", ({ sizeBytes }) => formatBytes(sizeBytes), "n lo"],
          ["Expires in", formatExpiry, "n"],
        ]}
        actions={(volume) => (
          <>
            <FormButton vdc={volume.vdc} form={(forms) => forms.undeleteVolume(volume)}>
              Restore<span class="hear"> volume {volume.name}</span>
            </FormButton>
            <DeleteButton
              what={`volume ${volume.name}`}
              vdc={volume.vdc}
              form={(forms) => forms.actionForm("volume", "DeleteVolume", volume, { now: true, ifInTrash: true })}
            />
          </>
        )}
      />
    </section>
  );
}

function TrashedBackups({ trash: { backups, hasOlderBackups } }: { trash: Listing }): JSX.Element {
  return (
    <section class="stack">
      <h2>Backups</h2>
      <Table
        rows={backups}
        error={null}
        rowKey={({ id }) => id}
        searchTerms={({ id, vm, store, schedule }) => [id, vm, store, schedule]}
        columns={[
          ["VM", ({ vm }) => <a href={`/vms/${encodeURIComponent(vm)}?tab=recovery`}>{vm}</a>],
          ["Created", ({ createdAtMs }) => <Timestamp ms={createdAtMs} />],
          ["Deleted", ({ deletedAtMs }) => <Timestamp ms={deletedAtMs} />, "lo"],
          ["Store", ({ store }) => store, "lo"],
          ["Size", ({ sizeBytes }) => formatBytes(sizeBytes), "n lo"],
          ["Expires in", formatExpiry, "n"],
        ]}
        actions={(backup) => <BackupActions backup={backup} />}
      />
      {hasOlderBackups && <p class="soft">These are the newest backups in the trash. For older ones, open a VM's Recovery tab.</p>}
    </section>
  );
}

function formatExpiry({ expiresAtMs }: { expiresAtMs: number }): string {
  return expiresAtMs === 0 ? "never" : formatAge(Math.max(0, expiresAtMs - Date.now()));
}
