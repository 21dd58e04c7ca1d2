/**
 * Applies one committed command. Synchronous, and pure except for the state that it changes.
 *
 * 1. The command's applier validates it, and writes rows into a transaction (appliers.ts).
 * 2. The reactions to these rows write what follows from them (settle.ts). They cannot reject the command.
 * 3. Limits, quotas and consent are checked on all rows that have changed, so that no command can forget them (limits.ts).
 * 4. The rows are committed, together with the command's outcome, events and history.
 *
 * No feature is called from here, because its exception would reject every command, even a fence. test/tidy.test.ts checks that.
 */
import { RoostError } from "../base/errors.ts";
import type { Membership } from "../model/cluster/membership.ts";
import { defaultSettings } from "../model/settings.ts";
import { msg } from "../model/messages/message.ts";
import { FINAL_REACTIONS, REACTIONS } from "./reactions.ts";
import { conclude, recordBug, settle } from "./settle.ts";
import { mirrorMembership } from "./node/node.ts";
import { type Command, type Envelope, validateCommand, COMMANDS } from "./commands.ts";
import { recordHistory } from "./history.ts";
import type { Event, Outcome } from "./outcome.ts";
import { eventKey, isNotable } from "./events.ts";
import { isKnownCommand, unknownCommandError } from "./feature-levels.ts";
import { requireSupportedLevel } from "./migrations/migrations.ts";
import { recordAudit } from "./access/audit-log.ts";
import { checkRequestAge, findCachedOutcome, recordOutcome } from "./requests/deduplication.ts";
import { authorizeProposal, checkActorUnchanged, isRefusable, isNodeReport } from "./authorization.ts";
import type { RowChange, State } from "./state.ts";
import { Transaction } from "./transaction.ts";
import { type Destruction, enforceConsent, findDestruction } from "./destruction.ts";
import { runApplier } from "./appliers.ts";
import { requireWithinLimits } from "./limits.ts";
import { dropUnknownFields } from "../base/schema.ts";

export interface ApplyResult {
  outcome: Outcome;
  events: Event[];
  changes: RowChange[];
  /** True if the request was a retry, and its original outcome was returned. */
  repeated: boolean;
  /** An exception from a bug, or from a command that no correct node sends. All nodes reject the command or skip the reaction alike. */
  failure?: Error;
}

/**
 * @param position Raft index and term of the entry
 * @throws RoostError for an unknown command or a log that starts at an unsupported level. Process-local errors, such as running out of
 * memory, are thrown too. The node must then stop, or its state would diverge.
 */
export function apply(state: State, envelope: Envelope, position: { index: number; term: number }): ApplyResult {
  state.setPosition(position);
  const before = findCachedOutcome(state, envelope);
  if (before !== undefined) return { outcome: before, events: [], changes: [], repeated: true };
  // These rejections are not cached: an expired request is outside the cache, and the others may succeed when they are retried.
  const refused = checkRequestAge(state, envelope) ?? authorizeProposal(state, envelope) ?? checkActorUnchanged(state, envelope);
  if (refused !== null) return { outcome: errorOutcome(refused), events: [], changes: [], repeated: false };

  const { type } = envelope.command;
  if (!isKnownCommand(type)) throw unknownCommandError(type, position.index);
  if (envelope.command.type === "cluster.init" && state.cluster === null) requireSupportedLevel(envelope.command, "the log");
  const applied = evaluateCommand(new Transaction(state, envelope, position), envelope.command);
  applied.changes.push(
    ...recordOutcome(state, envelope, position.index, applied.outcome),
    ...recordEvents(state, position.index, applied.events),
  );
  applied.changes.push(...recordAudit(state, envelope, position.index, applied));
  for (const change of applied.changes) state.write(change);
  return applied;
}

/** What the command would destroy if it were applied now. Nothing if it would be rejected for another reason. */
export function previewDestruction(state: State, envelope: Envelope): Destruction {
  let found: Destruction = { losses: [], closings: [], ruleChanges: [] };
  const tx = new Transaction(state, envelope, { index: state.index + 1, term: state.term });
  evaluateCommand(tx, envelope.command, (_tx, destruction) => void (found = destruction));
  return found;
}

/** The rows that the command would write if it were applied now. None if it would be rejected. */
export function previewChanges(state: State, envelope: Envelope): RowChange[] {
  return evaluateCommand(new Transaction(state, envelope, { index: state.index + 1, term: state.term }), envelope.command).changes;
}

