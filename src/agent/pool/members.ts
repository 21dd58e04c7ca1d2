/** A block pool's view of the cluster. */
import { ANY_OPERATIONAL, ignore } from "../../base/failures.ts";
import type { Store } from "../../cluster/store.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { isPoolAllowedOn } from "../../model/pool/pool.ts";
import type { View } from "../../model/view.ts";
import { isFailingOver, type Vm } from "../../model/vm/vm.ts";
import type { PoolMembers, VolumeHolder } from "../../storage/pool.ts";
import { vmOwner } from "../../model/volume/names.ts";

const READ_TIMEOUT_MS = 5_000;

export function describeMembers(store: Pick<Store, "view" | "read">, nodeId: string, poolId: string): PoolMembers {
  const view = (): View => store.view();
  /** Nodes that were not in the current state either, as after a restore. Other unknown ones may have joined while this one was cut off. */
  const forgotten = new Set<string>();
  /** The volumes that this process has seen in the state. It never sees a state from before a restore. */
  const seen = new Set<string>();
  // A node that is left out reports nothing, but may have failed to give up its devices.
  const hasPool = ({ id, info }: Node): boolean =>
    isPoolAllowedOn(view().pools.get(poolId) ?? {}, id) &&
    info?.pools.some((status) => status.poolId === poolId && !status.available) !== true;
  const isSettled = (vm: Vm | undefined): boolean => (vm?.state === "running" || vm?.state === "paused") && !vm.migration && !vm.plugging;
  const findVm = ({ owner }: VolumeHolder): Vm | undefined => view().vms.get(owner.slice(vmOwner("").length));
  const hasClaim = (holder: VolumeHolder): boolean => {
    const vm = findVm(holder);
    return [vm?.claim, vm?.migration?.claim].some((claim) => claim?.generation === holder.generation);
  };
  return {
    ownNumber: view().nodes.get(nodeId)?.peerId ?? 0,
    listFailed: () => [...view().nodes.values()].filter((node) => !isResponsive(node) || !hasPool(node)).map(({ id }) => id),
    hasGuestsToSpare(id) {
      const name = view().pools.get(poolId)?.name;
      const volumes = [...view().volumes.values()].filter(({ pool }) => pool === name);
      const users = volumes.flatMap(({ vmId }) => view().vms.get(vmId ?? "") ?? []);
      const isAwaited = users.some((vm) => isFailingOver(vm) && vm.failover?.fromNodeId === id);
      return !isAwaited && users.some(({ claim }) => claim?.nodeId === id);
    },
    isRemoved(id) {
      const node = view().nodes.get(id);
      if (node !== undefined) return node.state === "removed";
      if (!forgotten.has(id)) store.read({ timeoutMs: READ_TIMEOUT_MS }).then(() => forgotten.add(id), ignore(ANY_OPERATIONAL));
      return forgotten.has(id);
    },
    hasClaim,
    hasEnded(holder) {
      const vm = findVm(holder);
      return vm !== undefined && holder.generation <= vm.generation && !hasClaim(holder);
    },
    listWork: () => [
      ...(view().tasksByNode.get(nodeId) ?? []),
      ...[...(view().claimsByNode.get(nodeId) ?? [])].filter((id) => !isSettled(view().vms.get(id))),
    ],
    hasLeft(name, { owner }) {
      const { pools, volumes } = view();
      const volume = [...volumes.values()].find(({ pool, file }) => file === name && pool === pools.get(poolId)?.name);
      return (
        volume !== undefined && volume.role.kind !== "in-place" && owner.startsWith(vmOwner("")) && owner !== vmOwner(volume.vmId ?? "")
      );
    },
    noteInUse: (name) => void seen.add(name),
    async listDeleted(names) {
      const listUnknown = ({ cluster, pools, volumes }: View): string[] => {
        if (names.length === 0) return [];
        const unknown = new Set(names);
        for (const { pool, file } of volumes.values()) if (pool === pools.get(poolId)?.name && unknown.delete(file)) seen.add(file);
        // A restored state also lacks the volumes that were created after its backup.
        return [...unknown].filter((name) => cluster?.generation === 1 || seen.has(name));
      };
      const asked = new Set(names);
      for (const name of seen) if (!asked.has(name)) seen.delete(name);
      if (listUnknown(view()).length === 0) return [];
      return await store.read({ timeoutMs: READ_TIMEOUT_MS }).then(listUnknown, ignore(ANY_OPERATIONAL, []));
    },
  };
}
