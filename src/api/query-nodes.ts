/** Asks several nodes for what each knows only about itself, and waits for the nodes to act on a change. */
import { setImmediate } from "node:timers/promises";
import { SerialQueue } from "../base/async/concurrency.ts";
import { asRoostError } from "../base/errors.ts";
import type { RpcClient } from "../base/rpc/client.ts";
import { isResponsive, type Node } from "../model/node/node.ts";
import { listNodes } from "../model/node/choose.ts";
import type { View } from "../model/view.ts";
import { type CallContext, timeLeftMs } from "./context.ts";

const NODE_TIMEOUT_MS = 3_000;

export function listClusterNodes(view: View): Node[] {
  return listNodes(view.nodes.values(), { state: "member", where: ({ state }) => state !== "joining" });
}

/** Calls all nodes concurrently, but begins one call in each turn of the event loop. Opening all connections at once would stall the API. */
export function fanOut<T>(nodes: readonly Node[], call: (node: Node) => Promise<T>): Promise<T[]> {
  const turns = new SerialQueue();
  return Promise.all(nodes.map((node) => turns.run(() => setImmediate()).then(() => call(node))));
}

interface NodeResponse<T> {
  node: Node;
  answer: T | null;
  /** Why the node gave no answer; empty if it did. */
  why: string;
}

/** @param ask is called with null for the serving node */
export async function queryNodes<T>(
  context: CallContext,
  nodes: readonly Node[],
  ask: (client: RpcClient | null) => Promise<T>,
): Promise<NodeResponse<T>[]> {
  return await fanOut(nodes, async (node): Promise<NodeResponse<T>> => {
    if (node.id === context.nodeId) return { node, answer: await ask(null), why: "" };
    // Waiting for it would only delay the response.
    if (!isResponsive(node)) return { node, answer: null, why: `the node is ${node.state}` };
    using client = context.hooks.nodeClient(node.id, node.apiAddress);
    try {
      return { node, answer: await ask(client), why: "" };
    } catch (thrown) {
      return { node, answer: null, why: asRoostError(thrown).message };
    }
  });
}

export function callLimits(context: CallContext): { timeoutMs: number; signal: AbortSignal } {
  return { timeoutMs: Math.min(NODE_TIMEOUT_MS, timeLeftMs(context)), signal: context.signal };
}

const SETTLE_TIMEOUT_MS = 3_000;

/** Resolves when `isSeen` holds for all reachable nodes that run VMs (or only for `nodeId`), or after `timeoutMs` at the latest. */
export async function waitForNodes(
  { store, signal, isDryRun }: CallContext,
  isSeen: (node: Node) => boolean,
  nodeId: string | null = null,
  timeoutMs = SETTLE_TIMEOUT_MS,
): Promise<void> {
  if (isDryRun) return;
  const isDone = (): boolean =>
    [...store.view().nodes.values()]
      .filter((node) => isResponsive(node) && node.witness !== true && (nodeId === null || node.id === nodeId))
      .every(isSeen);
  await new Promise<void>((resolve) => {
    const end = (): void => {
      clearTimeout(timer);
      unsubscribe();
      resolve();
    };
    const timer = setTimeout(end, timeoutMs);
    const unsubscribe = store.subscribe(() => isDone() && end());
    signal.addEventListener("abort", end, { once: true });
    if (isDone()) end();
  });
}
