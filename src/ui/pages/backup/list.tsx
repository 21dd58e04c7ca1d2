/** The list of backups. */
import type { JSX } from "preact";
import { formatBytes } from "../../../base/units.ts";
import type { Backup__Output, ListBackupsResponse__Output } from "../../../gen/roost/v1/backup.ts";
import type { GetClusterResponse__Output } from "../../../gen/roost/v1/cluster.ts";
import type { ListBackupStoresResponse__Output } from "../../../gen/roost/v1/resource.ts";
import type { ListTasksResponse__Output } from "../../../gen/roost/v1/task.ts";
import { canViewCluster, hasRoleAnywhere, PERIODIC, useQuery, type VmRow, vms } from "../../client/store.ts";
import { Action, DocsLink, type Shape, StatusBadge } from "../../components/basics.tsx";
import { DeleteButton, FormButton, showForm } from "../../components/form/button.tsx";
import { Menu } from "../../components/menu.tsx";
import { Table, Timestamp } from "../../components/table.tsx";
import { TaskLine } from "../../components/tasks.tsx";
import { formatNames, formatNumber, formatTime } from "../../format/text.ts";
import { navigate } from "../../router.ts";
import { HoldNotice } from "../retention/hold-notice.tsx";
import { FreezeFailure } from "../../components/freeze-failure.tsx";

const BACKUP_ACTIONS: ReadonlySet<string> = new Set([
  "backup",
  "verify-backups",
  "scrub-backups",
  "copy-backups",
  "scan-backups",
  "record-names",
  "collect-garbage",
  "restore",
  "finish-restore",
  "test-backup",
]);
const MAX_TASKS = 5;

const BADGES: Readonly<Record<Backup__Output["state"], readonly [Shape, string]>> = {
  ok: ["run", "ok"],
  damaged: ["bad", "damaged"],
  missing: ["bad", "missing"],
  trash: ["off", "in trash"],
  deleting: ["go", "deleting"],
};

export function Backups(): JSX.Element {
  const stores = useQuery<ListBackupStoresResponse__Output>("/backup-stores", ["backup-store"]).value.value?.backupStores;
  return (
    <>
      <div class="head">
        <div>
          <h1>{summarizeCoverage([...vms.value.values()])}</h1>
          <p class="soft">
            Each backup is complete by itself, and outlives its VM. Deleted and expired backups are in the <a href="/trash">trash</a>.{" "}
            <DocsLink page="how-to/backups" />
          </p>
        </div>
        {stores?.length === 0 ? (
          <FormButton role="admin" kind="main" form={(forms) => forms.createResource("backup-store")}>
            Create backup store
          </FormButton>
        ) : (
          hasRoleAnywhere("operator") && (
            <Action reads kind="main" onClick={() => void showForm((forms) => forms.createBackup())}>
              Create backup
            </Action>
          )
        )}
      </div>
      <HoldNotice />
      <StateBackup />
      <OpenTasks query="" />
      <BackupTable />
    </>
  );
}

function summarizeCoverage(all: readonly VmRow[]): string {
  const wanted = all.filter(({ definition }) => definition?.backup !== "off");
  const missing = wanted.filter(({ lastBackupAtMs }) => lastBackupAtMs === 0).map(({ name }) => name);
  if (missing.length > 0) return `There is no backup of ${formatNames(missing)}.`;
  if (wanted.length === 0) return "Backups";
  return wanted.length === all.length
    ? "Every VM has a backup."
    : `Every VM has a backup, except ${all.length - wanted.length} left out on purpose.`;
}

function StateBackup(): JSX.Element | null {
  const { value } = useQuery<GetClusterResponse__Output>(canViewCluster() ? "/cluster" : "", ["cluster.backup"]).value;
  if (value === null) return null;
  const { stateBackup: backup } = value;
  return (
    <p>
      {backup === null
        ? "The cluster state has no backup."
        : `The cluster state was backed up ${formatTime(backup.atMs)} by ${backup.node} to ${backup.destination} (${formatBytes(backup.bytes)}).`}{" "}
      <DocsLink page="how-to/state-backups">About state backups</DocsLink>
    </p>
  );
}

export function OpenTasks({ query }: { query: string }): JSX.Element | null {
  const open = useQuery<ListTasksResponse__Output>(`/tasks?states=open&pageSize=100${query}`, [PERIODIC, "task"]).value.value?.tasks ?? [];
  const tasks = open.filter(({ action }) => BACKUP_ACTIONS.has(action)).slice(0, MAX_TASKS);
  if (tasks.length === 0) return null;
  return (
    <ul class="list">
      {tasks.map((task) => (
        <TaskLine key={task.id} task={task} />
      ))}
    </ul>
  );
}

