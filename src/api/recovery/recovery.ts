/** The review after a state restore or recovery. */
import type {
  FinishRecoveryRequest__Output,
  HeldVm__Output,
  RecoveryDifference__Output,
  SuspendedCredential__Output,
} from "../../gen/roost/v1/recovery.ts";
import { formatGrants } from "../../model/access/rbac.ts";
import { listSuspendedCredentials, type SuspendedCredential } from "../../model/access/suspension.ts";
import { describeHold, describePlace, findHold, listMissingFirewalls } from "../../model/recovery/holds.ts";
import { listAwaitedPlaces, listUnsearchedPlaces } from "../../model/recovery/places.ts";
import { findReview } from "../../model/recovery/review.ts";
import type { View } from "../../model/view.ts";
import { type ApiHandlers, type CallContext, proposeOnce, serveRead, timeLeftMs } from "../context.ts";
import { waitForChange } from "../watch.ts";
import { describeDifferences, resolveSkipped } from "./differences.ts";
import { judgeRecords } from "./verdicts.ts";

export const recoveryService: ApiHandlers<"RecoveryService"> = {
  GetRecovery: serveRead((view, _request, { nowMs }) => {
    const review = findReview(view);
    return {
      review: review === undefined ? null : { cause: review.cause, sinceMs: review.beganAtMs },
      differences: describeDifferences(view, { ...judgeRecords(view), seenAt: view.index, skipped: [], discard: false }, nowMs()),
      unsearched: listUnsearchedPlaces(view).map((place) => describePlace(view, place)),
      heldVms: listHeldVms(view),
      credentials: listSuspendedCredentials(view, nowMs()).map(describeCredential),
    };
  }),

  async FinishRecovery(request, context) {
    const differences = await finishReview(request, context);
    return { differences, heldVms: listHeldVms(context.store.view()) };
  },
};

/** Returns the differences that it has dealt with. */
export async function finishReview(
  { requestId, revision, discard, withoutFirewalls, skip }: FinishRecoveryRequest__Output,
  context: CallContext,
): Promise<RecoveryDifference__Output[]> {
  const { store, nowMs, signal, isDryRun } = context;
  if (!discard && isDryRun !== true)
    await waitForChange(
      store,
      { untilMs: nowMs() + timeLeftMs(context) / 2, nowMs, signal },
      (view) => listAwaitedPlaces(view).length === 0 || null,
    );
  let differences: RecoveryDifference__Output[] = [];
  await proposeOnce(context, requestId, (view) => {
    const request = {
      ...judgeRecords(view),
      seenAt: Math.min(revision || Infinity, view.index),
      skipped: resolveSkipped(view, skip),
      discard,
    };
    differences = describeDifferences(view, request, nowMs());
    return { type: "recovery.finish", ...request, withoutFirewalls };
  });
  return differences;
}

function listHeldVms(view: View): HeldVm__Output[] {
  const waiting = [...view.vms.values()].filter(
    (vm) => vm.claim === null && (vm.desired.power === "on" || vm.awaitedFirewalls !== undefined),
  );
  const held = waiting.flatMap((vm) => {
    const hold = findHold(view, vm);
    return hold === null
      ? []
      : { name: vm.definition.name, reason: describeHold(view, hold), missingFirewalls: listMissingFirewalls(view, vm) };
  });
  return held.toSorted((a, b) => a.name.localeCompare(b.name));
}

function describeCredential(credential: SuspendedCredential): SuspendedCredential__Output {
  const { kind } = credential;
  switch (kind) {
    case "user":
      return { kind, name: credential.name, details: formatGrants(credential.grants) };
    case "api-token":
      return { kind, name: `${credential.user}/${credential.name}`, details: formatGrants(credential.grants) };
    case "join-token":
      return { kind, name: credential.id, details: `created by ${credential.createdBy}` };
    case "identity-provider":
      return { kind, name: credential.issuer, details: "everyone whom it vouches for" };
    case "root-certificates":
      return { kind, name: credential.node, details: "the contexts that root has created on this node" };
    case "any-certificate":
      return { kind, name: "all", details: "the cluster has no users, so every client certificate is an admin's" };
    case "vpn-peer":
      return { kind, name: credential.name, details: `vdc ${credential.vdc}` };
  }
}
