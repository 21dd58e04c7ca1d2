/** Waits until the nodes have looked at something new, because the answer should contain what they find. */
import { isResponsive, type Node } from "../model/node/node.ts";
import type { CallContext } from "./context.ts";

const TIMEOUT_MS = 3_000;

/** Resolves when `isSeen` is true for all nodes that answer and run VMs, or only for `nodeId` if it is given. Resolves after 3 s in any case. */
export async function waitForNodes(
  { store, signal, isDryRun }: CallContext,
  isSeen: (node: Node) => boolean,
  nodeId: string | null = null,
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
    const timer = setTimeout(end, TIMEOUT_MS);
    const unsubscribe = store.subscribe(() => isDone() && end());
    signal.addEventListener("abort", end, { once: true });
    if (isDone()) end();
  });
}
