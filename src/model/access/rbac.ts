/** RBAC: cluster-wide and per-vdc roles. */
import { type Infer, object, oneOf, optional, record } from "../../base/schema.ts";

/** `viewer` reads, `operator` also manages VMs, and `admin` also manages nodes, pools, settings and users. */
export const ROLES = ["viewer", "operator", "admin"] as const;
export type Role = (typeof ROLES)[number];

export type Grants = Infer<typeof grantsSchema>;
export const grantsSchema = object({
  /** The cluster-wide role, which applies in all vdcs. */
  role: optional(oneOf(...ROLES)),
  /** Roles by vdc name. */
  vdcs: optional(record(oneOf(...ROLES))),
});

/** Roles to grant, or to revoke with `none`. Omitted ones are unchanged. */
export type GrantChanges = Infer<typeof grantChangesSchema>;
export const grantChangesSchema = object({
  role: optional(oneOf(...ROLES, "none")),
  vdcs: optional(record(oneOf(...ROLES, "none"))),
});

/** Where a permission applies: a vdc, or null for the whole cluster. */
export type Scope = string | null;

function roleRank(role: Role | undefined): number {
  return role === undefined ? 0 : ROLES.indexOf(role) + 1;
}

function vdcRole({ vdcs = {} }: Grants, vdc: string): Role | undefined {
  return Object.hasOwn(vdcs, vdc) ? vdcs[vdc] : undefined;
}

/** The higher of the cluster-wide role and the vdc role. */
export function effectiveRole(grants: Grants, scope: Scope): Role | undefined {
  const own = scope === null ? undefined : vdcRole(grants, scope);
  return roleRank(own) > roleRank(grants.role) ? own : grants.role;
}

export function hasRole(grants: Grants, wanted: Role, scope: Scope): boolean {
  return roleRank(effectiveRole(grants, scope)) >= roleRank(wanted);
}

/** Sorted names of the vdcs with an explicit grant of at least this role. The cluster-wide role is not considered. */
export function listVdcsWithRole(grants: Grants, wanted: Role): string[] {
  return Object.keys(grants.vdcs ?? {})
    .filter((vdc) => roleRank(vdcRole(grants, vdc)) >= roleRank(wanted))
    .toSorted();
}

/** The scopes in which the caller must be an admin to make these changes. */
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

/** What both allow. A token never has more permissions than its user. */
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

/** What remains of the grants for a credential that is limited to these vdcs. Undefined: it has no limit. */
export function limitToVdcs(grants: Grants, vdcs: readonly string[] | undefined): Grants {
  return vdcs === undefined ? grants : intersectGrants(grants, { vdcs: Object.fromEntries(vdcs.map((vdc) => [vdc, "admin"])) });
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

export function hasSameGrants(a: Grants, b: Grants): boolean {
  const vdcs = Object.keys({ ...a.vdcs, ...b.vdcs });
  return a.role === b.role && vdcs.every((vdc) => a.vdcs?.[vdc] === b.vdcs?.[vdc]);
}
