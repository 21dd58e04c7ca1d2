/** The audit log: changes, logins and denied requests. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { AuditEntry__Output, ListAuditEntriesResponse__Output } from "../../../gen/roost/v1/audit.ts";
import { DocsLink, StatusBadge } from "../../components/basics.tsx";
import { Table, Timestamp } from "../../components/table.tsx";
import { useQuery } from "../../client/store.ts";
import { formatActor, formatNames } from "../../format/text.ts";

/** Refreshed by hand, because denied requests cause no events and each fetch queries every node. */
export function Audit(): JSX.Element {
  const refreshes = useSignal(0);
  return (
    <>
      <div class="head">
        <div>
          <h1>Audit log</h1>
          <p class="soft">
            The latest 1,000 changes, logins and denied requests. <DocsLink page="how-to/audit">How to read the audit log</DocsLink>
          </p>
        </div>
        <button type="button" onClick={() => refreshes.value++}>
          Refresh
        </button>
      </div>
      <Entries key={refreshes.value} />
    </>
  );
}

function Entries(): JSX.Element {
  const { value, error } = useQuery<ListAuditEntriesResponse__Output>("/audit/entries", []).value;
  const unreachable = value?.unreachableNodes.map(({ node }) => node) ?? [];
  return (
    <>
      {unreachable.length > 0 && (
        <p class="note">
          <b class="st wait">{formatNames(unreachable)} did not respond.</b> Logins and denied requests recorded there are not shown.
        </p>
      )}
      <Table
        rows={value?.entries.map((entry, at) => ({ ...entry, at })).toReversed()}
        error={error}
        rowKey={({ at }) => String(at)}
        searchTerms={({ actor, from, action, subject, result, error: failure }) => [
          actor,
          from,
          action,
          subject,
          result,
          failure && `rejected ${failure}`,
        ]}
        columns={[
          ["Time", ({ atMs }) => <Timestamp ms={atMs} />],
          ["User", ({ actor }) => formatActor(actor)],
          ["Source", ({ from }) => from, "lo"],
          ["Action", ({ action }) => action, "lo"],
          ["Details", renderAction, "text"],
        ]}
      />
    </>
  );
}

function renderAction({ action, subject, result, error }: AuditEntry__Output): JSX.Element {
  return (
    <>
      <b>{subject}</b> {error === "" ? result === "done" ? action : result : <StatusBadge shape="bad">rejected: {error}</StatusBadge>}
    </>
  );
}
