/** One task: each job with its steps and its undo, what it waits for, and what to do if it failed. */
import type { JSX } from "preact";
import type { GetTaskResponse__Output, Job__Output, Task__Output } from "../../../gen/roost/v1/task.ts";
import { FormButton } from "../../components/form/button.tsx";
import { Skeleton, ErrorMessage, type Shape, StatusBadge } from "../../components/basics.tsx";
import { isOpen, describeTask } from "../../components/tasks.tsx";
import { PERIODIC, useQuery } from "../../client/store.ts";
import { formatTime, formatSeconds } from "../../format/text.ts";

const JOB_BADGES: Readonly<Record<string, readonly [Shape, string]>> = {
  waiting: ["wait", "waits"],
  sent: ["go", "is done now"],
  done: ["run", "done"],
  failed: ["bad", "failed"],
  unknown: ["bad", "nobody knows"],
  skipped: ["off", "not needed"],
  "undo-waiting": ["wait", "is to be undone"],
  "undo-sent": ["go", "is undone now"],
  undone: ["off", "undone"],
};

export function TaskPage({ name }: { name: string }): JSX.Element {
  const { value, error } = useQuery<GetTaskResponse__Output>(`/tasks/${encodeURIComponent(name)}`, [PERIODIC, "task", "job", "vm"]).value;
  const task = value?.task;
  if (task === undefined || task === null)
    return (
      <div class="stack">
        <h1>Task {name}</h1>
        {error === null ? <Skeleton /> : <ErrorMessage what="It could not be read." error={error} />}
      </div>
    );
  return (
    <>
      <Header task={task} />
      {task.waits.length > 0 && (
        <section class="stack">
          <h2>What it waits for</h2>
          {task.waits.map(({ text }) => (
            <p key={text}>
              <StatusBadge shape="wait">{text}</StatusBadge>
            </p>
          ))}
        </section>
      )}
      {task.error !== null && (
        <section class="stack">
          <h2>What went wrong</h2>
          <p>{task.error.message}</p>
          {[task.error.hint, ...task.advice].filter(Boolean).map((text) => (
            <p key={text} class="soft">
              {text}
            </p>
          ))}
        </section>
      )}
      <section class="stack">
        <h2>Step by step</h2>
        <table>
          <thead>
            <tr>
              <th>Job</th>
              <th>State</th>
              <th class="lo">Node</th>
              <th class="n">Took</th>
              <th class="lo">Undo</th>
            </tr>
          </thead>
          <tbody>
            {task.jobs.map((job) => (
              <JobRow key={job.path} job={job} />
            ))}
          </tbody>
        </table>
      </section>
    </>
  );
}

function Header({ task }: { task: Task__Output }): JSX.Element {
  return (
    <div class="stack">
      <div class="head">
        <div>
          <h1 aria-live="polite">{describeTask(task)}</h1>
          <p class="soft">
            {task.id}, {task.cause === "asked" || task.cause === "" ? `asked for by ${task.actor}` : `${task.cause}, by ${task.actor}`},{" "}
            {formatTime(task.createdAtMs)}
            {task.endedAtMs > 0 && `, took ${formatSeconds(task.endedAtMs - task.createdAtMs)}`}
          </p>
        </div>
        {isOpen(task) && (
          <div class="acts">
            <FormButton
              vdc={task.vdc || null}
              blocked={task.cancelledBy === "" ? null : `${task.cancelledBy} has cancelled it`}
              form={(forms) => forms.cancelTask(task.id)}
            >
              Cancel and undo
            </FormButton>
          </div>
        )}
      </div>
      {task.followedBy !== "" && (
        <p>
          It goes on as <a href={`/tasks/${task.followedBy}`}>{task.followedBy}</a>.
        </p>
      )}
    </div>
  );
}

function JobRow({ job }: { job: Job__Output }): JSX.Element {
  const [shape, word] = JOB_BADGES[job.state] ?? (["off", job.state] as const);
  const last = job.steps.at(-1);
  return (
    <tr>
      <td style={{ paddingLeft: `${(job.path.split(".").length - 1) * 16}px` }}>
        {job.name}
        {last !== undefined && <div class="soft">{[last.name, last.detail].filter(Boolean).join(": ")}</div>}
      </td>
      <td>
        <StatusBadge shape={shape}>{word}</StatusBadge>
        {job.error !== null && <div class="soft">{job.error.message}</div>}
      </td>
      <td class="lo">{job.node || "–"}</td>
      <td class="n">{job.sentAtMs > 0 && job.endedAtMs > 0 ? formatSeconds(job.endedAtMs - job.sentAtMs) : "–"}</td>
      <td class="lo soft">{job.undo || "–"}</td>
    </tr>
  );
}
