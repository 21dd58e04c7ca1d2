/** Pages of changes, events, tasks and alerts: those of the Activity page, or the history of one object. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { ActivityEntry__Output as Entry, ListActivityResponse__Output } from "../../gen/roost/v1/activity.ts";
import { read } from "../client/api.ts";
import { canViewCluster, nodes, type RefreshTriggers, useLoader, vms } from "../client/store.ts";
import { formatActor, formatTime } from "../format/text.ts";
import { HistoryGaps } from "./activity.tsx";
import { Prose } from "./basics.tsx";
import { Table } from "./table.tsx";

const SEVERITY_CLASSES = { error: "st bad", warning: "st wait", info: undefined };

/** @param object an ID, or `KIND/NAME` */
export function ObjectHistory({ object, triggers }: { object: string; triggers: RefreshTriggers }): JSX.Element {
  return (
    <section class="stack">
      <h2>History</h2>
      <Timeline key={object} getFilters={() => ({ object, pageSize: "20" })} triggers={triggers} empty="No changes are on record." />
    </section>
  );
}

interface TimelineProps {
  /** Called for each fetch, so that a relative range moves with the clock. Other filters need another `key`. */
  getFilters: () => Record<string, string>;
  triggers: RefreshTriggers;
  empty: string;
}

export function Timeline({ getFilters, triggers, empty }: TimelineProps): JSX.Element {
  /** The tokens that led to this page. */
  const tokens = useSignal<readonly string[]>([]);
  const pageToken = tokens.value.at(-1) ?? "";
  const load = (left: AbortSignal) => read<ListActivityResponse__Output>("/activity", { ...getFilters(), pageToken }, left);
  // Older pages do not change.
  const { value, error } = useLoader(`activity ${pageToken}`, pageToken === "" ? triggers : [], load).value;
  return (
    <>
      <HistoryGaps gaps={value?.gaps} />
      {value?.entries.length === 0 && error === null && <p>{empty}</p>}
      <Table
        rows={value?.entries}
        error={error}
        rowKey={({ id }) => id}
        columns={[
          ["Time", ({ atMs }) => <time class="soft">{formatTime(atMs, "second")}</time>],
          ["Activity", renderEntry, "text"],
          ["By", ({ actor }) => (/^(node|leader)\b/.test(actor) ? <span class="soft">roost</span> : formatActor(actor))],
        ]}
      />
      <div class="acts">
        <button type="button" hidden={tokens.value.length === 0} onClick={() => (tokens.value = tokens.value.slice(0, -1))}>
          Show newer
        </button>
        <button type="button" hidden={!value?.nextPageToken} onClick={() => (tokens.value = [...tokens.value, value!.nextPageToken])}>
          Show older
        </button>
      </div>
    </>
  );
}

function renderEntry(entry: Entry): JSX.Element {
  const href = findLink(entry);
  return (
    <>
      <span class={SEVERITY_CLASSES[entry.severity]}>{href === null ? entry.title : <a href={href}>{entry.title}</a>}</span>
      <div class="soft">
        <Prose text={entry.detail} />
      </div>
    </>
  );
}

/** The page that explains the entry, unless its subject has been deleted. */
function findLink({ type, kind, subjectId }: Entry): string | null {
  if (type === "task") return `/tasks/${subjectId}`;
  if (type === "alert") return "/alerts";
  if (canViewCluster() && kind.startsWith("failover.")) return "/failovers";
  if (vms.value.has(subjectId)) return `/vms/${subjectId}${kind === "vm.pending" ? "?tab=where" : ""}`;
  return nodes.value.some(({ id }) => id === subjectId) ? `/nodes/${subjectId}` : null;
}
