/** Buffers one command's changes until all of it has succeeded, so a rejected command changes nothing. Reads see the buffered writes. */
import { assert, conflict, notFound, precondition, RoostError } from "../base/errors.ts";
import type { PlanRecord } from "../model/placement/plan-record.ts";
import { canTransition } from "../model/vm/lifecycle.ts";
import { defaultSettings, type Settings } from "../model/settings.ts";
import { getVdcName } from "../model/access/vdc.ts";
import { VM_LIMITS, type Vm, type VmState, isFailingOver } from "../model/vm/vm.ts";
import type { Node } from "../model/node/node.ts";
import { queueKey } from "../model/task/conflicts.ts";
import { FINISHED_STATES, type Task } from "../model/task/task.ts";
import type { Cluster, JoinToken } from "../model/cluster/cluster.ts";
import { type Message, msg, truncateText } from "../model/messages/message.ts";
import type { Envelope } from "./commands.ts";
import type { Event, EventKind } from "./outcome.ts";
import type { RowChange, State } from "./state.ts";
import { Table } from "./table.ts";
import { type IndexName, type Rows, TABLE_NAMES, type TableName } from "./tables.ts";
import type { Reference } from "./vm/rows.ts";
import { stampVdc, type VdcStamp } from "../model/access/vdc-identity.ts";

/** A change of leader or membership has no command. */
type TransactionEnvelope = Omit<Envelope, "command"> & Partial<Pick<Envelope, "command">>;

/** Of each value in the message of an event. */
const MAX_MESSAGE_LENGTH = 2_000;

interface JournalEntry {
  change: RowChange;
  /** The earlier write of the same row in this transaction. */
  replaced: RowChange | undefined;
}

export class Transaction {
  readonly state: State;
  readonly envelope: TransactionEnvelope;
  readonly index: number;
  /** Term of the log entry being applied. */
  readonly term: number;
  readonly events: Event[] = [];
  /** What its reactions have thrown. */
  readonly failures: Error[] = [];
  /** Set if the command applies a plan. It is stored in the history, together with the changes. */
  planRecord: PlanRecord | null = null;
  /** The latest write of each row, by table and key. */
  readonly #writes = new Map<TableName, Map<string, RowChange>>();
  /** Every write in order, for savepoints and for `takeWrites`. */
  readonly #journal: JournalEntry[] = [];
  #takenCount = 0;
  /** Ids of the tasks that this command created, by queue. */
  readonly #createdTasks = new Map<string, string[]>();

  constructor(state: State, envelope: TransactionEnvelope, position: { index: number; term: number }) {
    this.state = state;
    this.envelope = envelope;
    this.index = position.index;
    this.term = position.term;
  }

  get atMs(): number {
    return this.envelope.atMs;
  }

  /** It grows with each write, and falls when a savepoint is rolled back. */
  get writeCount(): number {
    return this.#journal.length;
  }

  get settings(): Settings {
    return this.cluster()?.settings ?? defaultSettings();
  }

  get<T extends TableName>(table: T, key: string): Rows[T] | undefined {
    const written = this.#writes.get(table)?.get(key);
    if (written !== undefined) return (written.row as Rows[T] | null) ?? undefined;
    return this.state.table(table).get(key);
  }

  /**
   * Matching rows, in order of their keys. The order of a Map differs between nodes: after a restart it is that of the database. So nothing that
   * is written, answered or refused may depend on it.
   */
  rows<T extends TableName>(table: T, matches: (row: Rows[T]) => boolean = () => true): Rows[T][] {
    return this.#select(table, this.state.table(table).keys(), matches);
  }

  /** The rows with this value in one of the table's indexes (tables.ts), in order of their keys. */
  find<T extends TableName>(table: T, index: IndexName<T>, value: string): Rows[T][] {
    const rows = this.state.table(table) as Table<Rows[T], string>;
    return this.#select(table, rows.indexes[index]!.get(value) ?? [], (row) => rows.listIndexValues(index, row).includes(value));
  }

  /** Whether a row of any table that declares this kind of reference has one to the target. */
  isReferenced(reference: Reference, target: string): boolean {
    return TABLE_NAMES.some((table) => {
      const rows = this.state.table(table);
      if (!(rows instanceof Table) || !(reference in rows.indexes)) return false;
      const indexed = rows as Table<unknown, Reference>;
      const refers = (key: string): boolean => indexed.listIndexValues(reference, this.get(table, key) ?? null).includes(target);
      for (const key of indexed.indexes[reference].get(target) ?? []) if (refers(key)) return true;
      return this.writtenKeys(table).some(refers);
    });
  }

