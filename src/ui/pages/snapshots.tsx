/** The snapshots of all VMs and volumes. */
import type { JSX } from "preact";
import { formatCount } from "../../base/text/words.ts";
import { formatBytes, formatOptionalBytes } from "../../base/units.ts";
import type { ListSnapshotsResponse__Output, Snapshot__Output } from "../../gen/roost/v1/snapshot.ts";
import type { ApiError } from "../client/api.ts";
import { caller, hasRole, readAll, useLoader } from "../client/store.ts";
import { Action, StatusBadge } from "../components/basics.tsx";
import { DeleteButton, FormButton } from "../components/form/button.tsx";
import { Menu } from "../components/menu.tsx";
import { Table, Timestamp } from "../components/table.tsx";
import { formatAge } from "../format/text.ts";
import { navigate } from "../router.ts";
import { FreezeFailure } from "../components/freeze-failure.tsx";

interface Listing {
  /** Newest first. Undefined while loading. */
  rows: readonly Snapshot__Output[] | undefined;
  error: ApiError | null;
}

const CONSISTENCIES: Readonly<Record<string, string>> = { stopped: "Stopped", quiesced: "Quiesced", crash: "Crash-consistent" };

export function useSnapshots(): Listing {
  const path = "/snapshots";
  const { value, error } = useLoader(path, ["snapshot", "task", "vm.created", "vm.changed", "vm.deleted"], () =>
    readAll(path, (page: ListSnapshotsResponse__Output) => page.snapshots),
  ).value;
  return { rows: value?.rows.toReversed(), error };
}

export function Snapshots(): JSX.Element {
  const { rows, error } = useSnapshots();
  const vdc = ["default", ...Object.keys(caller.value?.grants?.vdcs ?? {})].find((name) => hasRole("operator", name));
  return (
    <>
      <div class="head">
        <div>
          <h1>{rows === undefined ? "Snapshots" : rows.length === 0 ? "No snapshots yet." : formatCount(rows.length, "snapshot")}</h1>
          <p class="soft">To create a snapshot of a VM, open its Recovery tab. Snapshots are kept when their VM or volume is deleted.</p>
        </div>
        {vdc !== undefined && (
          <FormButton vdc={vdc} form={(forms) => forms.createVolumeSnapshot()}>
            Create volume snapshot
          </FormButton>
        )}
      </div>
      <SnapshotTable rows={rows} error={error} />
    </>
  );
}

export function SnapshotTable({ rows, error }: Listing): JSX.Element {
  return (
    <Table
      rows={rows}
      error={error}
      rowKey={({ id }) => id}
      searchTerms={({ name, source, description, vdc }) => [name, source, description, vdc]}
      columns={[
        ["Name", renderName, "text"],
        ["Source", renderSource, "text"],
        ["State", renderState, "lo"],
        ["Captured", ({ capturedAtMs }) => (capturedAtMs === 0 ? "–" : <Timestamp ms={capturedAtMs} />), "lo"],
        ["Consistency", renderConsistency, "text lo"],
        ["Size", ({ sizeBytes }) => formatBytes(sizeBytes), "n lo"],
        ["Used", ({ usedBytes }) => formatOptionalBytes(usedBytes, "–"), "n lo"],
      ]}
      actions={(row) => hasRole("operator", row.vdc) && <SnapshotActions row={row} />}
    />
  );
}

function renderConsistency({ consistency, freezeError }: Snapshot__Output): JSX.Element {
  return (
    <>
      {CONSISTENCIES[consistency] ?? "–"}
      <FreezeFailure freezeError={freezeError} />
    </>
  );
}

function renderName({ name, description }: Snapshot__Output): JSX.Element {
  return (
    <>
      {name}
      {description !== "" && <div class="soft">{description}</div>}
    </>
  );
}

function renderSource({ kind, source, sourceDeleted }: Snapshot__Output): JSX.Element | string {
  if (kind === "vm" && !sourceDeleted) return <a href={`/vms/${encodeURIComponent(source)}?tab=recovery`}>{source}</a>;
  return `${kind === "volume" ? "Volume " : ""}${source}${sourceDeleted ? " (deleted)" : ""}`;
}

function renderState({ state, expiresAtMs }: Snapshot__Output): JSX.Element {
  if (state === "trash")
    return <StatusBadge shape="off">in trash{expiresAtMs !== 0 && `, expires in ${formatAge(expiresAtMs - Date.now())}`}</StatusBadge>;
  return state === "ready" ? <StatusBadge shape="run">ready</StatusBadge> : <StatusBadge shape="go">creating</StatusBadge>;
}

export function SnapshotActions({ row }: { row: Snapshot__Output }): JSX.Element {
  const { name, vdc, kind, state, sourceDeleted } = row;
  const source = kind === "vm" && !sourceDeleted ? { vm: row.source, snapshot: name } : { snapshot: row.id };
  const notReady = state === "making" ? "the snapshot is still being created" : null;
  return (
    <>
      {!sourceDeleted && (
        <FormButton vdc={vdc} blocked={notReady} form={(forms) => forms.rollBack(row)}>
          Roll back<span class="hear"> to {name}</span>
        </FormButton>
      )}
      {kind === "vm" && (
        <FormButton vdc={vdc} blocked={notReady} form={(forms) => forms.createVmFromSnapshot(row)}>
          Start a copy<span class="hear"> of {name}</span>
        </FormButton>
      )}
      <Action vdc={vdc} blocked={notReady} onClick={() => navigate(`/files?${new URLSearchParams(source).toString()}`)}>
        Browse files
      </Action>
      <Menu label="More">
        <FormButton vdc={vdc} blocked={notReady} form={(forms) => forms.copySnapshot(row)}>
          Copy to volume
        </FormButton>
        {row.expired && (
          <FormButton vdc={vdc} form={(forms) => forms.undeleteSnapshot(row)}>
            Undelete<span class="hear"> {name}</span>
          </FormButton>
        )}
        <DeleteButton what={`snapshot ${name}`} vdc={vdc} form={(forms) => forms.deleteSnapshot(row)} />
      </Menu>
    </>
  );
}
