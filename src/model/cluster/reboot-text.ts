/** How the CLI, the web UI and events word a rolling reboot. Pure. */
import { formatCount, formatList } from "../../base/text/words.ts";
import type { ClusterReboot__Output, RebootTurn__Output, RebootVm__Output } from "../../gen/roost/v1/cluster.ts";
import { explainCosts } from "../disruption/cost.ts";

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

const FATES: Readonly<Record<RebootVm__Output["fate"], [singular: string, plural: string]>> = {
  returns: ["leaves and returns", "leave and return"],
  moves: ["leaves and does not return", "leave and do not return"],
  restarts: ["restarts on a rebooted host if one can run it", "restart on rebooted hosts if those can run them"],
  "restarts-twice": ["restarts on another host, and again at that host's turn", "restart on other hosts, and again at those hosts' turns"],
  stops: ["is stopped for this turn", "are stopped for this turn"],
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

/** A line for each node, in order, and below it an indented one for each cost. */
export function listRebootPlan(turns: readonly RebootTurn__Output[]): string[] {
  return turns.flatMap(({ node, vms, costs, hasUpdateHook }, i) => {
    const fates = [...Map.groupBy(vms, ({ fate }) => fate)].map(([fate, group]) => {
      const [singular, plural] = FATES[fate];
      return `${formatList(group.map(({ name }) => name))} ${group.length === 1 ? singular : plural}`;
    });
    const parts = [...(vms.length === 0 ? ["no VMs"] : fates), hasUpdateHook ? "runs its update hook" : "no update hook"];
    return [`${i + 1}. ${node}: ${parts.join("; ")}`, ...explainCosts(costs).map((sentence) => `   ${sentence}`)];
  });
}