  /** @param storedKeys includes every row that matched before this transaction */
  #select<T extends TableName>(table: T, storedKeys: Iterable<string>, matches: (row: Rows[T]) => boolean): Rows[T][] {
    const found = new Map<string, Rows[T]>();
    const consider = (key: string): void => {
      const row = this.get(table, key);
      if (row !== undefined && matches(row)) found.set(key, row);
    };
    for (const key of storedKeys) consider(key);
    for (const key of this.#writes.get(table)?.keys() ?? []) consider(key);
    return [...found].toSorted(([a], [b]) => (a < b ? -1 : 1)).map(([, row]) => row);
  }

  /** VMs for which the node has a claim, or that it receives, in order of their ids. */
  listNodeVms(nodeId: string): Vm[] {
    return [...(this.state.claimsByNode.get(nodeId) ?? [])].toSorted().map((id) => this.requireVm(id));
  }

  put<T extends TableName>(table: T, key: string, row: Rows[T] | null): void {
    if (table === "tasks" && row !== null && this.get("tasks", key) === undefined) {
      const queue = queueKey(row as Task);
      this.#createdTasks.set(queue, [...(this.#createdTasks.get(queue) ?? []), key]);
    }
    const change = { table, key, row } as RowChange;
    const writes = this.#writes.get(table) ?? new Map<string, RowChange>();
    this.#journal.push({ change, replaced: writes.get(key) });
    this.#writes.set(table, writes.set(key, change));
  }

  /** Returns a function that undoes all writes and events from now on. */
  savepoint(): () => void {
    const writeCount = this.#journal.length;
    const eventCount = this.events.length;
    return () => {
      this.events.length = eventCount;
      for (const { change, replaced } of this.#journal.splice(writeCount).toReversed()) {
        const { table, key, row } = change;
        if (replaced === undefined) this.#writes.get(table)!.delete(key);
        else this.#writes.get(table)!.set(key, replaced);
        if (table === "tasks" && row !== null && this.get("tasks", key) === undefined) this.#createdTasks.get(queueKey(row))?.pop();
      }
    };
  }

  /** Runs an optional step. If it is rejected, it leaves nothing behind, and the reason is returned. */
  attempt(step: () => unknown): RoostError | null {
    const rollBack = this.savepoint();
    try {
      step();
      return null;
    } catch (error) {
      if (!(error instanceof RoostError)) throw error;
      rollBack();
      return error;
    }
  }

  /** The writes since the last call, each with the row that it replaced. */
  takeWrites(): { table: TableName; key: string; before: unknown }[] {
    const entries = this.#journal.slice(this.#takenCount);
    this.#takenCount = this.#journal.length;
    return entries.map(({ change: { table, key }, replaced }) => {
      return { table, key, before: replaced === undefined ? this.state.table(table).get(key) : (replaced.row ?? undefined) };
    });
  }

