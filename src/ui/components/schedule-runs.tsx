/** The runs of a backup schedule or a scheduled action. */
import type { JSX } from "preact";
import type { ListScheduleRunsResponse__Output, ScheduleRun__Output } from "../../gen/roost/v1/schedule.ts";
import { formatRunCounts, type ScheduleKind } from "../../model/schedule/run.ts";
import { useQuery } from "../client/store.ts";
import { formatActor, formatAge } from "../format/text.ts";
import { Prose, StatusBadge } from "./basics.tsx";
import { FormButton } from "./form/button.tsx";
import { Table, Timestamp } from "./table.tsx";

const SHAPES = { running: "go", ok: "run", failed: "bad", missed: "wait" } as const;

interface ScheduleProps {
  kind: ScheduleKind;
  schedule: { id: string; name: string; vdc?: string; enabled?: boolean };
}

export function RunNowButton({ kind, schedule: { id, name, vdc = "", enabled } }: ScheduleProps): JSX.Element {
  const blocked = enabled === false ? "the schedule is disabled" : null;
  return (
    <FormButton vdc={kind === "schedule" ? vdc : null} blocked={blocked} form={(forms) => forms.runSchedule(kind, { id, name })}>
      <span>
        Run<span class="hear"> {name}</span> now
      </span>
    </FormButton>
  );
}

export function ScheduleRuns({ kind, schedule }: ScheduleProps): JSX.Element {
  const { value, error } = useQuery<ListScheduleRunsResponse__Output>(`/${kind}s/${schedule.name}/runs`, [kind, "task"]).value;
  return (
    <section class="stack">
      <h2>Runs</h2>
      {value?.runs.length === 0 && <p>It has not run yet.</p>}
      <Table
        rows={value?.runs}
        error={error}
        rowKey={({ id }) => id}
        columns={[
          ["Started", ({ startedAtMs }) => <Timestamp ms={startedAtMs} />],
          ["Action", ({ action, startedBy }) => (startedBy === "" ? action : `${action}, by ${formatActor(startedBy)}`), "lo"],
          ["Result", renderResult, "text"],
          ["Took", ({ startedAtMs, endedAtMs }) => (endedAtMs === 0 ? "–" : formatAge(endedAtMs - startedAtMs)), "n lo"],
        ]}
      />
    </section>
  );
}

export function renderResult(run: ScheduleRun__Output): JSX.Element {
  const { result, failed, failures, warnings } = run;
  return (
    <>
      <StatusBadge shape={SHAPES[result]}>{result === "missed" ? result : formatRunCounts(run)}</StatusBadge>
      {[...failures, ...warnings].map(({ target, message, taskId }, i) => (
        <div key={i} class="soft">
          {target !== "" && <b>{target}: </b>}
          <Prose text={message} /> {taskId !== "" && <a href={`/tasks/${taskId}`}>Open task {taskId}</a>}
        </div>
      ))}
      {failed > failures.length && <div class="soft">{failed - failures.length} more failed.</div>}
    </>
  );
}