/** Shows one page of the list. A cluster can have far too many backups to load them all. */
function BackupTable(): JSX.Element {
  const { value, error } = useQuery<ListBackupsResponse__Output>("/backups?pageSize=1000", ["backup", "task.done", "task.failed"]).value;
  return (
    <>
      {value?.backups.length === 0 && <p>No backups yet.</p>}
      <Table
        rows={value?.backups}
        error={error}
        rowKey={({ id }) => id}
        searchTerms={({ id, vm: name, store, schedule, state, description }) => [id, name, store, schedule, state, description]}
        columns={[
          ["VM", renderVm, "clip"],
          ["Created", ({ createdAtMs }) => <Timestamp ms={createdAtMs} />],
          ["State", renderState, "text words"],
          ["Checked", ({ checkedAtMs }) => (checkedAtMs === 0 ? "not yet" : <Timestamp ms={checkedAtMs} />), "lo"],
          ["Restore test", renderTest, "lo"],
          ["Store", ({ store, lockedUntilMs }) => (lockedUntilMs > Date.now() ? `${store} (locked)` : store), "lo"],
          ["Source", ({ schedule, description }) => (schedule === "" ? description || "manual" : `schedule ${schedule}`), "text lo"],
          ["Size", ({ sizeBytes }) => formatBytes(sizeBytes), "n lo"],
          ["Added", ({ addedBytes }) => formatBytes(addedBytes), "n lo"],
        ]}
        actions={(backup) => <BackupActions backup={backup} />}
      />
      {value !== null && value.nextPageToken !== "" && (
        <p class="soft">These are the newest {formatNumber(value.backups.length)} backups. For older ones, open a VM's Recovery tab.</p>
      )}
    </>
  );
}

export function BackupActions({ backup }: { backup: Backup__Output }): JSX.Element | null {
  if (backup.state === "deleting") return null;
  // Another cluster's vdcs mean nothing here.
  const vdc = backup.foreign ? null : backup.vdc;
  if (backup.deletedAtMs !== 0)
    return (
      <>
        <FormButton vdc={vdc} form={(forms) => forms.undeleteBackup(backup)}>
          Undelete<span class="hear"> backup {backup.id}</span>
        </FormButton>
        <DeleteButton what={`backup ${backup.id}`} vdc={vdc} form={(forms) => forms.deleteBackup(backup)} />
      </>
    );
  return (
    <>
      <FormButton vdc={vdc} form={(forms) => forms.restoreBackup(backup, "back")}>
        Restore<span class="hear"> backup {backup.id}</span>
      </FormButton>
      <FormButton vdc={vdc} form={(forms) => forms.restoreBackup(backup, "copy")}>
        Start a copy<span class="hear"> of backup {backup.id}</span>
      </FormButton>
      <Action vdc={vdc} onClick={() => navigate(`/files?backup=${backup.id}`)}>
        Browse files
      </Action>
      <Menu label="More" subject={`backup ${backup.id}`}>
        <FormButton vdc={vdc} form={(forms) => forms.testBackup(backup)}>
          Test
        </FormButton>
        <FormButton vdc={vdc} form={(forms) => forms.attachBackup(backup)}>
          Attach to VM
        </FormButton>
        <FormButton vdc={vdc} form={(forms) => forms.verifyBackup(backup)}>
          Verify<span class="hear"> backup {backup.id}</span>
        </FormButton>
        <FormButton form={(forms) => forms.copyBackup(backup)}>Copy to another store</FormButton>
        <DeleteButton
          what={`backup ${backup.id}`}
          vdc={vdc}
          blocked={backup.usedBy.length === 0 ? null : `it is in use by ${backup.usedBy.join(", ")}`}
          form={(forms) => forms.deleteBackup(backup)}
        />
      </Menu>
    </>
  );
}

function renderVm({ vm, vmExists, foreign }: Backup__Output): JSX.Element {
  return (
    <>
      <a href={`/vms/${encodeURIComponent(vm)}?tab=recovery`}>{vm}</a>
      {!vmExists && <span class="soft"> ({foreign ? "other cluster" : "deleted"})</span>}
    </>
  );
}

function renderState({ state, freezeError }: Backup__Output): JSX.Element {
  return (
    <>
      <StatusBadge shape={BADGES[state][0]}>{BADGES[state][1]}</StatusBadge>
      <FreezeFailure freezeError={freezeError} />
    </>
  );
}

function renderTest({ test }: Backup__Output): JSX.Element | string {
  if (test === null) return "–";
  return (
    <span title={test.message}>
      <StatusBadge shape={test.passed ? "run" : "bad"}>{test.passed ? "passed" : "failed"}</StatusBadge>
    </span>
  );
}
