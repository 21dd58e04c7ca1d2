/** Formats a VM's state and its HA warnings. */
import type { Vm__Output } from "../../gen/roost/v1/vm.ts";

/** The VM's state for people, with the reason if it is not the wanted one. */
export function formatVmStatus(vm: Vm__Output): string {
  if (vm.state === "deleted") return vm.state;
  const where = vm.node === "" ? "" : ` on ${vm.node}`;
  const reasons = vm.pendingReasons.map(
    (reason) => `${reason.nodes} ${reason.nodes === 1 ? "node" : "nodes"}: ${reason.code} (${reason.detail})`,
  );
  const why = reasons.length > 0 ? reasons.join("; ") : vm.reason;
  return `${vm.state}${where}${why === "" ? "" : `: ${why}`}`;
}

/** Returns the VM's own warnings, and one more if it would not be HA-protected for another reason that the user did not choose. */
export function listPlannedWarnings({ name, warnings, ha }: Vm__Output): string[] {
  const isCovered = ha === null || ["protected", "not-running", "ha-off", "local-disk"].includes(ha.code);
  return [...warnings, ...(isCovered ? [] : [`would not be HA-protected: ${ha.reason}`])].map((text) => `${name}: ${text}`);
}
