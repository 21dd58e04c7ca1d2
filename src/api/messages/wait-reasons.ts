/** Describes what a VM or node is waiting for. Every wait has a reason, and a deadline unless the text says otherwise. */
import { formatDuration } from "../../base/units.ts";
import { checkExpirable } from "../../model/ha/proof.ts";
import type { Node } from "../../model/node/node.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { nodeName } from "./convert.ts";

/** Empty if it waits for nothing. `nowMs`: wall clock. */
export function describeNodeWait(view: View, node: Node, nowMs: number): string {
  if (node.state === "removed") return "";
  if (node.leftOut !== undefined) return checkExpirable(node) ?? "";
  if (node.removing !== undefined) return "it must leave Raft, and its claims must end; then it is removed";
  if (node.state === "unreachable") return describeUnreachable(view, node, nowMs);
  if (node.parkedMs > 0) return `parked: a planned restart may take ${formatDuration(node.parkedMs)}; until then its VMs stay on it`;
  if (node.state === "not-ready") {
    const notReady = node.info?.notReady;
    const goOn = notReady?.blind === true ? "; VMs that run there go on, and force-shutdown and delete work" : "";
    return `its hypervisor to work again (${notReady?.why ?? node.stateWhy}); then it becomes ready by itself${goOn}`;
  }
  if (node.state === "fenced") return "its agent to clean up and say hello; before that it gets no VMs";
  return node.state === "joining" ? "its agent's first hello" : "";
}

function describeUnreachable(view: View, node: Node, nowMs: number): string {
  const silent = `silent for ${formatSeconds(nowMs - (node.silence?.sinceMs ?? node.stateSinceMs))}`;
  const holds = [...(view.claimsByNode.get(node.id) ?? [])].some((id) => view.vms.get(id)?.claim?.deadline === true);
  const hasNoDeadlines = node.info?.keeperCannotKill === true;
  if (!holds && !hasNoDeadlines) return `${silent}; none of its VMs has a claim that ends with time`;
  const attempt = view.fencing.get(node.id)?.attempt;
  const fence =
    attempt?.state === "open"
      ? `; it is being switched off${attempt.current === null ? "" : ` by ${nodeName(view, attempt.current.executorId)}`}`
      : "";
  const endMs = hasNoDeadlines ? null : (node.silence?.claimsEndMs ?? null);
  if (endMs === null) return `${silent}; ${checkExpirable(node) ?? "the leader has not said yet when its claims end"}${fence}`;
  if (endMs > nowMs) return `${silent}; its claims end in ${formatSeconds(endMs - nowMs)}${fence}`;
  return `${silent}; its claims ended ${formatSeconds(nowMs - endMs)} ago, and the leader will commit this in a moment, unless a new leader has to wait again${fence}`;
}

export function describeVmWait(view: View, vm: Vm, nowMs: number): string {
  if (vm.desired.hold && vm.claim === null) return "somebody to start it (roost vm start)";
  const node = vm.claim === null ? undefined : view.nodes.get(vm.claim.nodeId);
  switch (vm.state) {
    case "unknown":
      return node === undefined ? "" : `${node.name}: ${describeNodeWait(view, node, nowMs) || "its report of what runs there"}`;
    case "pending":
    case "recovering": {
      if (vm.retryAtMs > nowMs) return `its next start in ${formatSeconds(vm.retryAtMs - nowMs)}`;
      const [first] = vm.pendingReasons;
      if (first === undefined) return "the leader's next plan";
      const longest = formatDuration(getSettings(view)["scheduler.retryMs"]);
      return `${first.code}: ${first.detail}; the scheduler tries again when this may have changed, and at least every ${longest}`;
    }
    case "prolog":
    case "boot": {
      const leftMs = vm.stateSinceMs + getSettings(view)["vm.bootTimeoutMs"] - nowMs;
      const silent = node?.state === "unreachable" ? `; ${node.name} is ${describeNodeWait(view, node, nowMs)}` : "";
      return `${node?.name ?? "its node"} to ${vm.state === "prolog" ? "prepare its disks" : "start it"}, for ${formatDuration(leftMs)} at most${silent}`;
    }
    case "epilog":
      return `${nodeName(view, vm.homeNodeId)} to delete its disks`;
    case "shutdown":
      return `its guest to power off, for ${formatDuration(vm.stateSinceMs + getSettings(view)["vm.shutdownTimeoutMs"] - nowMs)} at most`;
    case "running":
    case "paused":
    case "suspended":
    case "stopped":
    case "migrating":
    case "failed":
    case "deleted":
      return "";
  }
}

function formatSeconds(ms: number): string {
  return `${(Math.max(0, ms) / 1000).toFixed(1)} s`;
}
