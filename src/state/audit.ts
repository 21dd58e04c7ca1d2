/** The audit log of changes (USR-3): a row for each command that a user asked for, whether it was applied or refused. */
import { describe } from "../base/errors.ts";
import { someOf } from "../base/some-of.ts";
import { AUDIT_LIMITS, type AuditRow, LOCAL_SOCKET, shortened } from "../model/access/audit.ts";
import type { Command, Envelope } from "./commands.ts";
import { eventKey } from "./events.ts";
import { clusterLevel } from "./levels.ts";
import type { Event, Outcome } from "./outcome.ts";
import type { RowChange, State } from "./state.ts";
import { Table } from "./table.ts";

/** The level from which on proposals say where the caller is, and changes are kept. */
export const AUDIT_LEVEL = 4;

export class AuditRows extends Table<AuditRow> {
  /** Keys, oldest first; those before `first` are gone. */
  #order: string[] = [];
  #first = 0;
  #isSorted = true;

  override write(key: string, row: AuditRow | null): void {
    if (row !== null && !this.has(key)) {
      // A checkpoint or database may give them in another order.
      this.#isSorted &&= key > (this.#order.at(-1) ?? "");
      this.#order.push(key);
    }
    super.write(key, row);
  }

  /** @returns undefined if there is none */
  oldest(after = 0): AuditRow | undefined {
    if (!this.#isSorted) {
      this.#order.sort();
      this.#first = 0;
      this.#isSorted = true;
    }
    while (this.#first < this.#order.length && !this.has(this.#order[this.#first] ?? "")) this.#first++;
    if (this.#first > AUDIT_LIMITS.rows) {
      this.#order = this.#order.slice(this.#first);
      this.#first = 0;
    }
    return this.get(this.#order[this.#first + after] ?? "");
  }
}

/** The row of a command. Up to two old ones go for it, until there are few enough and none is too old. */
export function audited(
  state: State,
  envelope: Envelope,
  revision: number,
  said: { outcome: Outcome; events: readonly Event[] },
): RowChange[] {
  const { actor, atMs, command, via = LOCAL_SOCKET } = envelope;
  const isAsked = actor.startsWith("user:") || actor === "anonymous";
  // What benchmarks write, and how far a reader has come, is no change of the cluster.
  if (!isAsked || command.type === "bench.put" || command.type === "subscription.acknowledge" || clusterLevel(state) < AUDIT_LEVEL)
    return [];
  const { outcome, events } = said;
  const names = [...new Set(events.map(({ subjectName }) => subjectName))];
  const row: AuditRow = {
    revision,
    atMs,
    actor,
    from: via,
    action: command.type,
    subject: shortened(outcome.ok && names.length > 0 ? someOf(names) : subjectOf(state, command)),
    done: outcome.ok
      ? shortened(events.length === 0 ? "nothing had to be changed" : someOf([...new Set(events.map(({ message }) => message))]))
      : "",
    refused: outcome.ok ? "" : shortened(describe(outcome.fault)),
  };
  const changes: RowChange[] = [{ table: "audit", key: eventKey(revision), row }];
  for (const old of [state.audit.oldest(0), state.audit.oldest(1)]) {
    if (old === undefined) break;
    const isTooMany = state.audit.size + 1 - (changes.length - 1) > AUDIT_LIMITS.rows;
    if (isTooMany || atMs - old.atMs > AUDIT_LIMITS.ageMs) changes.push({ table: "audit", key: eventKey(old.revision), row: null });
  }
  return changes;
}

const IDS = ["vmId", "nodeId", "userId", "volumeId", "policyId", "taskId"] as const;

/** Names of what a command is about. Of its other fields nothing is taken, because some are secrets. */
function subjectOf(state: State, command: Command): string {
  if (command.type === "vm.create") return someOf(command.vms.map(({ definition }) => definition.name));
  const fields = command as unknown as Readonly<Record<string, unknown>>;
  const nameOf = (id: string): string =>
    state.vms.get(id)?.definition.name ??
    state.trash.get(id)?.vm.definition.name ??
    state.nodes.get(id)?.name ??
    state.users.get(id)?.name ??
    id;
  const ids = IDS.flatMap((field) => (typeof fields[field] === "string" ? [nameOf(fields[field])] : []));
  // `pool.create` has its name in `pool`.
  const inner = Object.values(fields).flatMap((value) =>
    typeof value === "object" && value !== null && "name" in value ? [value.name] : [],
  );
  const names = [fields["name"], fields["key"], ...inner].filter((value) => typeof value === "string");
  return someOf([...ids, ...names]);
}
