/** The API's part in the decision about destroying data (model/volume/data-loss.ts): it asks the VMs' nodes, and checks the caller's consent. */
import { INSPECT_TIMEOUT_MS } from "../agent/node/inspect.ts";
import { asRoostError, unavailable } from "../base/errors.ts";
import { allowForSlowNodes } from "../model/ha/timing.ts";
import { isResponsive } from "../model/node/node.ts";
import { hasLostStorage } from "../model/node/lost-storage.ts";
import { listOpenTasks } from "../model/task/conflicts.ts";
import { getSettings } from "../model/placement/constraints.ts";
import {
  type Closing,
  computeConsentCode,
  listOpenDiskLosses,
  type Loss,
  needsConsent,
  requireConsent,
} from "../model/volume/data-loss.ts";
import type { DetachedDisk } from "../model/volume/detached-disks.ts";
import type { View } from "../model/view.ts";
import type { Vm } from "../model/vm/vm.ts";
import { previewDestruction } from "../state/apply.ts";
import type { Command, CommandType } from "../state/commands.ts";
import { actorName } from "./auth/authenticate.ts";
import { requireInVdcs, unfiltered } from "./auth/vdc-scope.ts";
import type { CallContext } from "./context.ts";
import { isExpected } from "../base/failures.ts";
import { createCalendar } from "../controllers/schedule/cron.ts";
import { listBackupRuleLosses } from "../model/retention/losses.ts";
import { findKind } from "../model/resources.ts";
import { pauseIfSlow } from "../base/async/time-slicing.ts";
import { asState } from "../state/state.ts";

/** Added to the node's own limit, so that its reason arrives. */
const MARGIN_MS = 1_000;
const STUCK_MS = 60_000;

/** They only add rows, and come in bulk. The replicas would still refuse one that destroyed something. */
const NOT_PREVIEWED: ReadonlySet<CommandType> = new Set<CommandType>(["bench.put", "vm.create"]);

/**
 * Returns the IDs of the losses that the caller has accepted.
 * @throws RoostError `precondition` if the command would destroy something that is protected, or that the caller has not accepted
 */
export async function checkDataLoss(context: CallContext, command: Command): Promise<string[]> {
  if (NOT_PREVIEWED.has(command.type)) return [];
  const { store, identity, nodeId } = context;
  const proposal = { command, origin: nodeId, actor: actorName(identity), atMs: context.nowMs(), requestId: "", term: 0 };
  const destruction = await pauseIfSlow(() => previewDestruction(asState(unfiltered(store.view())), proposal));
  const declared = listDeclaredLosses(unfiltered(store.view()), command);
  if (destruction.losses.length + destruction.closings.length + destruction.ruleChanges.length + declared.length === 0) return [];
  // Only callers who may make the change learn what it would destroy.
  requireInVdcs(identity, store.view(), { command, what: command.type });
  const held = await Promise.all(destruction.closings.map((closing) => askNode(context, closing)));
  const expiring = destruction.ruleChanges.flatMap((change) => listBackupRuleLosses(unfiltered(store.view()), change, createCalendar));
  return checkConsent(context, [...held.flat(), ...expiring, ...declared, ...destruction.losses]);
}

function listDeclaredLosses(view: View, command: Command): Loss[] {
  return command.type === "resource.set" ? (findKind(command.kind)?.listUpdateLosses?.(command.spec, view) ?? []) : [];
}

/**
 * Returns the IDs of the losses that the caller has accepted.
 * @throws RoostError `precondition` unless that is all of them that need consent
 */
export function checkConsent({ acceptLoss = [], onLosses }: CallContext, losses: readonly Loss[]): string[] {
  const accepted = acceptLoss.includes(computeConsentCode(losses)) ? [...new Set(losses.filter(needsConsent).map(({ id }) => id))] : [];
  requireConsent(losses, accepted);
  onLosses?.(losses);
  return accepted;
}

/** A node that is only slow must not make anybody accept a loss. Like one that is down, it checks for itself before it closes a disk. */
async function askNode(context: CallContext, closing: Closing): Promise<Loss[]> {
  try {
    return listOpenDiskLosses(closing, await findDetachedDisks(context, closing.vm));
  } catch (error) {
    context.signal.throwIfAborted();
    const isSlow = !isExpected(error, "data-loss-unknown") && isExpected(error, ["timeout", "unavailable", "exhausted"]);
    return isSlow && !isStuck(context, closing.vm) ? [] : listOpenDiskLosses(closing, { problem: asRoostError(error).message });
  }
}

/** True if the node's own check cannot be expected to end either, so that only consent would stop the VM. */
function isStuck({ store, nowMs }: CallContext, vm: Vm): boolean {
  const view = unfiltered(store.view());
  const node = view.nodes.get(vm.claim?.nodeId ?? "");
  if (node !== undefined && hasLostStorage(view, node, vm)) return true;
  return listOpenTasks(view, vm.id).some(({ jobs }) => jobs.some((job) => job.state === "sent" && nowMs() - job.sentAtMs! > STUCK_MS));
}

/**
 * Empty if the VM is not running, or its node is known to be down. Such a node does nothing until it is back, and then checks for itself.
 * @throws RoostError if the node cannot tell
 */
export async function findDetachedDisks(
  { store, nodeId, dialer, subsystems, signal }: CallContext,
  { id, claim }: Vm,
): Promise<DetachedDisk[]> {
  const node = store.view().nodes.get(claim?.nodeId ?? "");
  if (node === undefined || !isResponsive(node)) return [];
  const limits = { timeoutMs: allowForSlowNodes(getSettings(store.view()), INSPECT_TIMEOUT_MS) + MARGIN_MS, signal };
  const { detachedDisks = [], unchecked = [] } = await (node.id === nodeId
    ? subsystems.vms.inspect({ onlyVmId: id })
    : dialer.inspect(node, limits, { onlyVmId: id }));
  const [failure] = unchecked;
  if (failure?.timedOut === true) throw unavailable("unreachable", `${node.name}: ${failure.problem}`);
  if (failure !== undefined) throw unavailable("data-loss-unknown", `${node.name}: ${failure.problem}`);
  return detachedDisks.filter(({ vmId }) => vmId === id);
}
