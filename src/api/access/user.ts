/** Users, their roles and their tokens. No one can grant more permissions than they have, or for longer. */
import { conflict, invalid, precondition, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { hashSecret } from "../../base/ids.ts";
import { pick } from "../../base/pick.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { DAY_MS, formatDuration } from "../../base/units.ts";
import type { Grants as GrantsMessage, Grants__Output, User as UserMessage } from "../../gen/roost/v1/user.ts";
import { isValidName, NAME_RULE } from "../../model/vm/validator.ts";
import {
  applyGrantChanges,
  CLUSTER_ROLES,
  findExceededRole,
  listGrantedVdcs,
  type GrantChanges,
  type Grants,
  formatGrants,
  ROLES,
  limitToVdcs,
  listAffectedScopes,
  formatScope,
  listVdcsWithRole,
} from "../../model/access/rbac.ts";
import { isActive, isRoot, isUserName, tokenGrants, USER_LIMITS, USER_NAME_RULE, type User } from "../../model/access/user.ts";
import type { View } from "../../model/view.ts";
import {
  canAdminister,
  canRevoke,
  requireUserCaller,
  computeExpiryMs,
  computeVdcLimit,
  findUser,
  requireLongLived,
  requireMayRevoke,
  requireSelfOrAdmin,
} from "../auth/user-admin.ts";
import { requireRole, requireStrongAuth, rejectApiToken } from "../auth/authorize.ts";
import { type ApiHandlers, type CallContext, propose, proposeOnce, readState } from "../context.ts";
import { findVm, listEndpoints } from "../lookup.ts";
import { actorName, hasUsers, formatApiToken, type UserIdentity } from "../auth/authenticate.ts";
import { METHODS } from "../methods.ts";
import { loginLinkMethods } from "./login-link.ts";
import { loginMethods, requireValidPassword, sealPassword } from "./login.ts";
import { handoverMethods } from "./handover.ts";
import { twoFactorMethods } from "./two-factor.ts";
import { providerMethods } from "./identity-provider.ts";
import { normalizeSerial } from "../../base/rpc/peer-certificate.ts";
import { mapSliced } from "../../base/async/time-slicing.ts";
import { isDirectoryUser } from "../../model/access/identity-provider.ts";
import { fingerprint } from "../../cluster/certificates/ca.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { resolveSettings } from "../../model/settings.ts";

const DEFAULT_TOKEN_MS = 90 * DAY_MS;
const MAX_TOKEN_MS = 366 * DAY_MS;
const MIN_TOKEN_MS = 60_000;

/** The methods that change something. A token can be limited to some of them. */
const MUTATING_METHODS = Object.values(METHODS).flatMap((methods) =>
  Object.entries(methods).flatMap(([name, { right }]) => (right === "operator" || right === "admin" ? [name] : [])),
);

function parseGrants(view: View, given: Grants__Output | null, withNone: boolean): GrantChanges {
  const violations: Violation[] = [];
  const check = (field: string, role: string, allowed: readonly string[]): void => {
    const roles = withNone ? [...allowed, "none"] : allowed;
    const help = role === "user" ? "; grant that role for a vdc or for a VM" : didYouMean(role, roles);
    if (!roles.includes(role))
      violations.push({ field, message: `expected one of ${roles.join(", ")}, not ${JSON.stringify(role)}${help}` });
  };
  const { role = "", vdcs = {}, vms = {} } = given ?? {};
  if (role !== "") check("grants.role", role, CLUSTER_ROLES);
  for (const [vdc, its] of Object.entries(vdcs)) {
    if (!isValidName(vdc))
      violations.push({ field: "grants.vdcs", message: `expected a vdc name (${NAME_RULE}), not ${JSON.stringify(vdc)}` });
    check(`grants.vdcs[${vdc}]`, its, ROLES);
  }
  for (const [vm, its] of Object.entries(vms)) check(`grants.vms[${vm}]`, its, ["user"]);
  if (Object.keys(vdcs).length > USER_LIMITS.vdcs)
    violations.push({ field: "grants.vdcs", message: `expected at most ${USER_LIMITS.vdcs}` });
  if (Object.keys(vms).length > USER_LIMITS.vms) violations.push({ field: "grants.vms", message: `expected at most ${USER_LIMITS.vms}` });
  throwIfInvalid(violations);
  const byVmId = Object.entries(vms).map(([name, its]) => {
    const { id, definition } = findVm(view, name);
    return [id, { vdc: getVdcName(definition), role: its }] as const;
  });
  return {
    ...(role !== "" && { role }),
    ...(Object.keys(vdcs).length > 0 && { vdcs }),
    ...(byVmId.length > 0 && { vms: Object.fromEntries(byVmId) }),
  } as GrantChanges;
}

function requireCanGrant(context: CallContext, view: View, changes: GrantChanges, name: string): void {
  for (const scope of listAffectedScopes(changes))
    requireRole(context.identity, view, { right: "admin", scope, what: `changing the role of ${name} in ${formatScope(scope)}` });
}

export function requireLocalRoles({ name, subject }: User): void {
  if (subject === undefined) return;
  const hint = "change the user's groups or claims at the provider, or change the role mappings shown by `roost user provider show`";
  throw precondition("roles-managed", `${name}'s roles are managed by the identity provider`, hint);
}

/** Roles take effect as soon as the first user is created, including for the caller who creates it. */
function requireNoLockout(caller: UserIdentity, view: View, name: string): void {
  if (hasUsers(view) || isRoot(caller.name) || name === caller.name) return;
  throw precondition(
    "would-lock-out",
    `this would lock you out: once the first user is created, access requires a user account, and ${caller.name} does not have one yet`,
    `create your own user first with \`roost user create ${caller.name} --role admin\``,
  );
}

function parseDescription(text: string): string {
  if (text.length > USER_LIMITS.descriptionLength)
    throw invalid("description", `expected at most ${USER_LIMITS.descriptionLength} characters`);
  return text;
}

/** Leaves out the VMs that are in the trash, or that the caller cannot see. */
function toGrants(view: View, { role, vdcs = {}, vms = {} }: Grants): GrantsMessage {
  const names = Object.keys(vms).flatMap((id) => view.vms.get(id)?.definition.name ?? []);
  return { role: role ?? "", vdcs, vms: Object.fromEntries(names.toSorted().map((name) => [name, "user"])) };
}

function toUser(view: View, user: User): UserMessage {
  const { id, name, description = "", grants, tokens, createdAtMs, createdBy } = user;
  return {
    id,
    name,
    description,
    grants: toGrants(view, grants),
    tokens: tokens.map((token) => ({
      ...pick(token, ["name", "createdAtMs", "expiresAtMs", "createdBy"]),
      grants: toGrants(view, tokenGrants(user, token)),
      allowedMethods: token.only ?? [],
    })),
    createdAtMs,
    createdBy,
    hasPassword: user.passwordHash !== undefined,
    source: user.subject === undefined ? "local" : isDirectoryUser(user) ? "directory" : "oidc",
    disabled: user.isDisabled === true,
    hasTotp: user.totp !== undefined,
    recoveryCodesLeft: user.totp?.recoveryHashes.length ?? 0,
  };
}

/** The admin of a vdc sees of another vdc's user only their roles in the admin's own vdcs. */
function toVisibleUser(view: View, caller: UserIdentity, user: User): UserMessage {
  if (caller.name === user.name || canRevoke(caller, user)) return toUser(view, user);
  const grants = limitToVdcs(applyGrantChanges(user.grants, { role: "none" }), listVdcsWithRole(caller.grants, "admin"));
  return { id: user.id, name: user.name, grants: toGrants(view, grants) };
}

function latestUser(context: CallContext, id: string): UserMessage | null {
  const view = context.store.view();
  const user = view.users.get(id);
  return user === undefined ? null : toUser(view, user);
}

/** Applies the same rules as SetPassword does for another user. */
async function sealInitialPassword(
  context: CallContext,
  view: View,
  { id, name }: Pick<User, "id" | "name">,
  password: string,
): Promise<string> {
  const what = `setting the password for ${name}`;
  rejectApiToken(context.identity, "set a password");
  requireStrongAuth(requireUserCaller(context), what, "recent");
  requireLongLived(context, what);
  requireValidPassword(password);
  return await sealPassword(view, id, password);
}

export const userService: ApiHandlers<"UserService"> = {
  ...loginMethods,
  ...loginLinkMethods,
  ...handoverMethods,
  ...twoFactorMethods,
  ...providerMethods,

  async GetCaller(_request, context) {
    const { name, grants, token = "", endsMs, session } = requireUserCaller(context);
    const { view } = await readState(context, "CONSISTENCY_STALE");
    return {
      name,
      grants: toGrants(view, grants),
      token,
      expiresAtMs: endsMs === Infinity ? 0 : endsMs,
      clusterId: view.cluster?.id ?? "",
      clusterName: view.cluster?.name ?? "",
      endpoints: listEndpoints(view, context.nodeId),
      nodeId: context.nodeId,
      caCertificate: view.cluster?.caCertificate ?? "",
      caFingerprint: view.cluster ? fingerprint(view.cluster.formerCa ?? view.cluster.caCertificate) : "",
      hasUsers: hasUsers(view),
      needsRecentLogin: session === "old",
      execRole: resolveSettings(view.cluster)["vm.execRole"],
    };
  },

  async ListUsers(_request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const caller = requireUserCaller(context);
    const own = listVdcsWithRole(caller.grants, "admin");
    const isShown = (user: User): boolean => canAdminister(caller, user) || listGrantedVdcs(user.grants).some((vdc) => own.includes(vdc));
    const users = [...view.users.values()].filter((user) => isActive(user) && isShown(user));
    return {
      users: await mapSliced(
        context,
        users.toSorted((a, b) => (a.name < b.name ? -1 : 1)),
        (user) => toVisibleUser(view, caller, user),
      ),
    };
  },

  async GetUser(request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const user = findUser(view, request.user, requireUserCaller(context));
    requireSelfOrAdmin(context, view, user, `viewing user ${user.name}`);
    return { user: toUser(view, user) };
  },

  async CreateUser({ name, description, grants, password, requestId }, context) {
    if (!isUserName(name)) throw invalid("name", `expected ${USER_NAME_RULE}; root@… is reserved for root on a node`);
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const changes = parseGrants(view, grants, false);
    if (listAffectedScopes(changes).length === 0)
      requireRole(context.identity, view, { right: "admin", scope: null, what: "creating a user without a role" });
    requireCanGrant(context, view, changes, name);
    requireNoLockout(requireUserCaller(context), view, name);
    const id = context.newId();
    const passwordVdcs = computeVdcLimit(context, name);
    const command = {
      type: "user.create",
      id,
      name,
      description: parseDescription(description),
      grants: applyGrantChanges({}, changes),
      ...(password === undefined ? {} : { passwordHash: await sealInitialPassword(context, view, { id, name }, password) }),
      ...(passwordVdcs && { passwordVdcs }),
    } as const;
    const { ids } = await propose(context, command, requestId);
    return { user: latestUser(context, ids?.[0] ?? id) };
  },

  async SetUser({ user: text, description, grants, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const changes = parseGrants(view, grants, true);
    const user = findUser(view, text, requireUserCaller(context));
    const caller = requireUserCaller(context);
    const isEviction = ([vdc, role]: [string, string]): boolean =>
      role === "none" && user.guestIn?.includes(vdc) === true && canRevoke(caller, user);
    const vdcs = Object.fromEntries(Object.entries(changes.vdcs ?? {}).filter((change) => !isEviction(change)));
    requireCanGrant(context, view, { ...changes, vdcs }, user.name);
    if (listAffectedScopes(changes).length > 0) requireLocalRoles(user);
    // The response shows the user, even if the request changes nothing.
    if (description !== undefined || listAffectedScopes(changes).length === 0)
      requireSelfOrAdmin(context, view, user, `changing the description of user ${user.name}`);
    const command = {
      type: "user.set",
      userId: user.id,
      grants: changes,
      ...(!canAdminister(caller, user) && listAffectedScopes(user.grants).length > 0 && { asGuest: true as const }),
      ...(description === undefined ? {} : { description: parseDescription(description) }),
    } as const;
    await propose(context, command, requestId);
    return { user: toVisibleUser(view, requireUserCaller(context), context.store.view().users.get(user.id) ?? user) };
  },

  async RevokeUser({ user: text, serial, requestId }, context) {
    if (serial !== "" && !/^[0-9a-f]{24,32}$/i.test(serial.replaceAll(":", "")))
      throw invalid(
        "serial",
        "expected a certificate serial number (32 hexadecimal digits)",
        "find it with `roost audit log`, in the entry recorded when the certificate was issued",
      );
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const user = findUser(view, text, requireUserCaller(context));
    requireMayRevoke(context, view, user, `revoking the credentials of ${user.name}`);
    const userId = user.id;
    await propose(
      context,
      serial === "" ? { type: "user.revoke", userId } : { type: "user.revoke-certificate", userId, serial: normalizeSerial(serial) },
      requestId,
    );
    return {};
  },

  DeleteUser: ({ user: text, requestId }, context) =>
    proposeOnce(context, requestId, (view) => {
      const user = findUser(view, text, requireUserCaller(context));
      if (!canRevoke(requireUserCaller(context), user))
        requireRole(context.identity, view, { right: "admin", scope: null, what: `deleting user ${user.name}` });
      return { type: "user.delete", userId: user.id };
    }),

  async CreateUserToken({ user: text, name, grants, allowedMethods, ttlMs, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    context.reauthenticate();
    const readAt = view.index;
    const user = findUser(view, text, requireUserCaller(context));
    requireSelfOrAdmin(context, view, user, `creating a token for ${user.name}`);
    if (!isValidName(name)) throw invalid("name", `expected ${NAME_RULE}`);
    const requested = applyGrantChanges({}, parseGrants(view, grants, false));
    const more = findExceededRole(requested, user.grants);
    if (more !== undefined) {
      throw invalid(
        "grants",
        `a token cannot have more permissions than its user; ${user.name} has ${formatGrants(user.grants)}`,
        "omit the roles to give the token the same permissions as its user",
      );
    }
    const unknown = allowedMethods.find((method) => !MUTATING_METHODS.includes(method));
    if (unknown !== undefined)
      throw invalid(
        "only",
        `expected methods that make changes, such as RestartVm, not ${JSON.stringify(unknown)}${didYouMean(unknown, MUTATING_METHODS)}`,
      );
    if (ttlMs !== 0 && (ttlMs < MIN_TOKEN_MS || ttlMs > MAX_TOKEN_MS))
      throw invalid("ttl_ms", `expected ${formatDuration(MIN_TOKEN_MS)} to ${formatDuration(MAX_TOKEN_MS)}`);
    const secret = Buffer.from(context.newSecret(32)).toString("base64url");
    const token = {
      name,
      secretHash: hashSecret(secret),
      // A token without roles inherits all of its user's roles, including future ones.
      grants: limitToVdcs(listAffectedScopes(requested).length === 0 ? { role: "admin" } : requested, computeVdcLimit(context, user.name)),
      ...(allowedMethods.length === 0 ? {} : { only: [...new Set(allowedMethods)].toSorted() }),
      createdAtMs: context.nowMs(),
      expiresAtMs: computeExpiryMs(context, ttlMs, DEFAULT_TOKEN_MS),
      createdBy: actorName(context.identity),
    };
    await propose(context, { type: "user.create-token", userId: user.id, token, readAt }, requestId);
    const after = context.store.view();
    const info = latestUser(context, user.id)?.tokens?.find((one) => one.name === name) ?? null;
    if (after.users.get(user.id)?.tokens.some((one) => one.secretHash === token.secretHash) !== true) {
      const hint = `revoke the token with \`roost user token delete ${name} --user ${user.name}\`, then create a new one`;
      throw conflict("secret-already-shown", `this request already created token ${name}, and its secret is shown only once`, hint);
    }
    return {
      token: formatApiToken(user.id, secret),
      info,
      caCertificate: after.cluster?.caCertificate ?? "",
      endpoints: listEndpoints(after, context.nodeId).filter(({ voter }) => voter),
    };
  },

  DeleteUserToken: ({ user: text, name, requestId }, context) =>
    proposeOnce(context, requestId, (view) => {
      const user = findUser(view, text, requireUserCaller(context));
      requireMayRevoke(context, view, user, `revoking a token that belongs to ${user.name}`);
      return { type: "user.delete-token", userId: user.id, name };
    }),
};
