/** Makes the calls of a bulk action, and reports them to its task. Each passes the same checks as if it had come alone. */
import { setImmediate } from "node:timers/promises";
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import { asRoostError, precondition, type RoostError } from "../../base/errors.ts";
import { ignore, isExpected } from "../../base/failures.ts";
import { toDetail } from "../../base/rpc/error-details.ts";
import type { BulkResult } from "../../gen/roost/v1/bulk.ts";
import type { Vm as VmMessage } from "../../gen/roost/v1/vm.ts";
import { hasRole } from "../../model/access/rbac.ts";
import type { Values } from "../../model/resource-fields.ts";
import { BULK_LIMITS, type BulkField, isSubmitting, toBulkMethod } from "../../model/task/bulk.ts";
import type { Task } from "../../model/task/task.ts";
import { admitCall } from "../admit.ts";
import { auditRefusal } from "../auth/audit-notes.ts";
import { actorName } from "../auth/authenticate.ts";
import { MAX_CALLS_PER_USER } from "../auth/user-concurrency.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { toBatchId } from "../batches.ts";
import { type CallContext, MAX_WAIT_MS, propose, readState } from "../context.ts";
import { summarizeDryRun } from "../dry-run-summaries.ts";
import { findVm } from "../lookup.ts";
import { requestFingerprint } from "../requests.ts";
import { cancelRest } from "./bulk-cancel.ts";

/** False for a method that chooses a node. It must see what the calls before it have chosen, as it does in a dry run. */
const MAY_OVERLAP: Readonly<Record<BulkField, boolean>> = {
  startVm: true,
  stopVm: true,
  restartVm: true,
  pauseVm: true,
  unpauseVm: true,
  suspendVm: true,
  resumeVm: true,
  migrateVm: false,
  abortMigration: true,
  moveDisks: true,
  protectVm: true,
  setVm: true,
  deleteVm: true,
  enrollCertificates: true,
  createSnapshot: true,
  createBackup: true,
};

/** Enough to fill Raft's batches. */
const ADMIN_CONCURRENCY = 16;
/** Slow calls are reported sooner than after a whole step, so that the leader knows that this node is still making them. */
const STEP_MS = 10_000;
const MAX_ATTEMPTS = 3;

export type Entry = { vm: string; requestId?: string; dryRun?: boolean };
type EntryResponse = { vm?: VmMessage; task?: string; taskId?: string; warnings?: string[]; backupId?: string };

export interface Action {
  field: BulkField;
  /** The gRPC path of the method. */
  path: string;
  method: (entry: Entry, context: CallContext) => Promise<EntryResponse>;
  entries: readonly Entry[];
  requestId: string;
}

export class BulkCalls {
  readonly #context: CallContext;
  readonly #action: Action;
  readonly #taskId: string;
  readonly #results: BulkResult[] = [];
  readonly #loggedKinds = new Set<string>();

  /** @param taskId empty if there is no task */
  constructor(context: CallContext, action: Action, taskId: string) {
    this.#context = context;
    this.#action = action;
    this.#taskId = taskId;
  }

