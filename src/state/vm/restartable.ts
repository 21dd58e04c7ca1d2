/** A restart that ends the VM's claim needs a new placement, so a running VM is stopped for one only if it can then start again. */
import { precondition, type RoostError } from "../../base/errors.ts";
import { formatCauses } from "../../base/text/words.ts";
import { listRejections } from "../../model/placement/rejections.ts";
import type { Vm, VmDefinition } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";
import { competesWithRestarts, toRestarted } from "../../model/disruption/restarts.ts";

/** @param definition the one that the VM will start with */
export function requireRestartNode(tx: Transaction, vm: Vm, definition: VmDefinition): void {
  const nodes = tx.rows("nodes", ({ state, witness }) => state !== "removed" && witness !== true);
  const reasons = listRejections(tx.state, { ...vm, definition, desired: { ...vm.desired, nodeId: null } }, nodes);
  if (reasons.length === nodes.length) throw notRestartableError(vm, formatCauses(reasons));
  requireNoCompetingRestart(tx, toRestarted(vm, definition));
}

/** @param vm from `toRestarted` */
export function requireNoCompetingRestart(tx: Transaction, vm: Vm): void {
  if (!competesWithRestarts(tx.state, vm)) return;
  const reason = `VM ${vm.definition.name} and another VM that is restarting may need the same capacity`;
  throw precondition("competing-restart", reason, "it is still running; try again when the other restart has finished");
}

export function notRestartableError({ definition: { name } }: Vm, why: string): RoostError {
  const hint = `it is still running, and nothing was changed; to accept that it stays off, first run \`roost vm stop ${name} --wait\``;
  return precondition("no-suitable-node", `no node could start VM ${name} again: ${why}`, hint);
}
