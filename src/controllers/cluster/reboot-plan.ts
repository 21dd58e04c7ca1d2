/** What a rolling reboot would do at each host. Every turn is planned from the present state, and the real one asks again. Pure. */
import { mapSteps, type Steps } from "../../base/async/steps.ts";
import type { RebootVm__Output } from "../../gen/roost/v1/cluster.ts";
import { assessReboot, checkNode, isBlocking, shouldReturn } from "../../model/cluster/reboot.ts";
import { type Cost, explainCost } from "../../model/disruption/cost.ts";
import { listNodeEdges } from "../../model/edge/edge.ts";
import { listNodes } from "../../model/node/choose.ts";
import type { Node } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import { type DrainOptions, type DrainStep, listBlockers, planDrain } from "../node/drain-plan.ts";

export interface RebootTurn {
  node: Node;
  vms: RebootVm__Output[];
  costs: Cost[];
  /** Why the turn would stop. */
  blockers: string[];
}

interface NodeDrain {
  node: Node;
  steps: DrainStep[];
}

/**
 * @param nodes in order; empty for all
 * @param options `lastNodeId` goes last unless the nodes are named, so that its caller can watch for as long as possible
 */
export function* planReboot(view: View, nodes: readonly Node[], options: DrainOptions & { lastNodeId: string }): Steps<RebootTurn[]> {
  const all = nodes.length > 0 ? nodes : listNodes(view.nodes.values(), { state: "member" });
  const drains = yield* mapSteps(all, (node): NodeDrain => ({ node, steps: planDrain(view, node, options) }));
  const ordered = nodes.length > 0 ? drains : sortDrains(view, drains, options.lastNodeId);
  const isEverywhere = listNodes(view.nodes.values(), { state: "ready", role: "host" }).every((host) =>
    all.some(({ id }) => id === host.id),
  );
  const firstHost = ordered.find(({ node }) => node.witness !== true && node.disabled !== true)?.node;
  return yield* mapSteps(ordered, ({ node, steps }) => {
    const hostCosts = assessReboot(view, node, options.accepted);
    const hasRebootedTarget = !isEverywhere || node !== firstHost;
    return {
      node,
      vms: steps.map((step) => ({ name: step.vm.definition.name, fate: getFate(view, node, step, hasRebootedTarget) })),
      costs: [...steps.flatMap(({ costs }) => costs), ...hostCosts],
      blockers: [
        checkNode(node) ?? [],
        ...hostCosts.filter(isBlocking).map(explainCost),
        ...steps.map((step) => findBlocker(node, step)),
      ].flat(),
    };
  });
}

/** What leaves the first host lands on one that has yet to reboot, and has to move again. So the host with the least of that goes first. */
function sortDrains(view: View, drains: readonly NodeDrain[], lastNodeId: string): NodeDrain[] {
  const rank = ({ node, steps }: NodeDrain): number => {
    if (node.id === lastNodeId) return 3;
    if (steps.some(({ vm, action }) => action === "restart" || (action === "migrate" && !shouldReturn(view, vm, node)))) return 2;
    return listNodeEdges(view, node.id).length > 0 ? 1 : 0;
  };
  return drains.toSorted((a, b) => rank(a) - rank(b) || a.node.name.localeCompare(b.node.name, "en", { numeric: true }));
}

function getFate(view: View, node: Node, { vm, action }: DrainStep, hasRebootedTarget: boolean): RebootVm__Output["fate"] {
  if (action === "stop") return "stops";
  if (action === "restart") return hasRebootedTarget ? "restarts" : "restarts-twice";
  return shouldReturn(view, vm, node) ? "returns" : "moves";
}

function findBlocker({ name, disabled }: Node, step: DrainStep): string | [] {
  const vm = step.vm.definition.name;
  if (step.action === "blocked") return `${vm} cannot leave ${name}: ${listBlockers(step).join("; ")}`;
  if (step.action !== "stop" || disabled !== true) return [];
  return `${vm} could not start again, because ${name} is disabled; enable it with \`roost node enable ${name}\``;
}
