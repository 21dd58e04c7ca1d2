/** Sessions are signed with a key that only voters hold, so a login writes nothing and every voter can verify it. */
import { createHmac, createSecretKey, hkdfSync, type KeyObject, timingSafeEqual } from "node:crypto";
import { unavailable } from "../../base/errors.ts";
import { HOUR_MS } from "../../base/units.ts";
import type { Vault } from "../../cluster/secrets/vault.ts";
import type { View } from "../../model/view.ts";

export interface Session {
  /**
   * The ID of the user, or of the node for its root; just a name if the cluster had no users when the session started. `byLink`: the user
   * authenticated with a certificate or session instead of a password.
   */
  of: { userId: string; byLink?: true } | { rootOf: string } | { name: string };
  /** The state revision at login. Any later revocation invalidates the session. */
  revision: number;
  /** Wall clock, ms. */
  endsMs: number;
  /** For a session from a link: the IDs of the vdcs that the identity which requested the link was limited to. */
  limitedTo?: readonly string[] | undefined;
}

/** Session lifetime in ms. Sessions without a user, such as root's, cannot be revoked all at once, so they are short. */
export function sessionTtlMs(of: Session["of"]): number {
  return "userId" in of ? 12 * HOUR_MS : 2 * HOUR_MS;
}

/** Wall-clock ms of the last authentication. A session shortened to its credential's expiry appears older than it is. */
export function sessionStartMs({ of, endsMs }: Session): number {
  return endsMs - sessionTtlMs(of);
}

const PREFIX = "roost-session";

export function isSessionToken(token: string): boolean {
  return token.startsWith(`${PREFIX}.`);
}

/** Signs a value that the client holds between two calls. It is valid until `endsMs`. */
export function signValue(value: object, endsMs: number, key: KeyObject): string {
  return appendSignature(`roost-signed.${Buffer.from(JSON.stringify(value)).toString("base64url")}.${endsMs}`, key);
}

/** Returns null unless a voter signed the text and it has not expired. */
export function verifySigned(text: string, nowMs: number, key: KeyObject): unknown {
  const [, value, endsMs] = /^roost-signed\.([A-Za-z0-9_-]+)\.(\d{1,16})$/.exec(verifiedPayload(text, key)) ?? [];
  if (value === undefined || Number(endsMs) <= nowMs) return null;
  return JSON.parse(Buffer.from(value, "base64url").toString("utf8"));
}

export function encodeSession(session: Session, key: KeyObject): string {
  return appendSignature(`${PREFIX}.${identifySession(session)}`, key);
}

/** What the signature covers. An ended session is recorded under this id, which gives no access by itself. */
export function identifySession({ of, revision, endsMs, limitedTo }: Session): string {
  return `${formatOwner(of)}.${revision}.${endsMs}${limitedTo === undefined ? "" : `~${limitedTo.join("~")}`}`;
}

function formatOwner(of: Session["of"]): string {
  if ("rootOf" in of) return `root@${of.rootOf}`;
  if ("name" in of) return `name@${Buffer.from(of.name).toString("base64url")}`;
  return `${of.byLink === true ? "link@" : ""}${of.userId}`;
}

/** Returns null unless a voter of this cluster issued the token. Does not check whether the session is still valid. */
export function decodeSession(token: string, key: KeyObject): Session | null {
  const payload = verifiedPayload(token, key);
  return isSessionToken(payload) ? parseSessionId(payload.slice(PREFIX.length + 1)) : null;
}

/** The inverse of `identifySession`. */
export function parseSessionId(id: string): Session | null {
  const parts = /^(root@|name@|link@|)([A-Za-z0-9_-]{1,344})\.(\d{1,16})\.(\d{1,16})(?:~(.*))?$/.exec(id);
  if (parts === null) return null;
  const [, kind = "", who = "", revision, endsMs, vdcs] = parts;
  return { of: parseOwner(kind, who), revision: Number(revision), endsMs: Number(endsMs), limitedTo: vdcs?.split("~") };
}

function parseOwner(kind: string, who: string): Session["of"] {
  if (kind === "root@") return { rootOf: who };
  if (kind === "name@") return { name: Buffer.from(who, "base64url").toString("utf8") };
  return kind === "link@" ? { userId: who, byLink: true } : { userId: who };
}

function appendSignature(payload: string, key: KeyObject): string {
  return `${payload}.${computeSignature(payload, key).toString("base64url")}`;
}

/** Returns the payload, or an empty string if the signature does not match the key. */
function verifiedPayload(text: string, key: KeyObject): string {
  const [, payload = "", signed = ""] = /^(.+)\.([A-Za-z0-9_-]{43})$/.exec(text) ?? [];
  return payload !== "" && timingSafeEqual(Buffer.from(signed, "base64url"), computeSignature(payload, key)) ? payload : "";
}

function computeSignature(payload: string, key: KeyObject): Buffer {
  return createHmac("sha256", key).update(payload).digest();
}

/** The most recent key, and the CA key that it was derived from. Node signs several times as fast with a `KeyObject` as with bytes. */
let cachedKey: { caKey: string; key: KeyObject } | null = null;

/** Derived from the CA's private key, so CA rotation ends all sessions. Throws `precondition` on a non-voter, which lacks that key. */
export function sessionKey(vault: Vault, view: View): KeyObject {
  const { cluster } = view;
  if (cluster === null) throw unavailable("state-not-loaded", "this node has not loaded the cluster state yet");
  if (cachedKey?.caKey !== cluster.caKey) {
    const { keyPem } = vault.ca(view, cluster);
    cachedKey = { caKey: cluster.caKey, key: createSecretKey(Buffer.from(hkdfSync("sha256", keyPem, "", "roost sessions", 32))) };
  }
  return cachedKey.key;
}
