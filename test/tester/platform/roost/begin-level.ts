/** A switch computes its first revision outside of the log, so the tester would not hear of it. */
import * as real from "../../../../src/state/begin-level.ts";
import { currentProcess } from "../kernel.ts";

export const beginLevel: typeof real.beginLevel = (state, start) => {
  real.beginLevel(state, start);
  currentProcess().simulation.observer.onSwitchBase({ level: state.cluster!.level, start, rows: [...state.rows()] });
};
