/** The first revision of a feature level. One node computes it from the migrated state, outside the log, and the others receive the result. */
import { msg } from "../model/messages/message.ts";
import { recordEvents } from "./apply.ts";
import type { State } from "./state.ts";
import { Transaction } from "./transaction.ts";

export interface LevelStart {
  switchId: string;
  /** The level before the migration. */
  from: number;
  index: number;
  term: number;
  atMs: number;
}

export function beginLevel(state: State, { switchId, from, index, term, atMs }: LevelStart): void {
  state.setPosition({ index, term });
  const tx = new Transaction(state, { requestId: "", origin: "", atMs, actor: "leader", term }, { index, term });
  const cluster = tx.requireCluster();
  tx.put("cluster", "self", { ...cluster, lastSwitch: { id: switchId, revision: index } });
  tx.emit("cluster.level", cluster.id, cluster.name, msg("level-raised", { from, to: cluster.level }));
  for (const change of [...tx.changes(), ...recordEvents(state, index, tx.events)]) state.write(change);
}
