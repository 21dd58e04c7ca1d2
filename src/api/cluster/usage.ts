/** Current and recent resource usage of nodes and VMs. Each node stores its own, so the others are queried. */
import { invalid } from "../../base/errors.ts";
import { formatDuration, HOUR_MS, DAY_MS } from "../../base/units.ts";
import type { GetNodeUsageHistoryRequest__Output, GetNodeUsageHistoryResponse, GetNodeUsageResponse } from "../../gen/roost/v1/internal.ts";
import type { Usage, UsagePoint__Output } from "../../gen/roost/v1/usage.ts";
import type { Node } from "../../model/node/node.ts";
import { type Rates, resolutionMs, USAGE_RETENTION_MS } from "../../model/health/usage.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { requireRole } from "../auth/authorize.ts";
import { type ApiHandlers, type CallContext, callLimits } from "../context.ts";
import { renderMetrics } from "../metrics.ts";
import { findNode, findVm } from "../lookup.ts";
import { visibleVdcs } from "../auth/vdc-scope.ts";
import { nodeCaller, listClusterNodes, queryNodes } from "../../cluster/node-calls.ts";
import { runSlicedIfSlow } from "../../base/async/time-slicing.ts";
import { withFrozenView } from "../auth/vdc-scope.ts";
import { checkHealth } from "./health.ts";

export const usageService: ApiHandlers<"UsageService"> = {
  async ListUsage(request, context) {
    // A stale read, because usage does not depend on quorum.
    const view = context.store.view();
    const seesNodes = visibleVdcs(context.identity) === null;
    const wanted = request.nodes.map((name) => findNode(view, name));
    const nodes = wanted.length > 0 ? wanted : listClusterNodes(view);
    const answers = await queryNodes(context, nodes, async (client) => {
      if (client === null) return readLocalUsage(context);
      return await client.call("InternalHostService", "GetNodeUsage", {}, callLimits(context));
    });
    // A migrating VM is on two nodes.
    const isThere = (node: Node, vmId: string): boolean => view.vms.get(vmId)?.claim?.nodeId === node.id;
    return {
      nodes: seesNodes ? answers.flatMap(({ answer }) => answer?.node ?? []) : [],
      vms: answers.flatMap(({ node, answer }) => (answer?.vms ?? []).filter(({ vmId }) => isThere(node, vmId ?? ""))),
      unreachableNodes: listUnreachable(answers),
    };
  },

  async GetUsageHistory(request, context) {
    const view = context.store.view();
    if ((request.vm === "") === (request.node === "")) throw invalid("vm", "expected either a VM or a node");
    const windowMs = request.windowMs === 0 ? HOUR_MS : request.windowMs;
    if (windowMs < 0 || windowMs > USAGE_RETENTION_MS) throw invalid("window_ms", `expected at most ${formatDuration(USAGE_RETENTION_MS)}`);
    const vm = request.vm === "" ? null : findVm(view, request.vm);
    if (vm === null && visibleVdcs(context.identity) !== null)
      requireRole(context.identity, view, { right: "viewer", scope: null, what: "viewing node usage" });
    const query = { vmId: vm?.id ?? "", windowMs };
    const nodes = vm === null ? [findNode(view, request.node)] : listHistoryNodes(view, vm, windowMs);
    const answers = await queryNodes(context, nodes, async (client) => {
      if (client === null) return readLocalHistory(context, query);
      return await client.call("InternalHostService", "GetNodeUsageHistory", query, callLimits(context));
    });
    const points = answers.flatMap(({ answer }) => (answer?.points ?? []) as UsagePoint__Output[]);
    return {
      stepMs: resolutionMs(windowMs),
      points: points.toSorted((a, b) => a.atMs - b.atMs),
      unreachableNodes: listUnreachable(answers),
    };
  },

  async GetMetrics(request, context) {
    const { store, nodeId, dialer, subsystems } = context;
    const node = request.node === "" ? null : findNode(store.view(), request.node);
    if (node !== null && node.id !== nodeId) return await nodeCaller(dialer, node)("UsageService", "GetMetrics", {}, callLimits(context));
    const { user, system } = process.cpuUsage();
    const own = {
      cpuSeconds: (user + system) / 1e6,
      memoryBytes: process.memoryUsage.rss(),
      startedSeconds: Math.round((performance.timeOrigin / 1_000) * 100) / 100,
    };
    // Only the leader exports the metrics of the cluster.
    const health = store.leadership().leading
      ? await withFrozenView(context, store.view(), (view) => runSlicedIfSlow(context, checkHealth(context, view)))
      : undefined;
    return {
      text: await renderMetrics({
        health,
        view: store.view(),
        nodeId,
        leadership: store.leadership(),
        usage: subsystems.usage,
        controllers: subsystems.daemon.listControllers(),
        findLoad: subsystems.autoscaling.findLoad,
        nowMs: context.nowMs(),
        process: own,
      }),
    };
  },
};

function listUnreachable(answers: readonly { node: Node; why: string }[]): { node: string; reason: string }[] {
  return answers.flatMap(({ node, why }) => (why === "" ? [] : [{ node: node.name, reason: why }]));
}

export function readLocalHistory(
  { subsystems, nowMs }: CallContext,
  { vmId, windowMs }: GetNodeUsageHistoryRequest__Output,
): GetNodeUsageHistoryResponse {
  const points = subsystems.usage.since(vmId || null, nowMs() - windowMs);
  return { points: points.map(({ atMs, ...rates }) => ({ atMs, usage: toUsage(rates) })) };
}

export function readLocalUsage({ store, subsystems, nodeId }: CallContext): GetNodeUsageResponse {
  const view = store.view();
  const node = view.nodes.get(nodeId)?.name ?? nodeId;
  const used = subsystems.usage.node();
  return {
    node: used && {
      node,
      cpus: used.total.cpus,
      memoryTotalBytes: used.total.memoryTotalBytes,
      uptimeMs: used.total.uptimeMs,
      usage: used.rates && toUsage(used.rates),
    },
    vms: subsystems.usage.vms().flatMap(({ total, rates }) => {
      const definition = view.vms.get(total.vmId)?.definition;
      if (definition === undefined) return [];
      const { name, memoryMib } = definition;
      const memoryTotalBytes = memoryMib * 2 ** 20;
      const { vmId, cpus } = total;
      return [{ vm: name, vmId, node, cpus, memoryTotalBytes, usage: rates && toUsage(rates) }];
    }),
  };
}

/** Rounds to whole bytes and tenths of a percent, to keep responses small. */
function toUsage(rates: Rates): Usage {
  return {
    cpuPercent: Math.round(rates.cpuPercent * 10) / 10,
    memoryBytes: Math.round(rates.memoryBytes),
    diskReadRate: Math.round(rates.diskReadRate),
    diskWriteRate: Math.round(rates.diskWriteRate),
    netRxRate: Math.round(rates.netRxRate),
    netTxRate: Math.round(rates.netTxRate),
  };
}

/** The nodes that may have history for the VM. */
function listHistoryNodes(view: View, { claim, history }: Vm, windowMs: number): Node[] {
  // Its history is too short to name the nodes that it ran on months ago.
  if (windowMs > DAY_MS) return listClusterNodes(view);
  const ids = new Set([claim?.nodeId, ...history.map(({ nodeId }) => nodeId)]);
  return listClusterNodes(view).filter(({ id }) => ids.has(id));
}
