/** The OpenID Connect provider for single sign-on, and the mapping from its claims to roles. */
import { type Infer, list, object, oneOf, optional, text } from "../../base/schema.ts";
import { applyGrantChanges, type Grants, hasRole, ROLES } from "./rbac.ts";

/** A user who has this value in this claim gets the role. */
export type RoleRule = Infer<typeof roleRuleSchema>;
const roleRuleSchema = object({
  /** Nested claims use dots: `realm_access.roles`. */
  claim: text,
  value: text,
  role: oneOf(...ROLES),
  /** Absent: in the whole cluster. */
  vdc: optional(text),
});

export type Provider = Infer<typeof providerSchema>;
export const providerSchema = object({
  /** The base URL of `/.well-known/openid-configuration`. */
  issuer: text,
  clientId: text,
  /** Sealed. Absent: a public client. */
  secret: optional(text),
  /** The requested scopes, such as `openid profile email groups`. */
  scope: text,
  /** The claim to use as the username. */
  nameClaim: text,
  rules: list(roleRuleSchema),
});

export type OidcClaims = Readonly<Record<string, unknown>>;

/** A claim's values as strings; empty if it is absent. */
export function getClaimValues(claims: OidcClaims, name: string): string[] {
  let value: unknown = Object.hasOwn(claims, name) ? claims[name] : undefined;
  if (value === undefined && name.includes(".")) {
    value = claims;
    for (const part of name.split("."))
      value = typeof value === "object" && value !== null && Object.hasOwn(value, part) ? (value as OidcClaims)[part] : undefined;
  }
  const all: unknown[] = Array.isArray(value) ? value : [value];
  return all.flatMap((one) => (typeof one === "string" || typeof one === "number" || typeof one === "boolean" ? [String(one)] : []));
}

/** Many providers let users enter any email address, so a missing `email_verified` means no. Some send it as a string. */
export function isEmailVerified(claims: OidcClaims): boolean {
  return getClaimValues(claims, "email_verified").includes("true");
}

/** The highest role that a rule gives, for the cluster and for each vdc. An unverified email address gives none. */
export function grantsFromClaims(claims: OidcClaims, rules: readonly RoleRule[]): Grants {
  let grants: Grants = {};
  for (const { claim, value, role, vdc } of rules) {
    if (claim === "email" && !isEmailVerified(claims)) continue;
    if (!getClaimValues(claims, claim).includes(value) || hasRole(grants, role, vdc ?? null)) continue;
    grants = applyGrantChanges(grants, vdc === undefined ? { role } : { vdcs: { [vdc]: role } });
  }
  return grants;
}
