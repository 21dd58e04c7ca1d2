/** What is being done, what waits for its turn, and what was done. */
import type { JSX } from "preact";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { Ghost, Refused } from "../parts/basics.tsx";
import { Table, When } from "../parts/table.tsx";
import { ENDED, TaskLine, taskText } from "../parts/tasks.tsx";
import { TIME, useReading } from "../store.ts";
import { count, duration, seconds } from "../text.ts";

const MOST_OPEN = 50;
const MOST_ENDED = 500;
const FIELDS = ["id", "action", "objectName", "state", "actor", "createdAtMs", "endedAtMs", "targetNode", "summary", "waits"];

export function TaskList(): JSX.Element {
  const { value, refusal } = useReading<ListTasksResponse__Output>(`/tasks?states=open&pageSize=${MOST_OPEN}`, [
    TIME,
    "task",
    "job",
    "vm",
  ]).value;
  const open = value?.tasks ?? [];
  const many = `${value?.nextPageToken ? "More than " : ""}${count(open.length, "task")} ${open.length === 1 ? "is" : "are"} open.`;
  return (
    <>
      <h1 aria-live="polite">{value === null ? "Tasks" : open.length === 0 ? "Nothing is being done." : many}</h1>
      <Refused what="The tasks could not be read." refusal={refusal} />
      {value === null && refusal === null && <Ghost />}
      {open.length > 0 && (
        <ul class="list">
          {open.map((task) => (
            <TaskLine key={task.id} task={task} />
          ))}
        </ul>
      )}
      <Ended />
    </>
  );
}

function Ended(): JSX.Element | null {
  const path = `/tasks?${ENDED}&pageSize=${MOST_ENDED}&fields=nextPageToken,${FIELDS.map((field) => `tasks.${field}`).join()}`;
  const { value, refusal } = useReading<ListTasksResponse__Output>(path, ["task"]).value;
  if (value?.tasks.length === 0) return null;
  return (
    <section class="stack">
      <h2>{value?.nextPageToken ? `The last ${MOST_ENDED} that ended` : "Ended"}</h2>
      <Table
        rows={value?.tasks}
        refusal={refusal}
        keyOf={({ id }) => id}
        textsOf={(task) => [task.id, taskText(task), task.state, task.actor]}
        columns={[
          ["When", (task) => <When ms={task.endedAtMs || task.createdAtMs} />],
          [
            "What",
            (task) => (
              <>
                <a class={task.state === "failed" || task.state === "unknown" ? "st bad" : undefined} href={`/tasks/${task.id}`}>
                  {taskText(task)}
                </a>
                {task.summary !== "" && <div class="soft">{task.summary}</div>}
              </>
            ),
            "text",
          ],
          ["By", ({ actor }) => actor, "lo"],
          ["Took", ({ createdAtMs, endedAtMs }) => took(Math.max(0, endedAtMs - createdAtMs)), "n"],
        ]}
      />
    </section>
  );
}

function took(ms: number): string {
  return ms < 10_000 ? seconds(ms) : duration(ms);
}
