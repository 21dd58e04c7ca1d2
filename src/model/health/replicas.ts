/** Findings about disk replicas. Pure. */
import { formatList } from "../../base/text/words.ts";
import { type Finding, toScope } from "./finding.ts";
import { checkLossAllowed, checkMaxLossAttainable, checkReplicable, type DiskReplica, findLostPool } from "../replica/replica.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { nodeName } from "../node/name.ts";

export function replicaFindings(view: View): Finding[] {
  return [...listLostSources(view), ...listReplicationProblems(view)];
}

function listLostSources(view: View): Finding[] {
  return [...view.diskReplicas.values()].flatMap(({ vmId, sourceLost, point, failover }): Finding | [] => {
    const vm = view.vms.get(vmId);
    if (vm === undefined || point === null || failover !== undefined) return [];
    // Nobody reads the disks of a stopped VM, so only their pool shows that they are lost.
    if (sourceLost === undefined && (vm.claim !== null || findLostPool(view, vm) === null)) return [];
    const { name } = vm.definition;
    const where = nodeName(view, vm.homeNodeId ?? "");
    const what = `its disks on ${where} are missing or unreadable, so its replica on ${nodeName(view, point.nodeId)} is the only copy`;
    const todo = `${describeFailover(view, vm)}, or repair its disks and run \`roost vm start ${name}\``;
    return { code: "unreadable-disk", severity: "error", where, subject: `vm ${name}`, about: { kind: "vm", name }, what, do: todo };
  });
}

/** How to start the VM from its replica; null if it has none. */
export function describeFailover(view: View, vm: Vm): string | null {
  const replica = view.diskReplicas.get(vm.id);
  if (replica === undefined || replica.point === null) return null;
  const cost = checkLossAllowed(view, vm, replica, null);
  const consent = cost === null ? "" : ` (you must accept the loss, because ${cost})`;
  return `start it from the replica with \`roost vm failover ${vm.definition.name}\`${consent}`;
}

/** One finding covers all VMs, because they usually share the cause. A first sync that is still running is not a problem. */
function listReplicationProblems(view: View): Finding[] {
  const problems = [...view.diskReplicas.values()].flatMap((replica) => {
    const vm = replica.sourceLost === undefined ? view.vms.get(replica.vmId) : undefined;
    const problem = vm === undefined ? null : findProblem(view, vm, replica);
    return vm === undefined || problem === null ? [] : { id: vm.id, name: vm.definition.name, problem };
  });
  const [first] = problems.sort((a, b) => (a.name < b.name ? -1 : 1));
  if (first === undefined) return [];
  const names = formatList(problems.map(({ name }) => name));
  const what = `${names} cannot fail over automatically${problems.length > 1 ? `; for ${first.name}` : ""}: ${first.problem}`;
  const todo = `check the replica and its node with \`roost vm show ${first.name}\`; if syncs take too long, raise \`--max-loss\`; to do without it, run \`roost vm set ${first.name} --max-loss off\`; see \`roost docs replicas\``;
  return [{ code: "replica", severity: "warning", where: "cluster", subject: "disk replicas", what, do: todo, scope: toScope(problems) }];
}

function findProblem(view: View, vm: Vm, replica: DiskReplica): string | null {
  const { nodeId, point, isBehind, failure } = replica;
  const cause = failure === undefined ? "" : ` (${failure.message})`;
  if (isBehind === true) return `${checkLossAllowed(view, vm, replica, null)}${cause}`;
  if (point === null && nodeId === null) return "no other node can hold its replica";
  if (point === null && failure !== undefined) return `its first sync failed${cause}`;
  return checkReplicable(view, vm.definition) ?? checkMaxLossAttainable(view, vm);
}
