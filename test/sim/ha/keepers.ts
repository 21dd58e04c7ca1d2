/**
 * Keepers are replaced and killed all the time, while VMs migrate. In even histories nothing else goes wrong, and no guest may notice. In odd
 * ones everything else goes wrong too, and no VM may run twice.
 */
import { FAULT_PHASE_MS, heal, injectFaults } from "./faults.ts";
import type { Mutation } from "./mutations.ts";
import { beginHistory, checkLiveness, type History } from "./simulation.ts";

const HEAL_MS = 40_000;

export function runKeeperSeed(seed: number, mutation: Mutation = null): { fault: string | null; replacements: number } {
  const isCalm = seed % 2 === 0;
  const wish = { moving: isCalm || seed % 3 === 0, slowMigrations: isCalm, freezes: !isCalm, witnesses: false, placesFromMs: 0 };
  const history = beginHistory(seed, mutation, wish);
  const { world, hosts } = history;
  for (const host of hosts) {
    const disturb = (): void => {
      if (world.nowMs > FAULT_PHASE_MS - 10_000) return;
      if (world.chance(0.4)) host.killKeeper();
      else host.supervisor.replace(([null, null, "agent", "keeper", "successor"] as const)[world.random.below(5)]!);
      // One fault at a time: a replacement has ended by then.
      world.after(isCalm ? world.between(14_000, 16_000) : world.between(500, 6_000), disturb);
    };
    world.after(world.between(6_000, 12_000), disturb);
  }
  if (isCalm) watchGuests(history);
  else world.after(6_000, () => injectFaults(world, hosts, mutation));
  world.runUntil(FAULT_PHASE_MS, () => history.violation !== null);
  heal(world, hosts);
  world.runUntil(FAULT_PHASE_MS + HEAL_MS, () => history.violation !== null);
  return { fault: history.violation ?? checkLiveness(history.leaders), replacements: history.replacements };
}

function watchGuests(history: History): void {
  const { world, hosts } = history;
  for (const host of hosts) {
    const hasExpired = [...(host.keeper?.vms.values() ?? [])].some(({ why }) => why === "deadline");
    if (host.resets > 0 || hasExpired)
      history.violation ??= `${hasExpired ? "a VM expired on" : "the guardian reset"} ${host.describe()}, at ${Math.round(world.nowMs)} ms`;
  }
  world.after(50, () => watchGuests(history));
}
