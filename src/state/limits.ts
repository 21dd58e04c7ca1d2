/** The rules that a change must keep, whichever command makes it. Only commands that can be refused are checked (`isRefusable`). */
import * as selfTest from "./self-test/self-test.ts";
import * as service from "./service/services.ts";
import type { Command } from "./commands.ts";
import { requireGrants } from "./access/grants.ts";
import { limitFirewallRules } from "./network/firewalls.ts";
import { requireQuotas } from "./access/quotas.ts";
import { requireValidDataPools } from "./volume/attachments.ts";
import type { Transaction } from "./transaction.ts";
import { requireSuspendedDisksKept } from "./vm/suspend.ts";
import { requireUserDataSpace } from "./vm/user-data.ts";
import { requireFilesStayInVdc } from "./access/file-references.ts";

/** None of these writes anything, so their order only decides which error is reported. */
export function requireWithinLimits(tx: Transaction, command: Command): void {
  requireUserDataSpace(tx);
  requireValidDataPools(tx);
  service.requireSourcesKept(tx, command);
  requireGrants(tx);
  requireFilesStayInVdc(tx);
  requireSuspendedDisksKept(tx);
  selfTest.requireCanariesUntouched(tx);
  limitFirewallRules(tx);
  requireQuotas(tx);
}
