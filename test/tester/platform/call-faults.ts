/** Makes a single call to a hypervisor, a pool or an S3 server fail, or loses the response to an API call. The calls of all nodes count. */
import { precondition, RoostError, unavailable } from "../../../src/base/errors.ts";
import { currentProcess, type Simulation } from "./kernel.ts";

/** Only after `lost` has the call had its effect. A `refused` call is not worth repeating, and an `unreachable` one is. */
export type CallFailure = "refused" | "unreachable" | "lost";

interface PlannedFailure {
  /** A driver, such as `pool`, or one of its methods, such as `pool.delete`. */
  target: string;
  /** It hits the call that makes this zero. */
  remainingCalls: number;
  how: CallFailure;
}

/** The agents call these all the time. They count only for a fault that names them, or few faults would hit anything else. */
const POLLING_CALLS = ["hypervisor.list", "hypervisor.stats", "hypervisor.listUnmanaged", "pool.list"];

const planned = new WeakMap<Simulation, PlannedFailure[]>();

export function planCallFailure(simulation: Simulation, failure: PlannedFailure): void {
  if (failure.target.startsWith("api") && failure.how !== "lost") throw new Error("an API call can only be lost");
  planned.set(simulation, [...(planned.get(simulation) ?? []), failure]);
}

export function cancelCallFailures(simulation: Simulation): void {
  planned.delete(simulation);
}

/** Counts a call, such as `pool.delete`, and returns how it must fail. */
export function takeCallFailure(call: string): CallFailure | undefined {
  const process = currentProcess();
  if (!call.startsWith("api.")) process.simulation.observer.onHostChange(process, call);
  const matches = ({ target }: PlannedFailure): boolean =>
    target === call || (call.startsWith(`${target}.`) && !POLLING_CALLS.includes(call));
  let how: CallFailure | undefined;
  for (const failure of planned.get(process.simulation) ?? []) if (matches(failure) && --failure.remainingCalls === 0) how = failure.how;
  if (how !== undefined) process.simulation.observer.onLog(process, "warn", "injected a failure", { call, how });
  return how;
}

export async function callUnreliably<T>(call: string, perform: () => Promise<T>): Promise<T> {
  const how = takeCallFailure(call);
  if (how === "refused") throw precondition("program-failed", `${call} was refused`);
  if (how === "unreachable") throw unavailable("unreachable", `${call} got no connection`);
  const result = await perform();
  if (how === "lost") throw new RoostError({ kind: "timeout", what: call, afterMs: 30_000 });
  return result;
}
