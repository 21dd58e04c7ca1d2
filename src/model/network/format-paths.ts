/** How the CLI and the web UI word inbound paths. */
import { spellKind } from "../../base/text/words.ts";
import type { InboundPath__Output, ListInboundPathsResponse__Output } from "../../gen/roost/v1/firewall.ts";

/** The resource kinds that lead connections to VMs. */
export const ENTRY_KINDS = ["floating-ip", "load-balancer", "port-forward"];

export function describePath({ address, traffic, vm }: InboundPath__Output): string {
  return `${address || "Any node"}${traffic && ` (${traffic})`} to ${vm}`;
}

/** One sentence about the worst path. */
export function summarizePaths({ paths: [worst], total, truncated }: ListInboundPathsResponse__Output, vm: string): string {
  if (worst === undefined) return `No path from outside to ${vm || "a VM"} was found.`;
  if (truncated && (worst.state === "open" || worst.state === "limited"))
    return `None of the first ${total} paths is blocked. Name a VM or a port to check the others.`;
  if (worst.state === "open") return "Every path from outside is open.";
  if (worst.state === "limited") return "No path is blocked, but only some ports or clients are allowed.";
  const { kind, name } = worst.hops.find(({ state }) => state === worst.state)!;
  const where = kind === "vm" ? "the VM itself" : name === "" ? "a cluster-wide firewall" : `${spellKind(kind)} ${name}`;
  return `A path to ${worst.vm} ${worst.state === "blocked" ? "is blocked" : "cannot be checked"} at ${where}.`;
}
