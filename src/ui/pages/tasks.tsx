/** What is being done, what waits for its turn, and what was done. */
import type { JSX } from "preact";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { Ghost, Refused } from "../parts/basics.tsx";
import { isOpen, TaskLine } from "../parts/tasks.tsx";
import { TIME, useReading } from "../store.ts";
import { count } from "../text.ts";

export function TaskList(): JSX.Element {
  const { value, refusal } = useReading<ListTasksResponse__Output>("/tasks?pageSize=100", [TIME, "task", "job", "vm"]).value;
  const open = value?.tasks.filter(isOpen) ?? [];
  const ended = value?.tasks.filter((task) => !isOpen(task)) ?? [];
  const [first] = open;
  return (
    <>
      <h1 aria-live="polite">
        {value === null
          ? "Tasks"
          : first === undefined
            ? "Nothing is being done."
            : `${count(open.length, "task")} ${open.length === 1 ? "is" : "are"} open.`}
      </h1>
      <Refused what="The tasks could not be read." refusal={refusal} />
      {value === null && refusal === null && <Ghost />}
      {open.length > 0 && (
        <ul class="list">
          {open.map((task) => (
            <TaskLine key={task.id} task={task} />
          ))}
        </ul>
      )}
      {ended.length > 0 && (
        <section>
          <h2>Done</h2>
          <ul class="list">
            {ended.map((task) => (
              <TaskLine key={task.id} task={task} />
            ))}
          </ul>
        </section>
      )}
    </>
  );
}
