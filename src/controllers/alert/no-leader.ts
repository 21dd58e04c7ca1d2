/** Without quorum no leader can send alerts, so each remaining voter does. They cannot coordinate, so duplicates are possible. */
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Vault } from "../../cluster/secrets/vault.ts";
import type { Store } from "../../cluster/store.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Alert, PendingNotifications, Receiver } from "../../model/health/alert.ts";
import { receiverSecretPath } from "../../model/cluster/keyring.ts";
import type { View } from "../../model/view.ts";
import { buildNotification } from "./message.ts";
import type { SendNotification } from "./send.ts";

const CHECK_INTERVAL_MS = 15_000;
/** Much longer than an election. */
const NO_LEADER_MS = 60_000;

export interface NoLeaderDeps {
  nodeId: string;
  store: Pick<Store, "view" | "leadership">;
  vault: Vault;
  send: SendNotification;
  clock: Clock;
  log: Logger;
}

export function createNoLeaderController(deps: NoLeaderDeps): Controller {
  const { nodeId, store, clock } = deps;
  const sinceMs = clock.monotonicMs();
  let alert: Alert | null = null;
  /** Receivers that have been notified of `alert`. */
  const notified = new Set<string>();
  /** By receiver, the resolution that is still to be delivered. */
  const owed = new Map<string, Alert>();
  const reconcile = async (): Promise<void> => {
    const view = store.view();
    const { term, silentMs } = store.leadership();
    // silentMs is Infinity if there has been no leader since the agent started.
    const silentForMs = Math.min(silentMs, clock.monotonicMs() - sinceMs);
    const isOff = view.cluster?.shutdown !== undefined;
    if (silentForMs >= NO_LEADER_MS && view.nodes.get(nodeId)?.role === "voter" && !isOff) {
      alert ??= noLeaderAlert(view, { nodeId, term, beganAtMs: Math.round(clock.wallMs() - silentForMs) });
      const began = { began: [alert], lasting: [], ended: [] };
      for (const receiver of view.receivers.values())
        if (!notified.has(receiver.name) && (await notify(deps, view, receiver, began))) notified.add(receiver.name);
    } else if (silentMs < CHECK_INTERVAL_MS) {
      if (alert !== null) for (const name of notified) owed.set(name, { ...alert, endedAtMs: clock.wallMs() });
      alert = null;
      notified.clear();
      for (const [name, ended] of owed) {
        const receiver = view.receivers.get(name);
        if (receiver === undefined || (await notify(deps, view, receiver, { began: [], lasting: [], ended: [ended] }))) owed.delete(name);
      }
    }
  };
  return { name: "no-leader-notifier", duringReview: "runs", resyncMs: CHECK_INTERVAL_MS, reconcile };
}

function noLeaderAlert(view: View, { nodeId, term, beganAtMs }: { nodeId: string; term: number; beganAtMs: number }): Alert {
  const name = view.nodes.get(nodeId)?.name ?? nodeId;
  return {
    // Identical on all nodes, so that receivers can deduplicate.
    id: `${view.cluster?.id ?? ""}.no-leader.${term}`,
    code: "no-leader",
    severity: "error",
    where: "cluster",
    subject: "quorum",
    what: `${name} has not heard from a leader for a minute, so the cluster is read-only and HA-protected VMs will stop`,
    do: "start the other voters; `roost cluster show --stale` lists the unreachable ones",
    beganAtMs,
    told: {},
    revision: 0,
  };
}

/** Returns true if the notification was delivered. */
async function notify(
  { vault, send, clock, log }: NoLeaderDeps,
  view: View,
  receiver: Receiver,
  notifications: PendingNotifications,
): Promise<boolean> {
  const { name, secret: text, disabledUntilMs = 0 } = receiver;
  if (view.cluster === null || disabledUntilMs > clock.wallMs()) return false;
  try {
    const secret = text === undefined ? null : vault.open(view, { place: receiverSecretPath(name), text });
    await send(receiver, secret, buildNotification(view, name, notifications));
    return true;
  } catch (thrown) {
    log.warn("failed to send an alert", { receiver: name, reason: asRoostError(thrown).message });
    return false;
  }
}
