/** The panel at the bottom of every page, with the progress and the result of each change that the user has made. */
import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { parseImageName } from "../../model/image/catalog.ts";
import { isLive } from "../client/event-stream.ts";
import { dismissResult, type Result, results } from "../client/results.ts";
import { parseRunId } from "../client/started-tasks.ts";
import { vms } from "../client/store.ts";
import { dismissTasks, type FollowedTask, followedTasks, followStartedTasks, getOutcome, isClean } from "../client/task-follower.ts";
import { transfers } from "../client/transfers.ts";
import { ErrorMessage, Prose } from "../components/basics.tsx";
import { lateRefusals } from "../components/late-refusals.ts";
import { ObjectLink } from "../components/object-link.tsx";
import { renderResult } from "../components/schedule-runs.tsx";
import { describeTask, TaskLine } from "../components/tasks.tsx";
import { TransferLine } from "../components/transfer-line.tsx";
import { objectPath } from "../router.ts";
import { useAlertsInDialog } from "./dialog-alerts.ts";
import { formatProtectionLoss } from "../../base/rpc/protection-losses.ts";
import { lostProtection } from "../client/lost-protection.ts";

/** The others are only counted. More failures appear as these are dismissed. */
const MAX_LINES = { failed: 20, warned: 20, open: 3, done: 3 };
/** Of a failed bulk action, the panel names this many VMs. */
const MAX_WARNINGS = 3;

export function TaskPanel(): JSX.Element {
  useLayoutEffect(followStartedTasks, []);
  const panel = useRef<HTMLElement>(null);
  // The page keeps this much space free, so that the panel covers nothing for good.
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => document.documentElement.style.setProperty("--panel", `${panel.current?.offsetHeight}px`));
    observer.observe(panel.current!);
    return () => observer.disconnect();
  }, []);
  useAlertsInDialog(panel);
  const shown = [...followedTasks.value.values()].filter(isShown).toReversed();
  const { failed = [], warned = [], open = [], done = [] } = Object.groupBy(shown, getGroup);
  const changes = Object.groupBy(results.value.toReversed(), ({ warnings }) => (warnings.length === 0 ? "done" : "warned"));
  const doneRows = [...(changes.done ?? []).map(renderChange), ...done.map(renderEntry)];
  const warnedRows = [...(changes.warned ?? []).map(renderChange), ...warned.map(renderEntry)];
  const refusals = lateRefusals.value;
  const queued = open.filter(isQueued).length;
  const counts = Object.entries({
    failed: failed.length + refusals.length,
    "in progress": open.length - queued + transfers.value.length,
    queued,
    done: doneRows.length,
    "with a warning": warnedRows.length + lostProtection.value.length,
  });
  const losses = lostProtection.value;
  const total = shown.length + refusals.length + losses.length + results.value.length;
  const dismissAll = (): void => {
    dismissTasks(shown);
    lateRefusals.value = [];
    lostProtection.value = [];
    results.value = [];
  };
  return (
    <aside ref={panel} class={total + transfers.value.length === 0 ? "task-panel empty" : "task-panel"} aria-label="Your tasks">
      {total > 1 && (
        <Row button="Dismiss all" onClick={dismissAll}>
          <b>Your tasks: {counts.flatMap(([word, count]) => (count === 0 ? [] : `${count} ${word}`)).join(", ")}</b>
        </Row>
      )}
      {transfers.value.map((transfer) => (
        <Row key={transfer} button="Cancel" about={transfer.title} onClick={() => transfer.cancel()}>
          <TransferLine transfer={transfer} />
        </Row>
      ))}
      {refusals.map((refusal, i) => (
        <Row key={i} button="Dismiss" about={refusal.what} onClick={() => (lateRefusals.value = refusals.toSpliced(i, 1))}>
          <ErrorMessage {...refusal} />
        </Row>
      ))}
      {losses.map((loss, i) => (
        <Row key={loss.action} button="Dismiss" about="the warning" onClick={() => (lostProtection.value = losses.toSpliced(i, 1))}>
          <p class="note" role="status">
            <b class="st wait">Warning:</b> <Prose text={formatProtectionLoss(loss)} />
          </p>
        </Row>
      ))}
      {failed.slice(0, MAX_LINES.failed).map(renderEntry)}
      <div aria-live="polite">{warnedRows.slice(0, MAX_LINES.warned)}</div>
      {open.length > 0 && (!isLive.value || open.some(({ error }) => error !== null)) && (
        <p class="st wait" role="status">
          Cannot get the latest status. Tasks keep running, and their results appear when the connection is back.
        </p>
      )}
      {open.slice(0, MAX_LINES.open).map(renderEntry)}
      {/* Screen readers announce only what enters a live region that already exists. */}
      <div aria-live="polite">{doneRows.slice(0, MAX_LINES.done)}</div>
    </aside>
  );
}