  /** Unfinished tasks of an object, or of another queue (`queueKey`), in order of their numbers. The first one has its turn. */
  listOpenTasks(objectId: string): Task[] {
    const ids = [...(this.state.tasksByObject.get(objectId) ?? []), ...(this.#createdTasks.get(objectId) ?? [])];
    return ids.map((id) => this.get("tasks", id)).filter((task): task is Task => task !== undefined && !FINISHED_STATES.has(task.state));
  }

  /** Rows that this command has written so far. */
  writtenRows<T extends TableName>(table: T): Rows[T][] {
    return [...(this.#writes.get(table)?.values() ?? [])].map(({ row }) => row as Rows[T] | null).filter((row) => row !== null);
  }

  /** The keys of the rows that this command has written or deleted so far. */
  writtenKeys(table: TableName): string[] {
    return [...(this.#writes.get(table)?.keys() ?? [])];
  }

  /** The latest write of each row, in order of their first writes. */
  changes(): RowChange[] {
    const firstWrites = this.#journal.filter(({ replaced }) => replaced === undefined);
    return firstWrites.map(({ change: { table, key } }) => this.#writes.get(table)!.get(key)!);
  }

  cluster(): Cluster | undefined {
    return this.get("cluster", "self");
  }

  /** Rejects a decision that a leader made in another term. */
  requireTerm(term: number): void {
    if (term !== this.term) throw conflict("leader-changed", `the leader changed (decided in term ${term}, now term ${this.term})`);
  }

  /** The cluster's row. Commands that need it are refused before `cluster.init`. */
  requireCluster(): Cluster {
    const cluster = this.cluster();
    if (cluster === undefined) throw precondition("not-initialized", "the cluster is not initialized");
    return cluster;
  }

  requireNode(id: string): Node {
    const node = this.get("nodes", id);
    if (node === undefined) throw notFound("node", id);
    return node;
  }

  requireVm(id: string): Vm {
    const vm = this.get("vms", id);
    if (vm === undefined) throw notFound("vm", id);
    return vm;
  }

  token(id: string): JoinToken | undefined {
    return this.get("tokens", id);
  }

  putNode(node: Node): void {
    this.put("nodes", node.id, { ...node, revision: this.index });
  }

  putVm(vm: Vm): void {
    this.put("vms", vm.id, { ...vm, revision: this.index });
  }

  /** Returns the VM in a new state, and records the transition. A transition that the life cycle forbids is a bug in the applier. */
  transitionVm(vm: Vm, to: VmState, why: Message, reason: Message | null = null): Vm {
    if (vm.state === to) return { ...vm, reason };
    assert(canTransition(vm.state, to), `vm ${vm.id}: no transition from ${vm.state} to ${to} (${why.code})`);
    const { nodeId, generation } = vm.claim ?? { nodeId: null, generation: vm.generation };
    const entry = { state: to, atMs: this.atMs, nodeId, generation, why };
    this.emitTransition("vm.state", { id: vm.id, name: vm.definition.name, state: vm.state }, to, why, vm.claim?.nodeId);
    const { diskTrouble: _, ...row } = vm;
    const history = [...vm.history, entry].slice(-VM_LIMITS.historyEntries);
    // Otherwise its next start would count as the rest of the failover.
    const isGivenUp = isFailingOver(vm) && (to === "stopped" || to === "suspended" || to === "failed" || to === "pending");
    if (to === "running" && row.member !== undefined) row.member = { ...row.member, hasRun: true };
    return { ...row, state: to, stateSinceMs: this.atMs, reason, history, failover: isGivenUp ? null : vm.failover };
  }

  /** The node's claim set has changed. Its revision is the index of this command. */
  touchClaims(nodeId: string): void {
    const node = this.get("nodes", nodeId);
    if (node !== undefined) this.putNode({ ...node, claimRevision: this.index });
  }

  emit(kind: EventKind, subjectId: string, subjectName: string, message: Message, nodeId = "", objectId?: string): void {
    const owner = this.#findOwner(subjectId);
    this.events.push({
      revision: this.index,
      position: this.events.length,
      atMs: this.atMs,
      kind,
      subjectId,
      subjectName,
      nodeId,
      message: truncateText(message, MAX_MESSAGE_LENGTH),
      actor: this.envelope.actor,
      ...(objectId === undefined ? {} : { objectId }),
      ...owner,
    });
  }

  /** Shows the last event to the tenants of this vdc. */
  assignLastEvent(vdc: string): void {
    const { vdcId: _, ...event } = this.events.pop()!;
    this.events.push({ ...event, ...this.stampVdc(vdc) });
  }

  /** For a record that may outlive its vdc. Also finds a vdc that this command has deleted. */
  stampVdc(name: string): VdcStamp {
    return stampVdc(name, this.get("vdcs", name) ?? this.state.vdcs.get(name));
  }

  emitTransition(
    kind: "node.state" | "vm.state",
    subject: { id: string; name: string; state: string },
    to: string,
    why: Message,
    nodeId = "",
  ): void {
    const transition = { from: subject.state, to };
    this.emit(kind, subject.id, subject.name, msg("transition", { ...transition, why }), nodeId);
    this.events.at(-1)!.transition = transition;
  }

  /** Also finds rows that this command has deleted. */
  #findOwner(id: string): VdcStamp | undefined {
    const vm = this.get("vms", id) ?? this.state.vms.get(id);
    if (vm !== undefined) return this.stampVdc(getVdcName(vm.definition));
    const task = this.get("tasks", id);
    if (task !== undefined) return { vdc: task.vdc, ...(task.vdcId !== undefined && { vdcId: task.vdcId }) };
    const snapshot = this.get("snapshots", id) ?? this.state.snapshots.get(id);
    const service = this.get("services", id) ?? this.state.services.get(id);
    const row = snapshot ?? service ?? this.get("volumes", id) ?? this.state.volumes.get(id);
    return row && this.stampVdc(row.vdc);
  }
}
