/** Users and their API tokens as the cluster keeps them. It keeps no secret of theirs, only hashes. */
import { objectSchema, list, number, optional, text, wholeNumber } from "../../base/schema.ts";
import type { View } from "../view.ts";
import { type Grants, grantsSchema, hasRole, intersectGrants } from "./rbac.ts";

export interface User {
  id: string;
  name: string;
  /** For people: who that is. Absent: nothing was said. */
  description?: string;
  grants: Grants;
  tokens: ApiToken[];
  /** Certificates and sessions that were made before this revision are refused. */
  credentialsSince: number;
  /** Serial numbers of single certificates that are refused, too. Absent: none. */
  revokedSerials?: string[];
  /** Issuer and subject of the identity provider at which he logs in, which also says what his roles are. Absent: the cluster does. */
  subject?: string;
  /** An argon2id hash, sealed. Absent: he has no password. */
  passwordHash?: string;
  /** Sessions that began before this revision have ended. Absent: none was ended. */
  sessionsSince?: number;
  /** The id of the one session that is exempt from `sessionsSince`, because it enabled two-factor authentication. */
  keptSession?: string;
  /** Absent: the password alone is enough to log in. */
  totp?: Totp;
  createdAtMs: number;
  /** An actor, such as `user:alice`. */
  createdBy: string;
  /** Wall clock. The row of a deleted user stays, so that his certificates are not good for the next user of that name. Absent: not deleted. */
  deletedAtMs?: number;
  revision: number;
}

/** The second factor for password logins (docs/design/030-second-factor.md). */
export interface Totp {
  /** In base32, sealed. */
  secret: string;
  /** The time step of the last accepted code. Only later steps are accepted. */
  lastStep: number;
  /** SHA-256 in hex of each unused recovery code. */
  recoveryHashes: string[];
}

export const totpSchema = objectSchema<Totp>({ secret: text, lastStep: wholeNumber, recoveryHashes: list(text) });

export interface ApiToken {
  /** Of its user's own choice; no other token of his has it. */
  name: string;
  /** SHA-256 in hex of its secret, which has 256 random bits. */
  secretHash: string;
  /** At most these; never more than its user has at the time of the call. */
  grants: Grants;
  /** Of the methods that change something it may call only these, such as `RestartVm`. Absent: all that its grants allow. */
  only?: string[];
  createdAtMs: number;
  expiresAtMs: number;
  createdBy: string;
}

/** A session whose user logged out. It is recorded until it would have expired. */
export interface RevokedSession {
  /** The actor who ended it, such as `user:alice`. */
  by: string;
  /** Wall clock, ms. */
  endsMs: number;
}

export const apiTokenSchema = objectSchema<ApiToken>({
  name: text,
  secretHash: text,
  grants: grantsSchema,
  only: optional(list(text)),
  createdAtMs: number,
  expiresAtMs: number,
  createdBy: text,
});

export const USER_LIMITS = {
  users: 10_000,
  tokensPerUser: 100,
  revokedSerials: 100,
  endedSessionsPerUser: 200,
  vdcs: 200,
  descriptionLength: 200,
} as const;

const USER_NAME = /^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$/;
export const USER_NAME_RULE = "1 to 64 letters, digits, dots, dashes, underscores or @, starting with a letter or digit";

/** Root on a node is `root@NODE` without being a user of the cluster. */
const ROOT_PREFIX = "root@";

export function isUserName(name: string): boolean {
  return USER_NAME.test(name) && !isRoot(name);
}

export function isRoot(name: string): boolean {
  return name.startsWith(ROOT_PREFIX);
}

export function rootUserName(nodeName: string): string {
  return ROOT_PREFIX + nodeName;
}

export function isActive({ deletedAtMs }: User): boolean {
  return deletedAtMs === undefined;
}

/** The user with this name; undefined if there is none any more. */
export function findUserByName({ users, userIdByName }: Pick<View, "users" | "userIdByName">, name: string): User | undefined {
  const user = users?.get(userIdByName?.get(name) ?? "");
  return user !== undefined && isActive(user) ? user : undefined;
}

/** Those who may give a role there, by name. */
export function listAdmins(users: Iterable<User>, vdc: string | null): string[] {
  return [...users]
    .filter((user) => isActive(user) && hasRole(user.grants, "admin", vdc))
    .map(({ name }) => name)
    .toSorted();
}

/** What a token allows now. */
export function tokenGrants(user: User, token: ApiToken): Grants {
  return intersectGrants(user.grants, token.grants);
}
