/** Alerts. The leader sends them; without a leader, each voter does. */
import { watchForLeader } from "../../alerts/no-leader.ts";
import { sendNotification } from "../../alerts/send.ts";
import { alertsService } from "../../alerts/service.ts";
import type { CallContext, ServerContext } from "../../api/context.ts";
import { localRootIdentity } from "../../api/auth/authenticate.ts";
import { inspectProblems, listProblems } from "../../api/alert-sources.ts";
import { runWhileLeading } from "../../cluster/leadership.ts";
import type { PartContext } from "./context.ts";

const INSPECT_TIMEOUT_MS = 60_000;

export function startAlerts({ vault, stopping, components, clock, log }: PartContext, server: ServerContext): void {
  const { store, hooks, nodeId, newId } = server;
  const ending = new AbortController();
  stopping.onStop(() => ending.abort());
  /** A call context with the permissions of this node's root. */
  const call = (): CallContext => ({
    ...server,
    identity: localRootIdentity(store.view(), nodeId),
    from: "",
    fingerprint: () => "",
    reauthenticate: () => {},
    deadlineMs: clock.wallMs() + INSPECT_TIMEOUT_MS,
    signal: ending.signal,
  });
  const service = alertsService({
    store,
    vault,
    listProblems: (view) => listProblems(view, clock.wallMs(), hooks.excludedInGeneration()),
    inspect: () => inspectProblems(call()),
    send: sendNotification,
    newId,
    clock,
    log: log.child("alerts"),
  });
  stopping.onStop(watchForLeader({ nodeId, store, vault, send: sendNotification, clock, log: log.child("alerts") }));
  stopping.onStop(runWhileLeading(store, [service], { clock, log, components }));
}
