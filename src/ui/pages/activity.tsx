/** One timeline of changes, events, tasks and alerts. The server filters and pages it, and the URL holds the filters. */
import type { JSX } from "preact";
import { DAY_MS, HOUR_MS } from "../../base/units.ts";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { formatHeadline } from "../../model/health/activity.ts";
import { hasRole, PERIODIC, useQuery } from "../client/store.ts";
import { ACTIVITY_EVENTS, useActivitySummary } from "../components/activity.tsx";
import { Filter, filter } from "../components/filter.tsx";
import { TaskLine } from "../components/tasks.tsx";
import { Timeline } from "../components/timeline.tsx";
import { query, updateQuery } from "../router.ts";
import { formatCount } from "../../base/text/words.ts";

const MAX_OPEN_TASKS = 50;
const RANGES = { "": "Last 24 hours", hour: "Last hour", week: "Last 7 days", month: "Last 30 days", custom: "Custom range" };
const RANGES_MS: Readonly<Record<string, number>> = { hour: HOUR_MS, week: 7 * DAY_MS, month: 30 * DAY_MS };
const TYPES = { "": "All activity", change: "Changes", event: "Events", task: "Tasks", alert: "Alerts" };

const getParam = (name: string): string => query.value.get(name) ?? "";

function getRange(): Record<string, string> {
  if (getParam("range") !== "custom") return { sinceMs: String(Date.now() - (RANGES_MS[getParam("range")] ?? DAY_MS)) };
  return { sinceMs: String(Date.parse(getParam("since")) || 0), untilMs: String(Date.parse(getParam("until")) || 0) };
}

function getFilters(): Record<string, string> {
  return { type: getParam("type"), problems: getParam("problems") || "false", search: filter.peek(), ...getRange() };
}

export function Activity(): JSX.Element {
  const summary = useActivitySummary(["range", "since", "until"].map(getParam).join(), getRange).value;
  const bind = (name: string) => ({
    value: getParam(name),
    onChange: ({ currentTarget }: { currentTarget: { value: string } }) => updateQuery({ [name]: currentTarget.value }),
  });
  const select = (name: string, label: string, options: Record<string, string>): JSX.Element => (
    <select aria-label={label} {...bind(name)}>
      {Object.entries(options).map(([value, text]) => (
        <option key={value} value={value}>
          {text}
        </option>
      ))}
    </select>
  );
  return (
    <>
      <h1 aria-live="polite">{summary === null ? "Activity" : `${formatHeadline(summary.counts)}.`}</h1>
      <OpenTasks />
      <section class="stack">
        <div class="acts">
          {select("range", "Time range", RANGES)}
          {getParam("range") === "custom" && (
            <>
              <input type="datetime-local" aria-label="Since" {...bind("since")} /> to
              <input type="datetime-local" aria-label="Until" {...bind("until")} />
            </>
          )}
          {select("type", "Type", { ...TYPES, ...(hasRole("admin", null) && { audit: "Audit log and logins" }) })}
          {select("problems", "Severity", { "": "Any severity", true: "Problems only" })}
          <Filter by="name, user or text" />
        </div>
        {/* The audit log queries every node, so it is not refreshed. */}
        <Timeline
          key={query.value.toString()}
          getFilters={getFilters}
          triggers={getParam("type") === "audit" ? [] : ACTIVITY_EVENTS}
          empty="Nothing in this time range matches."
        />
      </section>
    </>
  );
}

function OpenTasks(): JSX.Element | null {
  const { value } = useQuery<ListTasksResponse__Output>(`/tasks?states=open&pageSize=${MAX_OPEN_TASKS}`, [PERIODIC, "task", "job"]).value;
  if (value === null || value.tasks.length === 0) return null;
  return (
    <details open={value.tasks.length <= 3 || getParam("type") === "task"}>
      <summary>{`${value.nextPageToken && "More than "}${formatCount(value.tasks.length, "task")} in progress`}</summary>
      <ul class="list">
        {value.tasks.map((task) => (
          <TaskLine key={task.id} task={task} />
        ))}
      </ul>
    </details>
  );
}
