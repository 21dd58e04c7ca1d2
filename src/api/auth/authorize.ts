/** Authorization checks. src/api/methods.ts declares what each method requires. */
import { MIGRATION_METHOD } from "../../agent/migration/protocol.ts";
import { denied, type RoostError, unavailable } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { formatDuration } from "../../base/units.ts";
import {
  formatGrants,
  hasRole,
  hasUserRole,
  listGrantedVdcs,
  type Role,
  type Scope,
  formatScope,
  listVdcsWithRole,
} from "../../model/access/rbac.ts";
import { listAdmins, findUserByName } from "../../model/access/user.ts";
import type { View } from "../../model/view.ts";
import { type Identity, RECENT_LOGIN_MS, type UserIdentity } from "./authenticate.ts";
import { describeAction } from "./describe-action.ts";
import { findMethodRule } from "../methods.ts";

/** What an agent may call as itself, in addition to the API's own methods. */
const NODE_PATHS = new Set([MIGRATION_METHOD, "/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"]);

/** True for calls that need no certificate and no token. */
export function isPublicMethod(path: string): boolean {
  return findMethodRule(path)?.open === true;
}

/** Throws `denied`, naming the missing role. `path` is the gRPC method, such as `/roost.v1.VmService/CreateVm`. */
export function authorize(identity: Identity, path: string, view: View): void {
  if (isPublicMethod(path)) return;
  switch (identity.kind) {
    case "user":
      return authorizeUser(identity, path, view);
    case "node":
      return authorizeNode(identity.nodeId, path, view);
    case "anonymous":
      throw denied("unauthenticated", `${path} requires a token or a certificate issued by this cluster`, STRONG_AUTH_HINT);
  }
}

const STRONG_AUTH_HINT = "run the command as root on a node, or use a context from `roost context create`";

function authorizeNode(nodeId: string, path: string, view: View): void {
  const node = view.nodes.get(nodeId);
  if (node?.state === "removed")
    throw denied("node-removed", `node ${nodeId} was removed from the cluster`, "add it back with a new join token");
  const who = NODE_PATHS.has(path) ? "all" : findMethodRule(path)?.nodes;
  // Not `denied`, because this node may only be behind.
  if (who === "all" && node === undefined) throw unavailable("unknown-node", `node ${nodeId} is not a known member of the cluster`);
  if (who === "unlisted" || who === "all" || (who === "voters" && node?.role === "voter")) return;
  if (who === "voters")
    throw denied("voter-required", `node ${node?.name ?? nodeId} is not a voter and is not allowed to call ${path}`, STRONG_AUTH_HINT);
  throw denied("user-required", `${path} requires a user certificate, not a node certificate`, STRONG_AUTH_HINT);
}

function authorizeUser(identity: UserIdentity, path: string, view: View): void {
  const rule = findMethodRule(path);
  // Health checks and reflection.
  if (rule === undefined) return;
  const method = path.split("/")[2] ?? "";
  const { right } = rule;
  if (right === null) throw denied("node-required", `${method} is for calls between nodes, so no user may call it`);
  const { only, grants, token } = identity;
  if (right === "self" && token !== undefined) {
    const hint = "use a context with a certificate, or run the command as root on a node";
    throw denied("token-not-allowed", `${method} cannot be called with an API token (${identity.name}'s token ${token})`, hint);
  }
  if (rule.proof !== undefined) requireStrongAuth(identity, describeAction(method), rule.proof);
  if (right === "user" || right === "self") return;
  if (only !== undefined && right !== "viewer" && !only.includes(method)) {
    throw denied(
      "token-method-not-allowed",
      `${identity.name}'s token ${token} is not allowed to call ${method}; it can only call ${only.join(", ")}`,
      "use `roost user token create --only` to create a token that allows this call",
    );
  }
  if (hasRole(grants, right, null)) return;
  if (rule.inVdc === true && listVdcsWithRole(grants, right).length > 0) return;
  if (rule.vmUsers === true && hasUserRole(grants)) return;
  throw permissionError(identity, view, { right, scope: rule.inVdc === true ? ANY_VDC : null, what: describeAction(method) });
}

/** In place of a scope, for a method that a role in one vdc is enough for. No vdc can have this name. */
const ANY_VDC = "VDC";

