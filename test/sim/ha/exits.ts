/**
 * Large VMs, whose processes take seconds to return their memory and keep their image locks until then. A history has one of three kinds of
 * faults: partitions, or keepers that are killed while the hypervisor is slow to destroy a migrated VM, neither of which may reset a host; or
 * all faults, with threads that are stuck in a write.
 */
import { cutOff, FAULT_PHASE_MS, heal, injectFaults } from "./faults.ts";
import type { Mutation } from "./mutations.ts";
import { beginHistory, checkLiveness } from "./simulation.ts";

const HEAL_MS = 60_000;
const FAULTS = ["partitions", "keepers", "all"] as const;

export type ExitFaults = (typeof FAULTS)[number];

export function runExitSeed(seed: number, mutation: Mutation = null): { fault: string | null; exits: number } {
  const faults = FAULTS[seed % FAULTS.length]!;
  const history = beginHistory(seed, mutation, { moving: faults !== "partitions", slowExits: faults, witnesses: false, placesFromMs: 0 });
  const { world, hosts } = history;
  if (faults === "all") world.after(6_000, () => injectFaults(world, hosts, mutation));
  for (let atMs = 6_000; faults === "partitions" && atMs < FAULT_PHASE_MS - 10_000; atMs += 15_000)
    world.after(atMs, () => cutOff(world, hosts[world.random.below(hosts.length)]!, world.between(3_500, 9_000)));
  const findFault = (): string | null => {
    const reset = faults === "all" ? undefined : hosts.find(({ resets }) => resets > 0);
    return history.violation ?? (reset === undefined ? null : `the guardian reset ${reset.describe()}, at ${Math.round(world.nowMs)} ms`);
  };
  world.runUntil(FAULT_PHASE_MS, () => findFault() !== null);
  heal(world, hosts);
  world.runUntil(FAULT_PHASE_MS + HEAL_MS, () => findFault() !== null);
  return { fault: findFault() ?? checkLiveness(history.leaders), exits: hosts.reduce((sum, { exits }) => sum + exits.count, 0) };
}