function getGroup(entry: FollowedTask): keyof typeof MAX_LINES {
  return getOutcome(entry) === "done" && !isClean(entry) ? "warned" : getOutcome(entry);
}

function isShown(entry: FollowedTask): boolean {
  return !entry.isHidden || ["failed", "warned"].includes(getGroup(entry));
}

function isQueued({ task }: FollowedTask): boolean {
  return task !== null && task.waits.length > 0 && task.waits.every(({ kind }) => kind === "slot" || kind === "turn");
}

function Row(props: { button: string; about?: string; onClick: () => void; children: ComponentChildren }): JSX.Element {
  return (
    <div class="entry">
      {props.children}
      <button type="button" class="plain" onClick={props.onClick}>
        {props.button}
        {props.about !== undefined && <span class="hear"> {props.about}</span>}
      </button>
    </div>
  );
}

const VIEWS = { failed: Failure, open: Progress, done: Success };

function renderEntry(entry: FollowedTask): JSX.Element {
  const outcome = getOutcome(entry);
  const started = parseRunId(entry.id);
  const View = started === null ? VIEWS[outcome] : Run;
  return (
    <Row
      key={entry.id}
      button={outcome === "open" ? "Hide" : "Dismiss"}
      about={started === null ? `task ${entry.id}` : `run of ${started.schedule}`}
      onClick={() => dismissTasks([entry])}
    >
      <View {...entry} />
    </Row>
  );
}

function Failure({ id, task, error }: FollowedTask): JSX.Element {
  if (task === null || task.endedAtMs === 0)
    return <ErrorMessage what={`The result of task ${id}${task === null ? "" : ` (${describeTask(task)})`} is unknown.`} error={error} />;
  return (
    <p class={task.state === "cancelled" ? "note" : "note bad"} role="alert">
      <b class={task.state === "cancelled" ? "st wait" : "st bad"}>{describeTask(task)}.</b>{" "}
      {[...task.summary.split("\n"), ...task.warnings.slice(0, MAX_WARNINGS), ...task.advice].map((text) => (
        <span key={text}>
          <Prose text={text} />{" "}
        </span>
      ))}
      <a href={`/tasks/${id}`}>View task {id}</a>
    </p>
  );
}

function Progress({ id, task }: FollowedTask): JSX.Element {
  if (task === null)
    return (
      <a class="st go" href={`/tasks/${id}`}>
        Task {id} was accepted
      </a>
    );
  return (
    <ul class="list">
      <TaskLine task={task} />
    </ul>
  );
}

function Success({ id, task }: FollowedTask): JSX.Element {
  const { action, objectKind, objectId, objectName, warnings } = task!;
  const name = vms.value.get(objectId)?.name ?? objectName;
  return (
    <WithWarnings warnings={warnings}>
      <a class="st run" href={`/tasks/${id}`}>
        {describeTask(task!)}
      </a>
      {!action.startsWith("delete") && <ObjectLink kind={parseImageName(objectName) === null ? objectKind : "image"} name={name} />}
    </WithWarnings>
  );
}

function renderChange(result: Result): JSX.Element {
  return (
    <Row key={result} button="Dismiss" about="the result" onClick={() => dismissResult(result)}>
      <WithWarnings warnings={result.warnings}>
        <span class="st run">{result.text}</span>
        {result.objects.map((object) => (
          <ObjectLink key={object.kind} {...object} />
        ))}
      </WithWarnings>
    </Row>
  );
}

function WithWarnings({ warnings, children }: { warnings: readonly string[]; children: ComponentChildren }): JSX.Element {
  return (
    <div class={warnings.length === 0 ? undefined : "note"}>
      <div class="acts">{children}</div>
      {warnings.map((text) => (
        <p key={text}>
          <b class="st wait">Warning:</b> <Prose text={text} />
        </p>
      ))}
    </div>
  );
}

function Run(entry: FollowedTask): JSX.Element {
  const { kind, schedule } = parseRunId(entry.id)!;
  const hasFailed = getOutcome(entry) === "failed";
  if (hasFailed && entry.error !== null)
    return <ErrorMessage what={`The result of the run of ${schedule} is unknown.`} error={entry.error} />;
  const line = (
    <>
      <a href={objectPath({ kind, name: schedule })}>Run of {schedule}</a>: {entry.run === undefined ? "accepted" : renderResult(entry.run)}
    </>
  );
  return hasFailed ? (
    <div key="failed" class="note bad" role="alert">
      {line}
    </div>
  ) : (
    <div>{line}</div>
  );
}
