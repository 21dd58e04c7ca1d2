/** What happened in the cluster, the newest first. New events come by themselves. */
import { computed, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { Skeleton } from "../components/basics.tsx";
import { Filter, filter, matches } from "../components/filter.tsx";
import { query, updateQuery } from "../router.ts";
import { coalesce, listen, nodes, vms } from "../client/store.ts";
import { type Event, eventsSince, latestRevision } from "../client/event-stream.ts";
import { convertToGib, formatTime } from "../format/text.ts";

/** So many revisions back the page begins. */
const INITIAL_REVISIONS = 1_000;
const MAX_ROWS = 100;
/** Most events are of this kind, and say nothing that the others do not say. */
const ROUTINE_EVENTS = /^(job\.(sent|done|skipped)|task\.(created|started|done))$/;
/** Older ones are forgotten, so that the page can stay open for days. */
const MAX_EVENTS = 5_000;

function eventKey({ revision, position }: Event): string {
  return `${revision}.${position}`;
}

/** The colour of an event that somebody should see. */
function eventTone({ kind, message }: Event): string | undefined {
  if (/failed|unknown|diverged/.test(kind) || (kind.endsWith(".state") && /→ (failed|unknown|unreachable|fenced)/.test(message)))
    return "st bad";
  return /^(alert\.began|vm\.pending|vm\.frozen)$/.test(kind) ? "st wait" : undefined;
}

/** These messages are not clear without their kind, which a phone does not show. */
function formatEvent({ kind, message }: Event): string {
  const [, step] = /^(?:task|job|failover|fence)\.(.*)/.exec(kind) ?? [];
  return `${step === undefined ? "" : `${step}: `}${kind === "vm.desired" ? "asked for: " : ""}${convertToGib(message)}`;
}

/** The page of what it is about, if that is still there. */
function Subject({ event: { subjectId, subjectName } }: { event: Event }): JSX.Element {
  const href = vms.value.has(subjectId)
    ? `/vms/${subjectId}`
    : nodeIds.value.has(subjectId)
      ? `/nodes/${subjectId}`
      : /^t\d+$/.test(subjectId)
        ? `/tasks/${subjectId}`
        : null;
  return href === null ? <>{subjectName}</> : <a href={href}>{subjectName}</a>;
}

const nodeIds = computed(() => new Set(nodes.value.map(({ id }) => id)));

export function EventList(): JSX.Element {
  const events = useSignal<readonly Event[] | null>(null);
  /** What is shown while the list stands still. */
  const held = useSignal<readonly Event[] | null>(null);
  useEffect(() => {
    /** The oldest first. Null until the past is read. */
    let past: Event[] | null = null;
    const received: Event[] = [];
    const draw = coalesce(async () => {
      // Events that are no longer kept cannot be asked for: then all that are kept are read.
      past ??= await eventsSince(Math.max(1, latestRevision() - INITIAL_REVISIONS))
        .catch(() => eventsSince(0))
        .catch(() => []);
      const last = past.at(-1)?.revision ?? 0;
      past = past.concat(received.splice(0).filter(({ revision }) => revision > last)).slice(-MAX_EVENTS);
      events.value = past.toReversed();
    });
    draw();
    return listen((event) => {
      received.push(event);
      draw();
    });
  }, []);
  const hasJobs = query.value.has("jobs");
  const shown = (held.value ?? events.value ?? []).filter(
    (event) => (hasJobs || !ROUTINE_EVENTS.test(event.kind)) && matches([event.kind, event.subjectName, event.message, event.actor]),
  );
  return (
    <>
      <h1>Events</h1>
      <div class="stack">
        <div class="head">
          <Filter by="a name, vm.state, a user" />
          <label class="acts">
            <input type="checkbox" checked={hasJobs} onChange={() => updateQuery({ jobs: hasJobs ? null : "1" })} />
            Each step of tasks
          </label>
          <label class="acts">
            <input
              type="checkbox"
              checked={held.value !== null}
              onChange={() => (held.value = held.value === null ? events.value : null)}
            />
            Hold still
          </label>
        </div>
        {events.value === null && <Skeleton />}
        {events.value !== null && shown.length === 0 && (
          <p>{filter.value === "" ? "Nothing has happened lately." : "None of the latest events matches this filter."}</p>
        )}
        {shown.length > 0 && (
          <table class="events">
            <thead>
              <tr>
                <th>When</th>
                <th>About</th>
                <th>What</th>
                <th class="lo">Kind</th>
                <th class="lo">By</th>
              </tr>
            </thead>
            <tbody>
              {shown.slice(0, MAX_ROWS).map((event) => (
                <tr key={eventKey(event)}>
                  <td>
                    <time class="soft">{event.atMs === 0 ? "–" : formatTime(event.atMs, "second")}</time>
                  </td>
                  <td class="clip">
                    <Subject event={event} />
                  </td>
                  <td class="what">
                    <span class={eventTone(event)}>{formatEvent(event)}</span>
                  </td>
                  <td class="lo soft">{event.kind}</td>
                  <td class="lo soft clip">{event.actor}</td>
                </tr>
              ))}
            </tbody>
          </table>
        )}
        {shown.length > MAX_ROWS && (
          <p class="soft">
            The newest {MAX_ROWS}. The filter also finds older ones. All that are kept: <code>roost events --from 1</code>
          </p>
        )}
      </div>
    </>
  );
}
