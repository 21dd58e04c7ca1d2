/** How the web UI names roles. */
import type { Grants__Output } from "../../gen/roost/v1/user.ts";
import type { Role } from "../../model/access/rbac.ts";

export const ROLE_LABELS: Readonly<Record<Role, string>> = {
  viewer: "Viewer (read-only)",
  operator: "Operator (manages VMs)",
  admin: "Admin (full access)",
};

/** `viewer, operator in shop`. */
export function formatRoles(grants: Grants__Output | null): string {
  const inVdcs = Object.entries(grants?.vdcs ?? {}).map(([vdc, role]) => `${role} in ${vdc}`);
  return [grants?.role, ...inVdcs].filter(Boolean).join(", ") || "none";
}
