/** A node's state and role in the words of the page. */
import type { Shape } from "../components/basics.tsx";
import type { Node } from "../client/store.ts";

const BADGES: Readonly<Record<string, readonly [Shape, string]>> = {
  joining: ["go", "joins"],
  ready: ["run", "ready"],
  disabled: ["off", "takes no new VMs"],
  draining: ["go", "being drained"],
  maintenance: ["off", "drained"],
  unreachable: ["bad", "silent"],
  fenced: ["bad", "off"],
};

export function nodeBadge(node: Node): { shape: Shape; word: string } {
  const [shape, word] = BADGES[node.state] ?? (["wait", node.state] as const);
  return node.problems.length > 0 && shape === "run" ? { shape: "wait", word: "ready, with a problem" } : { shape, word };
}

export function formatRole(node: Node): string {
  if (node.leader) return "leads";
  if (node.role === "voter") return "votes";
  return node.role === "witness" ? "votes, runs no VMs" : "does not vote";
}

/** Nothing runs there, or nobody knows. */
export function isNodeDown(node: Node): boolean {
  return node.state === "unreachable" || node.state === "fenced";
}
