/** Formats a VM's state and its HA warnings. */
import { formatCount } from "../../base/text/words.ts";
import type { Vm__Output } from "../../gen/roost/v1/vm.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";

/** The VM's state and node, with the reason if it is not in its desired state. */
export function formatVmStatus(vm: Vm__Output): string {
  if (vm.state === "deleted") return vm.state;
  const where = vm.node === "" ? "" : ` on ${vm.node}`;
  const reasons = vm.pendingReasons.map(formatPendingReason);
  const why = reasons.length > 0 ? reasons.join("; ") : vm.reason;
  return `${formatVmState(vm.state)}${where}${why === "" ? "" : `: ${why}`}`;
}

export function formatPendingReason({ nodes, code, detail }: Vm__Output["pendingReasons"][number]): string {
  return code === "cloud" || code === "recovery" ? detail : `${detail} (${code}, ${formatCount(nodes, "node")})`;
}

/** Returns the VM's warnings, plus one if it would lack HA protection for a reason that the user did not choose. */
export function listPlannedWarnings({ name, warnings, ha }: Vm__Output): string[] {
  const isCovered = ha === null || ["protected", "not-running", "ha-off", "local-disk", "replica"].includes(ha.code);
  return [...warnings, ...(isCovered ? [] : [`would not be HA-protected: ${ha.reason}`])].map((text) => `${name}: ${text}`);
}
