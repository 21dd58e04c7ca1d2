/** Keeps roles in step with the vdcs that they name. */
import { notFound } from "../../base/errors.ts";
import { applyGrantChanges, type GrantChanges } from "../../model/access/rbac.ts";
import type { Vdc } from "../../model/access/vdc.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";

export function recordVdcDeletion(tx: Transaction, { name }: Vdc): void {
  const cluster = tx.requireCluster();
  const others = (cluster.deletedVdcs ?? []).filter((vdc) => vdc.name !== name);
  tx.put("cluster", "self", { ...cluster, deletedVdcs: [...others, { name, revision: tx.index, atMs: tx.atMs }] });
}

/** Roles in a deleted vdc must not carry over to a new vdc with the same name. */
export function revokeVdcRoles(tx: Transaction, { name }: Vdc): void {
  const none: GrantChanges = { vdcs: { [name]: "none" } };
  for (const user of tx.rows(
    "users",
    ({ grants, tokens, passwordVdcs = [] }) =>
      passwordVdcs.includes(name) || [grants, ...tokens.map((one) => one.grants)].some(({ vdcs = {} }) => name in vdcs),
  )) {
    const tokens = user.tokens.map((token) => ({ ...token, grants: applyGrantChanges(token.grants, none) }));
    const limit = user.passwordVdcs && { passwordVdcs: user.passwordVdcs.filter((vdc) => vdc !== name) };
    tx.put("users", user.id, { ...user, ...limit, grants: applyGrantChanges(user.grants, none), tokens, revision: tx.index });
  }
  for (const provider of tx.rows("provider", ({ rules }) => rules.some(({ vdc }) => vdc === name)))
    tx.put("provider", "self", { ...provider, rules: provider.rules.filter(({ vdc }) => vdc !== name), revision: tx.index });
}

/** Rejects a role in a vdc that does not exist, which is most likely a typo. */
export function requireVdcs(tx: Transaction, { vdcs = {} }: GrantChanges): void {
  for (const [name, role] of Object.entries(vdcs))
    if (role !== "none" && name !== DEFAULT_VDC && tx.get("vdcs", name) === undefined)
      throw notFound("vdc", name, "list vdcs with `roost vdc list`");
}
