/** A state restore or a recovery applies one command outside of the log, so the tester would not hear of it. */
import * as real from "../../../../src/cluster/persistence/rebuild.ts";
import { currentProcess } from "../kernel.ts";

export const rebuild: typeof real.rebuild = (state, ...args) => {
  const from = { rows: [...state.rows()], index: state.index, term: state.term };
  const result = real.rebuild(state, ...args);
  currentProcess().simulation.observer.onRebuild(from, ...args);
  return result;
};
