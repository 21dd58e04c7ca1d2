/** What is still waiting for a removed node or its successor. Pure. */
import { formatList } from "../../base/text/words.ts";
import { listPersistentPools } from "../placement/constraints.ts";
import { findPoolByName } from "../pool/pool.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { isStableDevicePath, listHostDisks } from "../volume/host-disk.ts";
import { type Finding, findingSubject } from "./finding.ts";
import { hasPool } from "../node/choose.ts";

export function removedNodeFindings(view: View): Finding[] {
  return [...[...view.vms.values()].flatMap((vm) => listStranded(view, vm)), ...listMissingFenceDevices(view)];
}

/** True if the VM has data that only its removed home node had. */
export function isStranded(view: View, vm: Vm): boolean {
  if (view.nodes.get(vm.homeNodeId ?? "")?.state !== "removed" || vm.claim !== null || vm.desired.deleted) return false;
  return listLocalPoolNames(view, vm).length + listHostDisks(vm.definition).length > 0;
}

export function listLocalPoolNames(view: View, { definition }: Vm): string[] {
  return listPersistentPools(definition).filter((name) => findPoolByName(view, name)?.shared === false);
}

function listStranded(view: View, vm: Vm): Finding[] {
  if (!isStranded(view, vm)) return [];
  const { name } = vm.definition;
  const node = view.nodes.get(vm.homeNodeId!)!.name;
  const pools = listLocalPoolNames(view, vm);
  const devices = listHostDisks(vm.definition);
  const unstable = devices.filter((path) => !isStableDevicePath(path));
  const successor = view.nodes.get(view.nodeIdByName.get(node) ?? "");
  const hasSuccessor = successor !== undefined && successor.state !== "removed";
  const isOpen = (pool: string): boolean => hasSuccessor && hasPool(successor, findPoolByName(view, pool)!.id);
  const steps = [
    ...(hasSuccessor ? [] : [`join the host again as ${node}`]),
    ...pools.map((pool) =>
      isOpen(pool)
        ? `put the old storage of pool ${pool} in place on ${node}, and run \`roost doctor\` again`
        : `run \`roost pool take-over ${pool} --node ${node}\``,
    ),
    ...(unstable.length === 0
      ? []
      : [`name ${formatList(unstable)} in its definition by a path in /dev/disk/by-id, because the old one may now be another disk`]),
  ];
  const giveUp = `otherwise run \`roost vm failover ${name}\` if it has a replica, or \`roost restore ${name}\`, or give it empty disks with \`roost vm replace-disk ${name} DISK\`, or \`roost vm delete ${name}\``;
  return [
    {
      code: "removed-home",
      severity: "error",
      where: "cluster",
      ...findingSubject("vm", name),
      what: `it cannot start, because ${formatList([...pools.map((pool) => `pool ${pool}`), ...devices])} of the removed node ${node} had its disks`,
      do: `if those have survived, ${steps.join(", then ")} (see \`roost docs reinstall\`); ${giveUp}`,
    },
  ];
}

/** A cluster that has given up fence devices altogether needs no reminder. */
function listMissingFenceDevices({ nodeRemains, nodes, fencing }: View): Finding[] {
  const hasDevices = (nodeId: string): boolean => (fencing.get(nodeId)?.devices.length ?? 0) > 0;
  if (![...fencing.keys()].some(hasDevices)) return [];
  return [...nodeRemains.values()].flatMap(({ successorId = "", fenceDevices }): Finding[] => {
    const node = nodes.get(successorId);
    if (node === undefined || node.state === "removed" || fenceDevices.length === 0 || hasDevices(node.id)) return [];
    return [
      {
        code: "fence-device-lost",
        severity: "warning",
        where: node.name,
        ...findingSubject("node", node.name),
        what: `it had the fence device ${formatList(fenceDevices)} before it was reinstalled, and has none now`,
        do: "check that the device still controls this host, and add it again (see `roost docs fencing`)",
      },
    ];
  });
}
