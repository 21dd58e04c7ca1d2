/** Browses the files in a backup (`?backup=ID`) or a snapshot (`?vm=NAME&snapshot=NAME`). */
import type { JSX, TargetedSubmitEvent } from "preact";
import { formatBytes } from "../../../base/units.ts";
import type { GetBackupResponse__Output, ListFilesResponse__Output } from "../../../gen/roost/v1/backup.ts";
import { useQuery } from "../../client/store.ts";
import { ErrorMessage, Prose } from "../../components/basics.tsx";
import { Table } from "../../components/table.tsx";
import { formatTime } from "../../format/text.ts";
import { navigate, query } from "../../router.ts";
import { isPrintable } from "../../../base/text/sanitize.ts";

function toHref(changes: Record<string, string>): string {
  const { q: _filter, ...kept } = Object.fromEntries(query.value);
  return `/files?${new URLSearchParams({ ...kept, ...changes }).toString()}`;
}

function toApiQuery(path: string): string {
  const { backup = "", vm, snapshot = "", filesystem = "" } = Object.fromEntries(query.value);
  return new URLSearchParams({ backup, snapshot: vm && snapshot ? `${vm}/${snapshot}` : snapshot, filesystem, path }).toString();
}

export function Files(): JSX.Element {
  const { backup: id = "", vm: owner = "", snapshot = "", filesystem = "", path = "/" } = Object.fromEntries(query.value);
  const backup = useQuery<GetBackupResponse__Output>(id && `/backups/${encodeURIComponent(id)}`, []).value.value?.backup;
  const { value: listing, error } = useQuery<ListFilesResponse__Output>(`/files?${toApiQuery(path)}`, []).value;
  const vm = backup?.vm ?? owner;
  const source = id === "" ? `snapshot ${snapshot}` : backup ? `the backup from ${formatTime(backup.createdAtMs)}` : `backup ${id}`;
  const open = (event: TargetedSubmitEvent<HTMLFormElement>): void => {
    event.preventDefault();
    navigate(toHref({ path: new FormData(event.currentTarget).get("path") as string }));
  };
  return (
    <div class="stack">
      <h1>
        Files {vm && `of ${vm}`} in {source}
      </h1>
      <form class="acts" onSubmit={open}>
        <input
          key={path}
          style={{ flex: "1 1 12rem" }}
          name="path"
          aria-label="Path"
          defaultValue={path}
          spellcheck={false}
          autocapitalize="off"
        />
        <button type="submit">Open path</button>
        {listing !== null && listing.filesystems.length > 0 && (
          <select
            aria-label="File system"
            style={{ maxWidth: "100%" }}
            value={filesystem}
            onChange={(event) => navigate(toHref({ filesystem: event.currentTarget.value, path: "/" }))}
          >
            <option value="">Main file system</option>
            {listing.filesystems.map(({ device, label, type, sizeBytes }) => (
              <option key={device} value={device}>
                {device} ({label && `${label}, `}
                {type}, {formatBytes(sizeBytes)})
              </option>
            ))}
          </select>
        )}
      </form>
      {error !== null && <ErrorMessage what="Could not read the files." error={error} />}
      {listing !== null && <Directory listing={listing} rootName={vm || "root"} />}
      {listing === null && error === null && <p aria-busy="true">Reading the disks. The first time, this can take a minute.</p>}
    </div>
  );
}

function Directory({ listing, rootName }: { listing: ListFilesResponse__Output; rootName: string }): JSX.Element {
  const isDirectory = listing.type === "directory";
  const parents = listing.path
    .split("/")
    .filter(Boolean)
    .slice(0, isDirectory ? undefined : -1);
  const toPath = (name: string): string => `/${[...parents, name].join("/")}`;
  return (
    <>
      <div class="head">
        <nav aria-label="Directory" class="acts">
          {[rootName, ...parents].map((name, depth) => (
            <span key={depth}>
              <a href={toHref({ path: `/${parents.slice(0, depth).join("/")}` })}>{name}</a> /
            </span>
          ))}
        </nav>
        {isDirectory && (
          <a class="btn" href={`/v1/files/download?${toApiQuery(listing.path)}`} download={`${parents.at(-1) ?? rootName}.tar`}>
            Download directory
          </a>
        )}
      </div>
      {listing.warnings.map((warning) => (
        <p key={warning} class="soft">
          <Prose text={warning} />
        </p>
      ))}
      {listing.files.length === 0 && <p>There are no files to show.</p>}
      <Table
        rows={listing.files.toSorted((a, b) => Number(b.type === "directory") - Number(a.type === "directory"))}
        rowKey={({ name }) => name}
        searchTerms={({ name }) => [name]}
        columns={[
          [
            "Name",
            ({ name, type }) => (type === "directory" || type === "link" ? <a href={toHref({ path: toPath(name) })}>{name}</a> : name),
            "text",
          ],
          ["Size", ({ type, sizeBytes }) => (type === "file" ? formatBytes(sizeBytes) : <span class="soft">{type}</span>), "n"],
          ["Modified", ({ modifiedAtMs }) => new Date(modifiedAtMs).toLocaleString([], { dateStyle: "medium", timeStyle: "short" }), "lo"],
        ]}
        actions={({ name, type }) =>
          // The API accepts no control characters.
          type === "file" &&
          isPrintable(name) && (
            <a class="btn" href={`/v1/files/download?${toApiQuery(toPath(name))}`} download={name}>
              Download<span class="hear"> {name}</span>
            </a>
          )
        }
      />
    </>
  );
}
