/**
 * Never twice when the quorum is lost and somebody goes on with what is left (rules 13 to 15): the others are dead, or live on behind a
 * cut as the majority that they are, and come back one by one, as they were or anew, while whatever else goes wrong goes wrong.
 */
import { beginHistory, type History, checkLiveness } from "./simulation.ts";
import type { Mutation } from "./mutations.ts";
import { Operator } from "./operator.ts";
import { heal, FAULT_PHASE_MS, injectFaults } from "./faults.ts";

export interface RecoverResult {
  /** What went wrong, or null. */
  fault: string | null;
  /** How often one node went on alone, and how many others it took in. */
  recoveries: number;
  rejoined: number;
  starts: number;
}

const HEAL_MS = 60_000;

export function runRecoverSeed(seed: number, mutation: Mutation = null): RecoverResult {
  const operators: Operator[] = [];
  const history: History = beginHistory(seed, mutation, {
    moving: false,
    freezes: mutation === null ? seed % 2 === 0 : mutation === "thaw-after-recover",
    witnesses: false,
    placesFromMs: 0,
    agentStarted: (_, host) => operators[0]?.started(host),
  });
  const { world, hosts } = history;
  const operator = new Operator(history, mutation);
  operators.push(operator);
  const isOver = (): boolean => history.violation !== null;
  world.after(6_000, () => injectFaults(world, hosts, mutation));
  world.after(world.between(9_000, 25_000), () => operator.loseQuorum());
  world.runUntil(FAULT_PHASE_MS, isOver);
  operator.heal();
  heal(world, hosts);
  world.runUntil(FAULT_PHASE_MS + HEAL_MS, isOver);
  const { recoveries, rejoined } = operator;
  return {
    fault: history.violation ?? (mutation === null ? checkLiveness(history.leaders) : null),
    recoveries,
    rejoined,
    starts: history.starts,
  };
}
