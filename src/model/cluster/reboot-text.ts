/** How the CLI, the web UI and events word a rolling reboot. Pure. */
import { formatCount, formatList } from "../../base/text/words.ts";
import type { ClusterReboot__Output, RebootNode } from "../../gen/roost/v1/cluster.ts";

export const REBOOT_STEP_LABELS: Readonly<Record<ClusterReboot__Output["nodes"][number]["step"], string>> = {
  pending: "pending",
  check: "checking the cluster",
  drain: "draining",
  update: "running the update hook",
  reboot: "rebooting",
  recover: "waiting for the node and the storage",
  return: "migrating VMs back",
  done: "rebooted",
};

export function describeReboot({ state, nodes, strayVms }: ClusterReboot__Output): string {
  const position = nodes.findIndex(({ step }) => step !== "done");
  const node = nodes[position];
  if (node === undefined)
    return `${formatCount(nodes.length, "host has", "hosts have")} rebooted${strayVms.length === 0 ? "" : `; ${formatList(strayVms)} could not migrate back`}`;
  const where = `${node.name} (${position + 1} of ${nodes.length})`;
  if (state === "running") return `${where}: ${REBOOT_STEP_LABELS[node.step]}`;
  if (state === "stopped") return `The rolling reboot has stopped at ${where}`;
  return `The rolling reboot was cancelled at ${where}${node.isDrained ? `; end its maintenance with \`roost node undrain ${node.name}\`` : ""}`;
}

/** One line for each node, in order. */
export function listRebootPlan(nodes: readonly RebootNode[]): string[] {
  return nodes.map(({ name, vms, hasUpdateHook }, i) => {
    const moves = !vms?.length ? "no VMs" : `${formatList(vms)} ${vms.length === 1 ? "leaves and returns" : "leave and return"}`;
    return `${i + 1}. ${name}: ${moves}; ${hasUpdateHook ? "runs its update hook" : "no update hook"}`;
  });
}
