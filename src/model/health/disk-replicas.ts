/** Findings about disk replicas. Pure. */
import { formatList } from "../../base/text/format-list.ts";
import { checkLossAllowed, checkReplicable, type DiskReplica } from "../storage/disk-replica.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import type { Finding } from "./doctor.ts";

/** One finding covers all VMs, because they usually share the cause. A first sync that is still running is not a problem. */
export function replicaFindings(view: View): Finding[] {
  const problems = [...view.diskReplicas.values()].flatMap((replica) => {
    const vm = view.vms.get(replica.vmId);
    const problem = vm === undefined ? null : findProblem(view, vm, replica);
    return vm === undefined || problem === null ? [] : { name: vm.definition.name, problem };
  });
  const [first] = problems.sort((a, b) => (a.name < b.name ? -1 : 1));
  if (first === undefined) return [];
  const names = formatList(problems.map(({ name }) => name));
  const what = `${names} cannot fail over automatically${problems.length > 1 ? `; for ${first.name}` : ""}: ${first.problem}`;
  const todo = `check the replica and its node with \`roost vm show ${first.name}\`; if syncs take too long, raise \`--max-loss\`; see \`roost docs replicas\``;
  return [{ code: "replica", severity: "warning", where: "cluster", subject: "disk replicas", what, do: todo }];
}

function findProblem(view: View, vm: Vm, replica: DiskReplica): string | null {
  const { nodeId, point, isBehind, failure } = replica;
  const cause = failure === undefined ? "" : ` (${failure.message})`;
  if (isBehind === true) return `${checkLossAllowed(view, vm, replica, null)}${cause}`;
  if (point === null && nodeId === null) return "no other node can hold its replica";
  if (point === null && failure !== undefined) return `its first sync failed${cause}`;
  return checkReplicable(view, vm.definition);
}