  /** Returns a result for each entry. @throws RoostError if the cluster has lost its quorum */
  async makeAll(): Promise<BulkResult[]> {
    const { identity, isDryRun } = this.#context;
    const { entries, field } = this.#action;
    const isAdmin = identity.kind === "user" && hasRole(identity.grants, "admin", null);
    // A dry run has one copy of the state, which each call changes in turn.
    const isInTurn = isDryRun === true || !MAY_OVERLAP[field];
    const concurrency = isInTurn ? 1 : isAdmin ? ADMIN_CONCURRENCY : MAX_CALLS_PER_USER;
    do {
      await forEachConcurrently(this.#listStep(), concurrency, async (index) => void (this.#results[index] = await this.#makeCall(index)));
      await this.#report();
    } while (this.#isWanted(this.#results.length));
    const { fault } = precondition("task-finished", `task ${this.#taskId} was cancelled or interrupted before it reached this VM`);
    return entries.map((_, i) => this.#results[i] ?? { error: toDetail(fault) });
  }

  *#listStep(): Generator<number> {
    const { nowMs } = this.#context;
    const first = this.#results.length;
    const endMs = nowMs() + STEP_MS;
    for (let i = first; i < first + BULK_LIMITS.step && this.#isWanted(i) && (i === first || nowMs() < endMs); i++) yield i;
  }

  #isWanted(index: number): boolean {
    const task = this.#findTask();
    if (index >= this.#action.entries.length || task === undefined) return index < this.#action.entries.length && this.#taskId === "";
    // A retry repeats the calls that were made, to get their results.
    return index < task.bulk!.submitted || (isSubmitting(task) && task.bulk!.cancelledBy === undefined);
  }

  #findTask(): Task | undefined {
    return unfiltered(this.#context.store.view()).tasks.get(this.#taskId);
  }

  async #makeCall(index: number): Promise<BulkResult> {
    // Other users' requests come first.
    await setImmediate();
    this.#context.signal.throwIfAborted();
    const result = await this.#outlastElections((context) => callMethod(context, this.#action, index));
    if (!(result instanceof Error)) return result;
    this.#log(result);
    return { error: toDetail(result.fault, result.hint) };
  }

  /** Repeats the work if it has failed for lack of a leader, and otherwise returns its error. @throws RoostError if there is still no leader */
  async #outlastElections<T>(work: (context: CallContext) => Promise<T>): Promise<T | RoostError> {
    const { isDryRun, nowMs } = this.#context;
    const withTime = (): CallContext => (isDryRun === true ? this.#context : { ...this.#context, deadlineMs: nowMs() + MAX_WAIT_MS });
    for (let attempt = 1; ; attempt++) {
      try {
        return await work(withTime());
      } catch (error) {
        if (attempt === MAX_ATTEMPTS || isDryRun === true || !isExpected(error, ["unavailable", "timeout"])) return asRoostError(error);
      }
      await readState(withTime(), "CONSISTENCY_LINEARIZABLE");
    }
  }

  /** As for a call that comes alone, but only once for each kind of error. */
  #log({ fault, message, cause }: RoostError): void {
    if (this.#loggedKinds.has(fault.kind)) return;
    this.#loggedKinds.add(fault.kind);
    const { field, path } = this.#action;
    if (fault.kind === "denied") auditRefusal(this.#context, toBulkMethod(field), message);
    const stack = cause instanceof Error ? (cause.stack ?? "") : "";
    if (fault.kind === "internal") this.#context.log.error("API call failed with an internal error", { path, reason: message, stack });
  }

  /** Tells the task of the calls that it does not know yet. A retry of the request may be reporting the same ones. */
  async #report(): Promise<void> {
    const taskId = this.#taskId;
    for (let task = this.#findTask(); task !== undefined && isSubmitting(task); task = this.#findTask()) {
      const { submitted: from, cancelledBy } = task.bulk!;
      const results = this.#results.slice(from);
      const isLast = cancelledBy !== undefined && from <= this.#results.length;
      if (results.length === 0 && !isLast) break;
      const refused = results.filter(({ error }) => error !== undefined).length;
      const taskIds = results.flatMap((result) => result.task || []);
      const add = { type: "bulk.add", taskId, from, count: results.length, refused, taskIds, isLast } as const;
      const outcome = await this.#outlastElections((context) => propose(context, add, ""));
      if (outcome instanceof Error) throw outcome;
    }
    if (this.#findTask()?.bulk?.cancelledBy !== undefined) await cancelRest(this.#context, taskId).catch(ignore("denied"));
  }
}

async function callMethod(outer: CallContext, { field, path, method, entries, requestId }: Action, index: number): Promise<BulkResult> {
  // Old results are forgotten by the times in their IDs, which must not make the later calls look old too.
  const entry = { ...entries[index]!, requestId: toBatchId(requestId, index, Math.floor(index / BULK_LIMITS.step)) };
  const store = admitCall(outer, path, entry);
  const context = { ...outer, store, fingerprint: () => requestFingerprint(actorName(outer.identity), path, entry) };
  if (outer.isDryRun !== true) return toResult(await method(entry, context));
  const before = findVm(store.view(), entry.vm);
  const response = await method(entry, context);
  const result = toResult(response);
  const view = store.view();
  if (result.task === "" && view.vms.get(before.id) === before) return result;
  const named = { ...entry, vm: before.definition.name };
  return { ...result, summary: summarizeDryRun(toBulkMethod(field), named, response as Values, { before: view, after: view }) };
}

function toResult({ vm, task, taskId, warnings = [], backupId = "" }: EntryResponse): BulkResult {
  return { vm: vm ?? null, task: task ?? taskId ?? "", warnings, backupId };
}
