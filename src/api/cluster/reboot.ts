/** Starts, shows, resumes and cancels a rolling reboot. */
import { precondition } from "../../base/errors.ts";
import { planDrain } from "../../controllers/node/drain.ts";
import type { Sent } from "../../gen/message.ts";
import type { ClusterReboot } from "../../gen/roost/v1/cluster.ts";
import { checkNode, checkStorage, findRunningReboot, findStepObstacle } from "../../model/cluster/reboot.ts";
import { listNodes } from "../../model/node/choose.ts";
import type { Node } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import { listClaimedVms } from "../../model/vm/vm.ts";
import { type ApiHandlers, type CallContext, propose, proposeOnce, readState } from "../context.ts";
import { findNode } from "../lookup.ts";

const DEFAULT_LIMIT_MS = 3_600_000;
const MAX_BLOCKERS = 10;

export const rebootMethods: ApiHandlers<"ClusterService", "RebootCluster" | "GetReboot" | "ResumeReboot" | "CancelReboot"> = {
  async RebootCluster({ nodes: names, limitMs, allowRestart, requestId }, context) {
    await proposeOnce(context, requestId, (view) => {
      const nodes = names.length === 0 ? listInOrder(context, view) : names.map((name) => findNode(view, name));
      // The applier has the better error for a second one.
      if (!["running", "stopped"].includes(view.cluster?.reboot?.state ?? "")) rejectBlockers(view, nodes, allowRestart);
      return { type: "cluster.reboot", nodeIds: nodes.map(({ id }) => id), limitMs: limitMs || DEFAULT_LIMIT_MS, allowRestart };
    });
    return { reboot: toReboot(context.store.view()) };
  },
  GetReboot: async ({ consistency }, context) => ({ reboot: toReboot((await readState(context, consistency)).view) }),
  async ResumeReboot({ requestId }, context) {
    await propose(context, { type: "cluster.reboot-resume" }, requestId);
    return { reboot: toReboot(context.store.view()) };
  },
  async CancelReboot({ requestId }, context) {
    await propose(context, { type: "cluster.reboot-cancel" }, requestId);
    return { reboot: toReboot(context.store.view()) };
  },
};

/** The serving node goes last, so that its caller can watch for as long as possible. */
function listInOrder({ nodeId }: CallContext, { nodes }: View): Node[] {
  return listNodes(nodes.values(), { state: "member" }).toSorted((a, b) => Number(a.id === nodeId) - Number(b.id === nodeId));
}

/** Each node's VMs are back before the next turn, so every drain is planned from the present state. */
function rejectBlockers(view: View, nodes: readonly Node[], allowRestart: boolean): void {
  const listStuck = (node: Node): string[] =>
    planDrain(view, node, { allowRestart }).flatMap(({ vm, action, reasons }) =>
      action === "blocked" ? `${vm.definition.name} cannot leave ${node.name}: ${reasons.join("; ")}` : [],
    );
  const blockers = [checkStorage(view), ...nodes.flatMap((node) => [checkNode(view, node), ...listStuck(node)])].filter(
    (one) => one !== null,
  );
  if (blockers.length === 0) return;
  const lines = [...blockers.slice(0, MAX_BLOCKERS), ...(blockers.length > MAX_BLOCKERS ? [`${blockers.length - MAX_BLOCKERS} more`] : [])];
  const order = nodes.slice(0, 20).map(({ name }) => name);
  const hint = "nothing was changed; fix these, name only other nodes, or pass `--allow-restart` for VMs that cannot be live-migrated";
  throw precondition("reboot-blocked", `cannot reboot ${order.join(", then ")}: ${lines.join(". ")}`, hint);
}

function toReboot(view: View): Sent<ClusterReboot> | null {
  const reboot = view.cluster?.reboot;
  if (reboot === undefined) return null;
  const { state, actor, beganMs, position, step, vmIds, problem = "" } = reboot;
  const toNames = (ids: readonly string[]): string[] => ids.flatMap((id) => view.vms.get(id)?.definition.name ?? []).toSorted();
  const running = findRunningReboot(view);
  const nodes = reboot.nodeIds.map((id, i) => {
    const { name = id, info = null, drain } = view.nodes.get(id) ?? {};
    const vms = i === position && step !== "check" ? vmIds : listClaimedVms(view, id).map((vm) => vm.id);
    const progress = i < position ? "done" : i === position ? step : "pending";
    return {
      name,
      step: progress,
      vms: toNames(vms),
      hasUpdateHook: info?.hasUpdateHook === true,
      isDrained: drain !== undefined,
    } as const;
  });
  const reason = running === null ? problem : (findStepObstacle(view, reboot, running.node)?.reason ?? "");
  return { state, actor, startedAtMs: beganMs, nodes, reason, strayVms: toNames(reboot.strayVmIds) };
}
