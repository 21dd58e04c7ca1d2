/** Notices at once when another program changes the host's rules. `nft flush ruleset` takes NAT and the firewalls of all VMs away. */
import type { Clock } from "../base/clock.ts";

/** Lines of one transaction come within this time, and a firewall that starts makes several transactions. */
const SETTLE_MS = 100;

/**
 * Calls back when roost's rules are gone, or when another program has changed a chain through which packets enter its table.
 * @param lines of `nft monitor chains`
 */
export async function watchRules(lines: AsyncIterable<string>, clock: Clock, changed: () => void): Promise<void> {
  let [areGone, isOthers, isWaiting] = [false, false, false];
  for await (const line of lines) {
    const [, verb, table] = /^(add|delete) chain \S+ (\S+)/.exec(line) ?? [];
    // roost's own transactions delete its chains, too, and then add them again.
    if (table === "roost") areGone = verb === "delete";
    // A line of another form says that events were lost.
    else if (verb !== "add" || line.includes(" hook ")) isOthers = true;
    if (isWaiting) continue;
    isWaiting = true;
    clock.after(SETTLE_MS, () => {
      if (areGone || isOthers) changed();
      [areGone, isOthers, isWaiting] = [false, false, false];
    });
  }
}
