/** Limits what one request of a tenant creates, because every node applies its command without a pause. */
import { invalid } from "../../base/errors.ts";
import { VM_LIMITS } from "../../model/vm/vm.ts";
import { visibleVdcs } from "../auth/vdc-scope.ts";
import type { CallContext } from "../context.ts";

/** @param hint how to create the same VMs with several requests @throws RoostError `invalid` */
export function requireTenantBatch(
  { identity }: CallContext,
  vms: readonly { disks: readonly unknown[]; nics: readonly unknown[] }[],
  { field, hint }: { field: string; hint: string },
): void {
  if (visibleVdcs(identity) === null) return;
  if (vms.length > VM_LIMITS.tenantBatch)
    throw invalid(field, `expected at most ${VM_LIMITS.tenantBatch} new VMs per request, not ${vms.length}`, hint);
  const devices = vms.reduce((sum, { disks, nics }) => sum + disks.length + nics.length, 0);
  if (devices > VM_LIMITS.tenantBatchDevices)
    throw invalid(field, `expected at most ${VM_LIMITS.tenantBatchDevices} new disks and NICs per request, not ${devices}`, hint);
}