/** Whether the command would succeed now. Nothing is changed. */
export function previewOutcome(state: State, envelope: Envelope): ApplyResult["outcome"] {
  return evaluateCommand(new Transaction(state, envelope, { index: state.index + 1, term: state.term }), envelope.command).outcome;
}

/** Computes the command's effects without committing them. A rejected command changes nothing. */
function evaluateCommand(tx: Transaction, command: Command, onDestruction = enforceConsent): ApplyResult {
  const { state } = tx;
  const { type } = command;
  const rollBack = tx.savepoint();
  try {
    const violation = validateCommand(command);
    if (violation !== null) throw new TypeError(violation);
    // Appliers spread parts of reports into rows, and any node can send one.
    const known = isNodeReport(type) ? ({ ...(dropUnknownFields(COMMANDS[type].fields, command) as object), type } as Command) : command;
    const result = runApplier(tx, known);
    settle(tx, REACTIONS);
    conclude(tx, command, FINAL_REACTIONS);
    const [failure] = tx.failures;
    if (isRefusable(type)) {
      requireWithinLimits(tx);
      onDestruction(tx, findDestruction(tx, command, result));
    }
    const changes = tx.changes();
    changes.push(...pruneTasks(state, changes));
    changes.push(...recordHistory(state, changes, { index: tx.index, atMs: tx.atMs, planRecord: tx.planRecord }));
    return { outcome: { ok: true, result }, events: tx.events, changes, repeated: false, ...(failure && { failure }) };
  } catch (thrown) {
    if (thrown instanceof RoostError) return { outcome: errorOutcome(thrown), events: [], changes: [], repeated: false };
    rollBack();
    const failure = recordBug(tx, thrown, (node) => msg("command-failed", { type, node }));
    const outcome = errorOutcome(new RoostError({ kind: "internal", reason: `malformed ${type} command` }));
    return { outcome, events: tx.events, changes: [], repeated: false, failure };
  }
}

function errorOutcome(error: RoostError): Outcome {
  return error.hint === undefined ? { ok: false, fault: error.fault } : { ok: false, fault: error.fault, hint: error.hint };
}

/** Applies a configuration entry of Raft: copies its membership into the nodes' rows. */
export function applyMembership(
  state: State,
  membership: Membership,
  position: { index: number; term: number },
): Omit<ApplyResult, "outcome" | "repeated"> {
  state.setPosition(position);
  // Configuration entries carry no timestamp.
  const tx = new Transaction(state, { requestId: "", origin: "", atMs: 0, actor: "raft", term: position.term }, position);
  mirrorMembership(tx, membership);
  const changes = tx.changes();
  changes.push(...recordHistory(state, changes, { index: position.index, atMs: 0, planRecord: null }));
  changes.push(...recordEvents(state, position.index, tx.events));
  for (const change of changes) state.write(change);
  return { events: tx.events, changes };
}

/** Applies an entry that changes nothing. Only the position moves. */
export function applyNoOp(state: State, position: { index: number; term: number }): void {
  state.setPosition(position);
}

/** Per command, so that lowering `tasks.kept` does not block the node. */
const MAX_PRUNED_TASKS = 200;

/** Drops the oldest finished tasks beyond the limit. */
function pruneTasks(state: State, changes: readonly RowChange[]): RowChange[] {
  const ended = changes.filter(({ table, row }) => table === "tasks" && row !== null && row.endedRevision !== null).length;
  const limit = (state.cluster?.settings ?? defaultSettings())["tasks.kept"];
  const surplus = Math.min(state.taskIndex.finished + ended - limit, state.taskIndex.finished, MAX_PRUNED_TASKS);
  if (surplus <= 0) return [];
  return state.taskIndex.oldest(surplus).map((key): RowChange => ({ table: "tasks", key, row: null }));
}

/** Stores this revision's events and evicts old ones. */
export function recordEvents(state: State, revision: number, events: readonly Event[]): RowChange[] {
  const record = (table: "events" | "activity", added: Event[]): RowChange[] => {
    if (added.length === 0) return [];
    const limit = (state.cluster?.settings ?? defaultSettings())["state.eventsKept"];
    const evicted = [...state[table].evictable(limit, added.length)].map((row) => ({ table, key: eventKey(row.revision), row: null }));
    return [...evicted, { table, key: eventKey(revision), row: { revision, previous: state[table].newest, events: added } }];
  };
  return [...record("events", [...events]), ...record("activity", events.filter(isNotable))];
}
