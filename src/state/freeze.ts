/**
 * A read that takes long must pause, and the state changes meanwhile. Rows are never changed in place, so copying the tables' maps is enough to
 * hold the state still. A table is copied again only if it has been written since, so reads share most of their copies.
 */
import { isFrozen, markFrozen } from "../model/frozen-view.ts";
import { State } from "./state.ts";
import { Table } from "./table.ts";
import { TABLE_NAMES, type TableName, TABLES, type Tables } from "./tables.ts";

type AnyTable = Table<unknown, string>;

/** By the live table. A copy that no read uses is garbage. */
const copies = new WeakMap<AnyTable, { writeCount: number; copy: WeakRef<AnyTable> }>();
/** The readers of one version share its copy, and with it what `cachePerView` has computed. */
const latestCopies = new WeakMap<State, WeakRef<State>>();

/**
 * The state as it is now, unaffected by later commands. Do not write to it.
 * The bookkeeping tables and the history are not copied, and go on changing: they are large, and change with every command.
 */
export function freezeState(state: State): State {
  if (isFrozen(state)) return state;
  const tables = Object.fromEntries(TABLE_NAMES.map((name) => [name, freezeTable(state, name)]));
  const latest = latestCopies.get(state)?.deref();
  const isSameVersion = latest?.index === state.index && latest.term === state.term && latest.cluster === state.cluster;
  if (isSameVersion && TABLE_NAMES.every((name) => latest.table(name) === tables[name])) return latest;
  const frozen = new State(tables as unknown as Tables);
  frozen.cluster = state.cluster;
  frozen.index = state.index;
  frozen.term = state.term;
  markFrozen(frozen);
  latestCopies.set(state, new WeakRef(frozen));
  return frozen;
}

function freezeTable(state: State, name: TableName): unknown {
  const live: unknown = state.table(name);
  if (!(live instanceof Table) || TABLES[name].bookkeeping === true) return live;
  const known = copies.get(live);
  const current = known?.writeCount === live.writeCount ? known.copy.deref() : undefined;
  if (current !== undefined) return current;
  const copy = TABLES[name].rows() as unknown as AnyTable;
  copy.copyFrom(live, live.keys());
  copies.set(live, { writeCount: live.writeCount, copy: new WeakRef(copy) });
  return copy;
}
