/** Refuses requests that would close the only current copy of a disk. */
import { isResponsive } from "../model/node.ts";
import { requireNoDetached } from "../model/storage/detached.ts";
import type { View } from "../model/view.ts";
import type { Vm } from "../model/vm.ts";
import type { CallContext } from "./context.ts";

const TIMEOUT_MS = 5_000;

/**
 * Passes if the VM's node does not answer, so that such a VM can still be stopped. The node checks again before a migration or a shutdown.
 * @param targets the disks that the request closes; default: all
 */
export async function requireDisksInPlace(context: CallContext, view: View, vm: Vm, targets?: readonly string[]): Promise<void> {
  const node = view.nodes.get(vm.claim?.nodeId ?? "");
  if (node === undefined || !isResponsive(node) || targets?.length === 0) return;
  const { hooks, signal } = context;
  const asked =
    node.id === context.nodeId ? hooks.inspect(vm.id) : hooks.inspectRemote(node.apiAddress, { timeoutMs: TIMEOUT_MS, signal }, vm.id);
  const found = await asked.catch(() => null);
  const disks = (found?.detachedDisks ?? []).filter(({ vmId, target }) => vmId === vm.id && (targets?.includes(target) ?? true));
  requireNoDetached(vm.definition.name, disks);
}
