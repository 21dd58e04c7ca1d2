import type { Vm__Output } from "../gen/roost/v1/vm.ts";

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
