/** What nodes and VMs use now, and did during the last day. Each node knows its own, so the others are asked. */
import { asRoostError, invalid } from "../../base/errors.ts";
import type { RpcClient } from "../../base/rpc/rpc-client.ts";
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import type { GetUsageHistoryResponse, ListUsageResponse, Usage, UsagePoint__Output } from "../../gen/roost/v1/usage.ts";
import { isAnswering, type Node } from "../../model/node.ts";
import { type Rates, stepFor, USAGE_KEPT_MS } from "../../model/usage.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm.ts";
import { requireRight } from "../auth.ts";
import { type CallContext, nodeCaller, timeLeftMs } from "../context.ts";
import { renderMetrics } from "../metrics.ts";
import { findNode, findVm } from "../lookup.ts";
import { seenVdcs } from "../vdc-scope.ts";

const NODE_LIMIT_MS = 3_000;
const HOUR_MS = 3_600_000;

export const usageService: ServiceMethods<"UsageService", CallContext> = {
  async ListUsage(request, context) {
    // Stale on purpose: nodes use as much without a quorum.
    const view = context.store.view();
    const seesNodes = seenVdcs(context.identity) === null;
    if (request.localOnly) return { ...ownUsage(context, view), ...(seesNodes ? {} : { nodes: [] }) };
    const wanted = request.nodes.map((name) => findNode(view, name));
    const nodes = wanted.length > 0 ? wanted : membersOf(view);
    const answers = await askEach(context, nodes, async (client) => {
      if (client === null) return ownUsage(context, view);
      return await client.call("UsageService", "ListUsage", { localOnly: true }, limitsOf(context));
    });
    // While a VM migrates, two nodes have it.
    const isThere = (node: Node, vmId: string): boolean => view.vms.get(vmId)?.claim?.nodeId === node.id;
    return {
      nodes: seesNodes ? answers.flatMap(({ answer }) => answer?.nodes ?? []) : [],
      vms: answers.flatMap(({ node, answer }) => (answer?.vms ?? []).filter(({ vmId }) => isThere(node, vmId ?? ""))),
      unreachableNodes: answers.flatMap(({ node, why }) => (why === "" ? [] : [{ node: node.name, reason: why }])),
    };
  },

  async GetUsageHistory(request, context) {
    const view = context.store.view();
    if ((request.vm === "") === (request.node === "")) throw invalid("vm", "expected the name of a VM or of a node, and not both");
    const windowMs = request.windowMs === 0 ? HOUR_MS : request.windowMs;
    if (windowMs < 0 || windowMs > USAGE_KEPT_MS) throw invalid("window_ms", `expected up to ${USAGE_KEPT_MS}, which is a day`);
    const vm = request.vm === "" ? null : findVm(view, request.vm);
    if (vm === null && seenVdcs(context.identity) !== null)
      requireRight(context.identity, view, { right: "viewer", scope: null, what: "looking at what a node uses" });
    const own = (): GetUsageHistoryResponse => ({
      stepMs: stepFor(windowMs),
      points: context.hooks.usage
        .since(vm?.id ?? null, context.nowMs() - windowMs)
        .map(({ atMs, ...rates }) => ({ atMs, usage: toUsage(rates) })),
    });
    if (request.localOnly) return own();
    const nodes = vm === null ? [findNode(view, request.node)] : nodesOf(view, vm);
    const answers = await askEach(context, nodes, async (client) => {
      if (client === null) return own();
      const asked = vm === null ? { node: request.node } : { vm: vm.id };
      return await client.call("UsageService", "GetUsageHistory", { ...asked, windowMs, localOnly: true }, limitsOf(context));
    });
    const points = answers.flatMap(({ answer }) => (answer?.points ?? []) as UsagePoint__Output[]);
    return { stepMs: stepFor(windowMs), points: points.toSorted((a, b) => a.atMs - b.atMs) };
  },

  async GetMetrics(request, context) {
    const { store, nodeId, hooks } = context;
    const node = request.node === "" ? null : findNode(store.view(), request.node);
    if (node !== null && node.id !== nodeId) return await nodeCaller(hooks, node)("UsageService", "GetMetrics", {}, limitsOf(context));
    const { user, system } = process.cpuUsage();
    const own = {
      cpuSeconds: (user + system) / 1e6,
      memoryBytes: process.memoryUsage.rss(),
      startedSeconds: Math.round((performance.timeOrigin / 1_000) * 100) / 100,
    };
    return {
      text: await renderMetrics({ view: store.view(), nodeId, leadership: store.leadership(), usage: hooks.usage, process: own }),
    };
  },
};

function ownUsage({ hooks, nodeId }: CallContext, view: View): ListUsageResponse {
  const node = view.nodes.get(nodeId)?.name ?? nodeId;
  const used = hooks.usage.node();
  return {
    nodes:
      used === null
        ? []
        : [{ node, cpus: used.total.cpus, memoryTotalBytes: used.total.memoryTotalBytes, usage: used.rates && toUsage(used.rates) }],
    vms: hooks.usage.vms().flatMap(({ total, rates }) => {
      const definition = view.vms.get(total.vmId)?.definition;
      if (definition === undefined) return [];
      const { name, memoryMib } = definition;
      const memoryTotalBytes = memoryMib * 2 ** 20;
      return [{ vm: name, vmId: total.vmId, node, cpus: total.cpus, memoryTotalBytes, usage: rates && toUsage(rates) }];
    }),
    unreachableNodes: [],
  };
}

/** Whole bytes and tenths of a percent are enough for everybody, and shorter. */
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

function membersOf(view: View): Node[] {
  const nodes = [...view.nodes.values()].filter((node) => node.state !== "removed" && node.state !== "joining");
  return nodes.toSorted((a, b) => a.peerId - b.peerId);
}

/** The nodes that may remember the VM. */
function nodesOf(view: View, { claim, history }: Vm): Node[] {
  const ids = new Set([claim?.nodeId, ...history.map(({ nodeId }) => nodeId)]);
  return membersOf(view).filter(({ id }) => ids.has(id));
}

interface Answered<T> {
  node: Node;
  answer: T | null;
  /** Empty if it answered. */
  why: string;
}

/** @param ask gets null for the answering node itself */
async function askEach<T>(
  context: CallContext,
  nodes: readonly Node[],
  ask: (client: RpcClient | null) => Promise<T>,
): Promise<Answered<T>[]> {
  return await Promise.all(
    nodes.map(async (node): Promise<Answered<T>> => {
      if (node.id === context.nodeId) return { node, answer: await ask(null), why: "" };
      // It would use up the call's time.
      if (!isAnswering(node)) return { node, answer: null, why: `is ${node.state}` };
      const client = context.hooks.nodeClient(node.id, node.apiAddress);
      try {
        return { node, answer: await ask(client), why: "" };
      } catch (thrown) {
        return { node, answer: null, why: asRoostError(thrown).message };
      } finally {
        client.close();
      }
    }),
  );
}

function limitsOf(context: CallContext): { timeoutMs: number; signal: AbortSignal } {
  return { timeoutMs: Math.min(NODE_LIMIT_MS, timeLeftMs(context)), signal: context.signal };
}
