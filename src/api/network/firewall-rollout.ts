/** A firewall protects nothing until the nodes of its VMs have loaded it. */
import { queryNodes } from "../../cluster/node-calls.ts";
import type { View } from "../../model/view.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { type CallContext, readState, timeLeftMs } from "../context.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { ignore } from "../../base/failures.ts";
import { findFirewallsRevision } from "../../model/health/applied.ts";
import { type Firewall, listVmFirewalls } from "../../model/network/firewall.ts";

const LOAD_TIMEOUT_MS = 5_000;

/** On this node: returns the revision whose rules are in force, after a try to reach `revision`. */
export async function confirmLocalRules(context: CallContext, revision: number): Promise<{ revision: number }> {
  if (context.store.view().index < revision) await readState(context, "CONSISTENCY_LINEARIZABLE");
  return { revision: await context.subsystems.host.confirmRules(revision) };
}

/** Waits for the nodes that run these VMs, and returns a warning for each that does not have the rules of `revision`. */
export async function waitForRules(context: CallContext, vmIds: Iterable<string>, revision: number): Promise<string[]> {
  if (context.isDryRun === true) return [];
  const view: View = unfiltered(context.store.view());
  const nodeIds = new Set(Iterator.from(vmIds).map((id) => view.vms.get(id)?.claim?.nodeId));
  const nodes = [...view.nodes.values()].filter(({ id }) => nodeIds.has(id));
  const limits = { timeoutMs: Math.min(LOAD_TIMEOUT_MS, timeLeftMs(context) / 2), signal: context.signal };
  const answers = await queryNodes(context, nodes, (client) =>
    client === null
      ? withTimeout(confirmLocalRules(context, revision), limits.timeoutMs, "loading the rules").catch(
          ignore("RoostError", { revision: 0 }),
        )
      : client.call("InternalHostService", "ConfirmRules", { revision }, limits),
  );
  return answers.flatMap(({ node, answer, why }) =>
    (answer?.revision ?? 0) >= revision
      ? []
      : `the latest firewall rules are not in force on ${node.name} yet: ${why === "" ? "it has not loaded them" : "it does not respond"}`,
  );
}

/** Also waits for the VMs that the firewall no longer selects. */
export async function confirmFirewall(spec: Firewall, before: Firewall | undefined, context: CallContext): Promise<string[]> {
  const view = unfiltered(context.store.view());
  const versions = { firewalls: new Map([spec, before ?? spec].map((firewall, i) => [String(i), firewall])) };
  const vms = view.vms.values().filter(({ claim, definition }) => claim !== null && listVmFirewalls(versions, definition).length > 0);
  return await waitForRules(
    context,
    vms.map(({ id }) => id),
    findFirewallsRevision(view),
  );
}
