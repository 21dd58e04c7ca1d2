/** The rules that a change must keep, whichever command makes it. Only commands that can be refused are checked (`isRefusable`). */
import * as selfTest from "./self-test/self-test.ts";
import { requireGrants } from "./access/grants.ts";
import { limitFirewallRules } from "./network/firewalls.ts";
import { requireQuotas } from "./access/quotas.ts";
import { requireValidDataPools } from "./volume/attachments.ts";
import type { Transaction } from "./transaction.ts";
import { requireUserDataSpace } from "./vm/user-data.ts";
import { requireUsesCompatible } from "./volume/uses.ts";

/** None of these writes anything, so their order only decides which error is reported. */
export function requireWithinLimits(tx: Transaction): void {
  requireUserDataSpace(tx);
  requireValidDataPools(tx);
  requireGrants(tx);
  requireUsesCompatible(tx);
  selfTest.requireCanariesUntouched(tx);
  limitFirewallRules(tx);
  requireQuotas(tx);
}
