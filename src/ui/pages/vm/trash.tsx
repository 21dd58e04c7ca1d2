/** The VMs, snapshots and backups that can still be brought back. */
import type { JSX } from "preact";
import { formatCount } from "../../../base/text/words.ts";
import { formatBytes } from "../../../base/units.ts";
import type { ListTrashResponse__Output } from "../../../gen/roost/v1/vm.ts";
import { FormButton, DeleteButton } from "../../components/form/button.tsx";
import { Table, Timestamp } from "../../components/table.tsx";
import { useQuery } from "../../client/store.ts";
import { formatAge } from "../../format/text.ts";
import { SnapshotTable, useSnapshots } from "../snapshots.tsx";
import type { ListBackupsResponse__Output } from "../../../gen/roost/v1/backup.ts";
import { MAX_BATCH } from "../../../model/backup/backup.ts";
import { BackupActions } from "../backup/list.tsx";
import { HoldNotice } from "../retention/hold-notice.tsx";

/** What does not expire may be newer than a restored state, and is only deleted one by one. */
const isExpiring = ({ expiresAtMs }: { expiresAtMs: number }): boolean => expiresAtMs !== 0;

export function Trash(): JSX.Element {
  const { value, error } = useQuery<ListTrashResponse__Output>("/trash", ["vm", "volume", "task"]).value;
  const replaced = useSnapshots().rows?.filter(({ state }) => state === "trash") ?? [];
  const backups = useQuery<ListBackupsResponse__Output>("/backups?trash=true&pageSize=1000", ["backup", "backup-schedule", "task.done"])
    .value.value;
  return (
    <>
      <div class="head">
        <div>
          <h1>
            {value === null
              ? "Trash"
              : value.vms.length === 0
                ? replaced.length + (backups?.backups.length ?? 0) === 0
                  ? "The trash is empty."
                  : "No deleted VMs."
                : `${formatCount(value.vms.length, "VM")} can be restored.`}
          </h1>
          <p class="soft">
            Deleted VMs stay here until they expire. Disks that were removed from a VM are listed under{" "}
            <a href="/volumes?q=trash">Volumes</a>.
          </p>
        </div>
        {value !== null && [...value.vms, ...replaced].filter(isExpiring).length > 1 && (
          <FormButton form={(forms) => forms.emptyTrash(value.vms.filter(isExpiring), replaced.filter(isExpiring))}>Empty trash</FormButton>
        )}
      </div>
      <HoldNotice />
      <Table
        rows={value?.vms}
        error={error}
        rowKey={({ id }) => id}
        searchTerms={({ name, deletedBy }) => [name, deletedBy]}
        columns={[
          ["Name", ({ name }) => <a href={`/vms/${encodeURIComponent(name)}?tab=recovery`}>{name}</a>],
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
            <DeleteButton what={vm.name} vdc={vm.vdc} form={(forms) => forms.emptyTrash([vm])} />
          </>
        )}
      />
      {replaced.length > 0 && (
        <section class="stack">
          <h2>Snapshots</h2>
          <SnapshotTable rows={replaced} error={null} />
        </section>
      )}
      {backups !== null && backups.backups.length > 0 && <TrashedBackups page={backups} />}
    </>
  );
}

function TrashedBackups({ page: { backups, nextPageToken } }: { page: ListBackupsResponse__Output }): JSX.Element {
  const purgeable = backups.filter(isExpiring).slice(0, MAX_BATCH);
  return (
    <section class="stack">
      <div class="head">
        <h2>Backups</h2>
        {purgeable.length > 1 && (
          <FormButton form={(forms) => forms.purgeBackups(purgeable)}>Purge {formatCount(purgeable.length, "backup")}</FormButton>
        )}
      </div>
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
          ["Expires in", (backup) => (backup.state === "deleting" ? "deleting" : formatExpiry(backup)), "n"],
        ]}
        actions={(backup) => <BackupActions backup={backup} />}
      />
      {nextPageToken !== "" && <p class="soft">These are the newest backups in the trash. For older ones, open a VM's Recovery tab.</p>}
    </section>
  );
}

function formatExpiry({ expiresAtMs }: { expiresAtMs: number }): string {
  return expiresAtMs === 0 ? "never" : formatAge(Math.max(0, expiresAtMs - Date.now()));
}
