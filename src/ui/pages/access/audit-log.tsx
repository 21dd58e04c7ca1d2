/** Who has changed what, and who was refused. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { AuditEntry__Output, ListAuditEntriesResponse__Output } from "../../../gen/roost/v1/audit.ts";
import { StatusBadge } from "../../components/basics.tsx";
import { Table, Timestamp } from "../../components/table.tsx";
import { useQuery } from "../../client/store.ts";
import { formatNames } from "../../format/text.ts";

/** It does not follow the events: a refusal makes none, and each reading asks all nodes. */
export function Audit(): JSX.Element {
  const turn = useSignal(0);
  return (
    <>
      <div class="head">
        <div>
          <h1>Who did what</h1>
          <p class="soft">The newest 1,000 changes, logins and refusals, as they were when you asked.</p>
        </div>
        <button type="button" onClick={() => turn.value++}>
          Read again
        </button>
      </div>
      <Entries key={turn.value} />
    </>
  );
}

function Entries(): JSX.Element {
  const { value, error } = useQuery<ListAuditEntriesResponse__Output>("/audit/entries", []).value;
  const silent = value?.unreachableNodes.map(({ node }) => node) ?? [];
  return (
    <>
      {silent.length > 0 && (
        <p class="note">
          <b class="st wait">{formatNames(silent)} did not answer.</b> Logins and refusals there are missing.
        </p>
      )}
      <Table
        rows={value?.entries.map((entry, at) => ({ ...entry, at })).toReversed()}
        error={error}
        rowKey={({ at }) => String(at)}
        searchTerms={({ actor, from, action, subject, result: done, error: refused }) => [
          actor,
          from,
          action,
          subject,
          done,
          refused && `refused ${refused}`,
        ]}
        columns={[
          ["When", ({ atMs }) => <Timestamp ms={atMs} />],
          ["Who", ({ actor }) => actor.replace(/^user:/, "")],
          ["From", ({ from }) => from, "lo"],
          ["Action", ({ action }) => action, "lo"],
          ["What", renderAction, "text"],
        ]}
      />
    </>
  );
}

function renderAction({ action, subject, result: done, error: refused }: AuditEntry__Output): JSX.Element {
  return (
    <>
      <b>{subject}</b> {refused === "" ? done === "done" ? action : done : <StatusBadge shape="bad">refused: {refused}</StatusBadge>}
    </>
  );
}
