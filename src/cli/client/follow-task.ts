/** Implements `--wait`: follows a task or another stream until it finishes, across node failures and leader changes. */
import { asRoostError, RoostError } from "../../base/errors.ts";
import { TransferRate } from "../../base/async/transfer-rate.ts";
import type { Task__Output } from "../../gen/roost/v1/task.ts";
import { EXIT, Exit } from "../exit.ts";
import { colorize, isDryRun, printNote, printWarnings } from "../io.ts";
import type { Session } from "./session.ts";
import { formatSpeed, formatTaskLine } from "../output/task.ts";
import { sleep } from "../../base/async/timeout.ts";
import type { Request, ResponseOut, ServiceName, StreamMethod } from "../../base/rpc/rpc.ts";
import { BULK_REFUSED } from "../../model/task/bulk.ts";
import { CHANGE_FAILED } from "../../model/task/task.ts";

export const WAIT = ["-w, --wait", "Wait until the operation finishes (see --timeout)"] as const;

const OUTCOMES: Readonly<Record<string, string>> = { failed: "failed", cancelled: "was cancelled", unknown: "has an unknown outcome" };

/** A bulk action changes with each of its VMs, so it gets a line only this often. */
const BULK_LINE_MS = 2_000;

export interface FollowOptions {
  /** Also follow successor tasks, such as the retry of a start or the second half of a restart. */
  onward?: boolean;
  /** The state that counts as success; default `done`. */
  goal?: "done" | "cancelled";
  /** For a bulk action whose refusals the command has printed itself. */
  ignoresRefusals?: boolean;
}

/** Resolves when the task reaches the goal. Throws `Exit` if it finishes in another state, and `timeout` if it takes too long. */
export async function followTask(session: Session, task: { id: string; name: string }, options: FollowOptions = {}): Promise<void> {
  const { io } = session;
  if (isDryRun(io)) return;
  const startMs = io.nowMs();
  let deadlineMs = startMs + session.waitMs;
  const goal = options.goal ?? "done";
  let { id } = task;
  let lastPrinted = "";
  let lastProgress = "";
  let printedAtMs = 0;
  let failedChange: Task__Output | null = null;
  const speed = new TransferRate();
  for (;;) {
    let ended: Task__Output | null = null;
    for await (const { task: now } of watchWithRetry(session, deadlineMs, "TaskService", "WatchTask", { task: id })) {
      if (now === null) continue;
      const doing = formatTaskLine(io, now);
      const line = `${now.id} ${now.action}: ${doing}`;
      // The line of a storage task already has Ceph's own estimate.
      const isEstimated = now.endedAtMs === 0 && now.objectKind !== "storage";
      const bytes = isEstimated ? now.jobs.find(({ state, progress }) => state === "sent" && progress?.unit === "bytes")?.progress : null;
      const pace = formatSpeed(bytes === null || bytes === undefined ? null : speed.estimate(bytes, io.nowMs()));
      const isBetweenJobs = lastPrinted !== "" && now.endedAtMs === 0 && doing === now.state;
      const isOpenBulk = now.objectKind === "bulk" && now.endedAtMs === 0;
      // A bulk action's time limit is for each of its VMs. The default limit is for a task that makes no progress.
      const progress = isOpenBulk || now.objectKind === "storage" ? line : now.jobs.map((job) => job.progress?.done ?? "").join();
      if (progress !== lastProgress && (isOpenBulk || session.givenTimeoutMs === null)) deadlineMs = io.nowMs() + session.waitMs;
      lastProgress = progress;
      if (line !== lastPrinted && !isBetweenJobs && !(isOpenBulk && io.nowMs() - printedAtMs < BULK_LINE_MS)) {
        lastPrinted = line;
        printedAtMs = io.nowMs();
        const at = colorize(io, "dim", `+${((io.nowMs() - startMs) / 1000).toFixed(1)}s`, "err");
        io.err(`${at} ${task.name}: ${line}${pace}\n`);
      }
      if (now.endedAtMs === 0) continue;
      ended = now;
      break;
    }
    if (ended === null && io.nowMs() < deadlineMs) continue;
    if (ended === null) break;
    printWarnings(io, ended.warnings, task.name);
    if (options.onward === true && ended.followedBy !== "") {
      if (ended.error?.code === CHANGE_FAILED) failedChange = ended;
      id = ended.followedBy;
      continue;
    }
    // The VM is back, but not as it was requested.
    if (ended.state === goal) ended = failedChange ?? ended;
    if (ended.state === goal || (options.ignoresRefusals === true && ended.error?.code === BULK_REFUSED)) return;
    const how = OUTCOMES[ended.state] ?? `is ${ended.state}`;
    printNote(
      io,
      "error",
      `task ${ended.id} (${ended.action} ${task.name}) ${how}${ended.error === null ? "" : `: ${ended.error.message}`}`,
    );
    const todo = ended.error === null || ended.error.hint === "" ? "" : `${ended.error.hint}; `;
    printNote(io, "hint", `${todo}see \`roost task show ${ended.id}\` for details`);
    throw new Exit(EXIT.goal);
  }
  throw new RoostError(
    { kind: "timeout", what: `waiting for task ${id} (${task.name})`, afterMs: session.waitMs },
    `the task is still running; follow it with \`roost task watch ${id}\`, or use a longer \`--timeout\``,
  );
}

const RETRY_MS = 500;

/** Reopens the stream until `deadlineMs` on the `io.nowMs()` clock. Throws `Exit` if interrupted. */
export async function* watchWithRetry<S extends ServiceName, M extends StreamMethod<S>>(
  { io, client }: Session,
  deadlineMs: number,
  ...call: [service: S, method: M, request: Request<S, M>]
): AsyncGenerator<ResponseOut<S, M>> {
  while (io.nowMs() < deadlineMs) {
    try {
      yield* client.watch(...call, { signal: io.signal, timeoutMs: deadlineMs - io.nowMs() });
    } catch (error) {
      const { fault } = asRoostError(error);
      if (fault.kind !== "timeout" && fault.kind !== "unavailable") throw error;
      // The node went away, or there is briefly no leader.
      if (fault.kind === "unavailable") await sleep(Math.min(RETRY_MS, Math.max(0, deadlineMs - io.nowMs())), io.signal);
    }
    if (io.signal.aborted) throw new Exit(EXIT.interrupted);
  }
}
