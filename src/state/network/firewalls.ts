/** Limits a tenant's firewall rules. */
import { exhausted } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { type Firewall, listRules } from "../../model/network/firewall.ts";
import { groupBySelectors, matchesSelector } from "../../model/vm/selector.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import type { RowChange } from "../state.ts";
import type { Transaction } from "../transaction.ts";

/** A node loads all rules at once, so a vdc with too many would leave every other vdc's new NICs closed. This many take up to 3 seconds. */
const MAX_TENANT_RULES = 4_000;

/** The nodes build rules for each combination of firewalls that a VM has, so a VM's labels count too. @throws RoostError `exhausted` */
export function limitFirewallRules(tx: Transaction): void {
  const vdcs = new Set(tx.changes().flatMap((change) => findChangedVdc(tx, change) ?? []));
  for (const vdc of [...vdcs].toSorted()) {
    if (vdc === DEFAULT_VDC) continue;
    const firewalls = tx.rows("firewalls", (row) => row.vdc === vdc);
    if (firewalls.length === 0) continue;
    // A firewall without rules still has to be resolved for each combination.
    const sizes = new Map(firewalls.map((firewall) => [firewall, Math.max(1, listRules(firewall).length)]));
    const sum = (some: readonly Firewall[]): number => some.reduce((total, one) => total + sizes.get(one)!, 0);
    // Each firewall is in half of all possible combinations. If even those fit, the VMs need not be read.
    if (sum(firewalls) * 2 ** (firewalls.length - 1) <= MAX_TENANT_RULES) continue;
    const vms = tx.find("vms", "byVdc", vdc);
    const combined = groupBySelectors(vms, firewalls).reduce((total, { selectors }) => total + sum(selectors), 0);
    const count = Math.max(sum(firewalls), combined);
    if (count > MAX_TENANT_RULES)
      throw exhausted(
        "too-many-firewall-rules",
        `vdc ${vdc} would need ${count} firewall rules, but the limit is ${MAX_TENANT_RULES}`,
        "remove rules, or give more VMs the same firewalls, because each combination of firewalls counts separately",
      );
  }
}

/** The vdc whose rules the change may add to. */
function findChangedVdc({ state }: Transaction, change: RowChange): string | undefined {
  if (change.table === "firewalls") return change.row?.vdc;
  if (change.table !== "vms" || change.row === null || change.row.desired.deleted) return undefined;
  const before = state.vms.get(change.key)?.definition;
  const after = change.row.definition;
  const isSame = before?.name === after.name && before.vdc === after.vdc && isDeepEqual(before.labels, after.labels);
  if (isSame) return undefined;
  const vdc = getVdcName(after);
  if (before === undefined || before.vdc !== after.vdc) return vdc;
  // A VM that keeps its firewalls adds no combination.
  const hasChanged = (firewall: Firewall): boolean =>
    firewall.vdc === vdc && matchesSelector(firewall, before) !== matchesSelector(firewall, after);
  return state.firewalls.values().some(hasChanged) ? vdc : undefined;
}
