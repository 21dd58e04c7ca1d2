/** What a user may do, and where: roles in the whole cluster and in single vdcs. */
import { objectSchema, oneOf, optional, record, type Schema } from "../../base/schema.ts";

/** `viewer` looks. `operator` also works with VMs. `admin` also changes nodes, pools, settings and users. Each may do what those before it may. */
export const ROLES = ["viewer", "operator", "admin"] as const;
export type Role = (typeof ROLES)[number];

export interface Grants {
  /** In the whole cluster, with all its vdcs; absent: none. */
  role?: Role;
  /** In single vdcs, by their names; absent: none. */
  vdcs?: Record<string, Role>;
}

export const grantsSchema: Schema<Grants> = objectSchema<Grants>({
  role: optional(oneOf(...ROLES)),
  vdcs: optional(record(oneOf(...ROLES))),
});

/** Roles to be given, or with `none` taken away; what is not named stays as it is. */
export interface GrantChanges {
  role?: Role | "none";
  vdcs?: Record<string, Role | "none">;
}

export const grantChangesSchema: Schema<GrantChanges> = objectSchema<GrantChanges>({
  role: optional(oneOf(...ROLES, "none")),
  vdcs: optional(record(oneOf(...ROLES, "none"))),
});

/** Where a right is needed: in a vdc, or (null) in the whole cluster. */
export type Scope = string | null;

function roleRank(role: Role | undefined): number {
  return role === undefined ? 0 : ROLES.indexOf(role) + 1;
}

function vdcRole({ vdcs = {} }: Grants, vdc: string): Role | undefined {
  return Object.hasOwn(vdcs, vdc) ? vdcs[vdc] : undefined;
}

/** The higher one of the cluster's role and the vdc's own. */
export function effectiveRole(grants: Grants, scope: Scope): Role | undefined {
  const own = scope === null ? undefined : vdcRole(grants, scope);
  return roleRank(own) > roleRank(grants.role) ? own : grants.role;
}

export function hasRole(grants: Grants, wanted: Role, scope: Scope): boolean {
  return roleRank(effectiveRole(grants, scope)) >= roleRank(wanted);
}

/** Names of the vdcs in which the grants give at least this role, without those that only the cluster's role covers; sorted. */
export function listVdcsWithRole(grants: Grants, wanted: Role): string[] {
  return Object.keys(grants.vdcs ?? {})
    .filter((vdc) => roleRank(vdcRole(grants, vdc)) >= roleRank(wanted))
    .toSorted();
}

/** Where whoever makes these changes has to be an admin. */
export function listAffectedScopes({ role, vdcs = {} }: GrantChanges): Scope[] {
  return [...(role === undefined ? [] : [null]), ...Object.keys(vdcs).toSorted()];
}

export function applyGrantChanges(grants: Grants, changes: GrantChanges): Grants {
  const role = changes.role ?? grants.role;
  const vdcs = Object.entries({ ...grants.vdcs, ...changes.vdcs })
    .filter((entry): entry is [string, Role] => entry[1] !== "none")
    .toSorted(([a], [b]) => (a < b ? -1 : 1));
  return { ...(role === undefined || role === "none" ? {} : { role }), ...(vdcs.length === 0 ? {} : { vdcs: Object.fromEntries(vdcs) }) };
}

/** What both allow: a token's own grants are never more than its user's. */
export function intersectGrants(grants: Grants, limit: Grants): Grants {
  const lower = (scope: Scope): Role | undefined =>
    ROLES[Math.min(roleRank(effectiveRole(grants, scope)), roleRank(effectiveRole(limit, scope))) - 1];
  const role = lower(null);
  const vdcs: Record<string, Role> = {};
  for (const vdc of new Set([...Object.keys(grants.vdcs ?? {}), ...Object.keys(limit.vdcs ?? {})].toSorted())) {
    const own = lower(vdc);
    if (own !== undefined && roleRank(own) > roleRank(role)) vdcs[vdc] = own;
  }
  return { ...(role === undefined ? {} : { role }), ...(Object.keys(vdcs).length === 0 ? {} : { vdcs }) };
}

/** The first scope in which `requested` gives more than `held`; undefined if it gives more nowhere. */
export function findExceededScope(requested: Grants, held: Grants): Scope | undefined {
  return [null, ...Object.keys(requested.vdcs ?? {}).toSorted()].find(
    (scope) => roleRank(effectiveRole(requested, scope)) > roleRank(effectiveRole(held, scope)),
  );
}

export function formatScope(scope: Scope): string {
  return scope === null ? "the cluster" : `vdc ${scope}`;
}

/** `operator`, `viewer, admin in vdc web`, `no role`. */
export function formatGrants({ role, vdcs = {} }: Grants): string {
  const own = Object.entries(vdcs).toSorted(([a], [b]) => (a < b ? -1 : 1));
  const all = [...(role === undefined ? [] : [role]), ...own.map(([vdc, its]) => `${its} in vdc ${vdc}`)];
  return all.length === 0 ? "no role" : all.join(", ");
}
