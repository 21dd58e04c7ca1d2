/** One task: its jobs, what it is waiting for, and what to do if it failed. */
import type { JSX } from "preact";
import type { GetTaskResponse__Output, Job__Output, Task__Output } from "../../../gen/roost/v1/task.ts";
import { FormButton } from "../../components/form/button.tsx";
import { Skeleton, ErrorMessage, Prose, type Shape, StatusBadge } from "../../components/basics.tsx";
import { PastDecision } from "../../components/charts/placement.tsx";
import { isOpen, describeTask } from "../../components/tasks.tsx";
import { canViewCluster, PERIODIC, useQuery } from "../../client/store.ts";
import { formatActor, formatTime, formatSeconds } from "../../format/text.ts";

const JOB_BADGES: Readonly<Record<string, readonly [Shape, string]>> = {
  waiting: ["wait", "waiting"],
  sent: ["go", "running"],
  done: ["run", "done"],
  failed: ["bad", "failed"],
  unknown: ["bad", "result unknown"],
  skipped: ["off", "skipped"],
  "undo-waiting": ["wait", "rollback pending"],
  "undo-sent": ["go", "rolling back"],
  undone: ["off", "rolled back"],
};

export function TaskPage({ name }: { name: string }): JSX.Element {
  const { value, error } = useQuery<GetTaskResponse__Output>(`/tasks/${encodeURIComponent(name)}`, [PERIODIC, "task", "job", "vm"]).value;
  const task = value?.task;
  if (task === undefined || task === null)
    return (
      <div class="stack">
        <h1>Task {name}</h1>
        {error === null ? <Skeleton /> : <ErrorMessage what="Could not load the task." error={error} />}
      </div>
    );
  return (
    <>
      <Header task={task} />
      {task.waits.length > 0 && (
        <section class="stack">
          <h2>Waiting for</h2>
          {task.waits.map(({ text }) => (
            <p key={text}>
              <StatusBadge shape="wait">
                <Prose text={text} />
              </StatusBadge>
            </p>
          ))}
        </section>
      )}
      {task.warnings.map((text) => (
        <p key={text}>
          <StatusBadge shape="wait">Warning: {text}</StatusBadge>
        </p>
      ))}
      {task.error !== null && (
        <section class="stack">
          <h2>Error</h2>
          <p>
            <Prose text={task.error.message} />
          </p>
          {[task.error.hint, ...task.advice].filter(Boolean).map((text) => (
            <p key={text} class="soft">
              <Prose text={text} />
            </p>
          ))}
        </section>
      )}
      <section class="stack">
        <h2>Jobs</h2>
        <table>
          <thead>
            <tr>
              <th>Job</th>
              <th>State</th>
              <th class="lo">Node</th>
              <th class="n">Duration</th>
              <th class="lo">Rollback</th>
            </tr>
          </thead>
          <tbody>
            {task.jobs.map((job) => (
              <JobRow key={job.path} job={job} />
            ))}
          </tbody>
        </table>
      </section>
      {task.decision !== null && canViewCluster() && <PastDecision vmId={task.objectId} revision={task.decision.revision} />}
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
            Task {task.id}, started by {formatActor(task.actor)} at {formatTime(task.createdAtMs)}
            {task.endedAtMs > 0 && `, took ${formatSeconds(task.endedAtMs - task.createdAtMs)}`}.{" "}
            {task.cause !== "asked" && <Prose text={task.cause} />}
          </p>
        </div>
        {isOpen(task) && (
          <div class="acts">
            <FormButton
              vdc={task.vdc || null}
              blocked={task.cancelledBy === "" ? null : `already cancelled by ${formatActor(task.cancelledBy)}`}
              form={(forms) => forms.cancelTask(task.id)}
            >
              Cancel task
            </FormButton>
          </div>
        )}
      </div>
      {task.decision !== null && (
        <p>
          It carries out the placement decision at revision {task.decision.revision}
          {task.decision.node === "" ? "" : `, which chose ${task.decision.node}`}.
        </p>
      )}
      {task.followedBy !== "" && (
        <p>
          Continued in task <a href={`/tasks/${task.followedBy}`}>{task.followedBy}</a>.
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
        {job.error !== null && (
          <div class="soft">
            <Prose text={job.error.message} />
          </div>
        )}
      </td>
      <td class="lo">{job.node || "–"}</td>
      <td class="n">{job.sentAtMs > 0 && job.endedAtMs > 0 ? formatSeconds(job.endedAtMs - job.sentAtMs) : "–"}</td>
      <td class="lo soft">{job.undo || "–"}</td>
    </tr>
  );
}
