/** The old and new values for the event of a resource's update. */
import { type ChangeList, toChangeList, type ValueChange } from "../model/messages/changes.ts";
import { writeManifest } from "../model/resource-fields.ts";
import { getResourceVdc, listSecrets, replaceSpec, type ResourceKind, type ResourceRow, type ResourceSpec } from "../model/resource.ts";
import type { View } from "../model/view.ts";
import { listDocumentChanges } from "../model/vm/definition-diff.ts";
import { isDeepEqual } from "../model/vm/validate.ts";
import { scopeStore } from "./auth/vdc-scope.ts";
import type { CallContext } from "./context.ts";

/** The API returns no secret field at all. This also leaves out key IDs, public keys, and a driver's settings with such a name. */
const CREDENTIAL_PATTERN = /key|password|secret|token/i;

/** Undefined if there is nothing to show. @param spec with its secrets encrypted */
export function listResourceChanges(
  kind: ResourceKind,
  before: ResourceRow,
  spec: ResourceSpec,
  context: CallContext,
): ChangeList | undefined {
  // More users see the event than the resource.
  if (kind.scope === "owner") return undefined;
  const view = getReadersView(getResourceVdc(kind, before), context);
  const toManifest = (row: ResourceRow): object => writeManifest(kind, kind.toMessage(row, view));
  const changes: ValueChange[] = listDocumentChanges(toManifest(before), toManifest(replaceSpec(kind, before, spec)));
  if (!isDeepEqual(listSecrets(kind, before), listSecrets(kind, spec))) changes.push({ path: "secrets" });
  return changes.length === 0 ? undefined : toChangeList(changes, (path) => !CREDENTIAL_PATTERN.test(path));
}

/** The vdc's viewers read the event, and may see less than the caller. */
function getReadersView(vdc: string | null, { store, identity }: CallContext): View {
  if (vdc === null || identity.kind !== "user") return store.view();
  return scopeStore(store, { ...identity, grants: { vdcs: { [vdc]: "viewer" } } }, "").view();
}