/** Throws `denied` if the caller has only a session and the method requires more (src/api/methods.ts). */
export function requireStrongAuth({ session, name }: UserIdentity, what: string, proof: "recent" | "certificate"): void {
  if (session === undefined || (proof === "recent" && session === "recent")) return;
  if (proof === "certificate") {
    const hint = "run the command as root on a voter";
    throw denied("session-not-allowed", `${what} requires a certificate or root on a node, but ${name} is using a login session`, hint);
  }
  const hint = "log in again and retry, or run the command as root on a node";
  throw denied("recent-login-required", `for security, ${what} requires a login within the last ${formatDuration(RECENT_LOGIN_MS)}`, hint);
}

/** Throws `denied` for API tokens, which leak easily from scripts and CI. Guards changes that expose the cluster's secrets. */
export function rejectApiToken(identity: Identity, what: string, alternative = ""): void {
  if (identity.kind !== "user" || identity.token === undefined) return;
  const hint = `log in with \`roost login\`, use a context with a certificate, or run the command as root on a voter${alternative}`;
  throw denied("token-not-allowed", `an API token cannot ${what}`, hint);
}

/** Throws `denied` unless the caller has the permission. `needed.what` describes the action in the error message. */
export function requireRole(identity: Identity, view: View, needed: { right: Role; scope: Scope; what: string }): void {
  if (identity.kind === "user" && hasRole(identity.grants, needed.right, needed.scope)) return;
  throw permissionError(identity, view, needed);
}

/** The error names the missing role and who can grant it. */
function permissionError(identity: Identity, view: View, { right, scope, what }: { right: Role; scope: Scope; what: string }): RoostError {
  if (identity.kind !== "user") return denied("user-role-required", `${what} requires a user with the ${right} role`);
  const { name, token, grants, limitedTo } = identity;
  const place = scope === ANY_VDC ? "a vdc or in the cluster" : formatScope(scope);
  const user = findUserByName(view, name);
  const hasItself =
    user !== undefined && (hasRole(user.grants, right, scope) || (scope === ANY_VDC && listVdcsWithRole(user.grants, right).length > 0));
  if (token !== undefined && hasItself) {
    return denied(
      "token-role-required",
      `${what} requires the ${right} role in ${place}; token ${token} of ${name} grants ${formatGrants(grants)}`,
      `${name} has that role, so create a token that includes it, or omit \`--role\` and \`--vdc\` to include all of the user's roles`,
    );
  }
  if (limitedTo !== undefined && hasItself) {
    const limit = limitedTo.length === 0 ? "a vdc that has been deleted" : `vdc ${formatList(limitedTo)}`;
    return denied(
      "delegated-role-required",
      `${what} requires the ${right} role in ${place}; this credential of ${name} was issued by a vdc admin, and is limited to ${limit}`,
      `ask an admin of the cluster to run \`roost user password ${name}\` or \`roost context create --user ${name}\``,
    );
  }
  return denied(
    "role-required",
    `${what} requires the ${right} role in ${place}; ${name} has ${formatGrants(grants)}`,
    suggestGrant(identity, view, right, scope),
  );
}

/** Suggests the smallest role that is enough. A role in the whole cluster is no way out for a tenant, nor is the admin role for one action. */
function suggestGrant({ name, grants }: UserIdentity, view: View, right: Role, needed: Scope): string {
  const ownVdcs = listGrantedVdcs(grants);
  const scope = needed === ANY_VDC && ownVdcs.length === 1 ? ownVdcs[0]! : needed;
  // The admins of another tenant are not the caller's to know, and nor is whether that vdc exists.
  const isKnown = hasRole(grants, "viewer", scope) || ownVdcs.includes(scope ?? "");
  const who = formatList(listAdmins(view.users.values(), scope !== ANY_VDC && isKnown ? scope : null)) || "root on a voter";
  if (findUserByName(view, name)?.subject !== undefined)
    return `ask ${who} to do this for you, or for a group that has this role; your roles come from the identity provider`;
  if (scope !== null) return `ask ${who} to run \`roost user set ${name} --vdc ${scope}=${right}\``;
  const isTenant = !hasRole(grants, "viewer", null) && ownVdcs.length > 0;
  return isTenant || right === "admin" ? `ask ${who} to do this for you` : `ask ${who} to run \`roost user set ${name} --role ${right}\``;
}
