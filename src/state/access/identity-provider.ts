/** Appliers for the identity provider and its users. */
import { denied, precondition } from "../../base/errors.ts";
import { hasSameGrants } from "../../model/access/rbac.ts";
import { isActive } from "../../model/access/user.ts";
import { msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { requireSealedText } from "../cluster/secrets.ts";
import { create, update } from "./users.ts";
import { requireVdcs } from "./vdcs.ts";

export function set(tx: Transaction, { provider }: Command<"provider.set">): CommandResult {
  const { id } = tx.requireCluster();
  for (const { vdc, role } of provider.rules) if (vdc !== undefined) requireVdcs(tx, { vdcs: { [vdc]: role } });
  if (provider.secret !== undefined) requireSealedText(tx, provider.secret);
  tx.put("provider", "self", { ...provider, revision: tx.index });
  tx.emit("provider.changed", id, provider.issuer, msg("sso-enabled", { issuer: provider.issuer }));
  return {};
}

export function unset(tx: Transaction): CommandResult {
  const provider = tx.get("provider", "self");
  if (provider === undefined) throw precondition("no-identity-provider", "no identity provider is configured");
  tx.put("provider", "self", null);
  tx.emit("provider.changed", tx.requireCluster().id, provider.issuer, msg("sso-disabled", { issuer: provider.issuer }));
  return {};
}

/** A provider can delay its response until an admin has removed it, or has changed its role mappings. */
export function requireSameProvider(provider: { revision: number } | undefined, revision: number): void {
  if (provider?.revision !== revision)
    throw denied("provider-changed", "the identity provider was changed during the login", "log in again");
}

export function recordLogin(tx: Transaction, { id, name, subject, grants, providerRevision }: Command<"provider.enter">): CommandResult {
  requireSameProvider(tx.get("provider", "self"), providerRevision);
  const [known] = tx.rows("users", (user) => isActive(user) && user.subject === subject);
  if (known === undefined) {
    const made = create(tx, { type: "user.create", id, name, description: "", grants });
    const user = tx.get("users", id);
    if (user !== undefined) tx.put("users", id, { ...user, subject });
    return made;
  }
  if (hasSameGrants(known.grants, grants)) return { ids: [known.id] };
  const none = Object.fromEntries(Object.keys(known.grants.vdcs ?? {}).map((vdc) => [vdc, "none" as const]));
  const { role = "none", vdcs = {} } = grants;
  return update(tx, { type: "user.set", userId: known.id, grants: { role, vdcs: { ...none, ...vdcs } } });
}
