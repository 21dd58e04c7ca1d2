/** Single-use links that log a CLI user into the web UI. Only the issuing node knows a link, so it needs no quorum. */
import { denied, invalid } from "../../base/errors.ts";
import { findUserByName, isActive, rootUserName } from "../../model/access/user.ts";
import type { View } from "../../model/view.ts";
import { computeSignedLimit, isShortLived, requireUserCaller } from "../auth/user-admin.ts";
import { RECENT_LOGIN_MS } from "../auth/authenticate.ts";
import { type ApiHandlers, readState } from "../context.ts";
import { type Session, sessionTtlMs } from "../auth/session.ts";
import { newSession, requireVoter } from "./login.ts";
import { webOrigin } from "../../base/host-port.ts";
import { requireStrongAuth } from "../auth/authorize.ts";

const LINK_TTL_MS = 60_000;
const CODE_BYTES = 32;
/** Bounds the memory that callers can occupy. */
const MAX_LINKS = 1_000;

interface Link {
  name: string;
  of: Session["of"];
  /** Expiry of the link, and of the session that it starts, in wall-clock ms. */
  endsMs: number;
  sessionEndsMs: number;
  /** The state revision when the link was created. Any later revocation invalidates the session. */
  revision: number;
  limitedTo: Session["limitedTo"];
}

/** Keyed by code, oldest first. */
const links = new Map<string, Link>();

function sessionOwner(view: View, name: string): Session["of"] {
  const user = findUserByName(view, name);
  if (user !== undefined && isActive(user)) return { userId: user.id, byLink: true };
  const node = [...view.nodes.values()].find((one) => rootUserName(one.name) === name);
  // The caller has a certificate but no user, because the cluster has no users yet.
  return node === undefined ? { name } : { rootOf: node.id };
}

export const loginLinkMethods: ApiHandlers<"UserService", "CreateLoginLink" | "UseLoginLink"> = {
  async CreateLoginLink(_request, context) {
    const { view } = await readState(context, "CONSISTENCY_STALE");
    requireVoter(context, view);
    context.reauthenticate();
    const caller = requireUserCaller(context);
    const { name, endsMs: shownEndsMs } = caller;
    const endsMs = context.nowMs() + LINK_TTL_MS;
    const of = sessionOwner(view, name);
    // Without a user to revoke, a session that a stolen one had started could not be ended.
    if (!("userId" in of)) requireStrongAuth(caller, "creating a login link", "certificate");
    // A shortened session counts as an old one, so it cannot grant lasting access either.
    const lastsMs = sessionTtlMs(of) - (isShortLived(context) ? 2 * RECENT_LOGIN_MS : 0);
    // This also applies after a password login. Otherwise an old session could renew itself.
    const sessionEndsMs = Math.min(context.nowMs() + lastsMs, shownEndsMs);
    const link = { name, of, endsMs, sessionEndsMs, revision: view.index, limitedTo: computeSignedLimit(context, view, name) };
    const code = Buffer.from(context.newSecret(CODE_BYTES)).toString("base64url");
    links.set(code, link);
    const [oldest] = links.keys();
    if (links.size > MAX_LINKS && oldest !== undefined) links.delete(oldest);
    return { url: `${webOrigin(view.nodes.get(context.nodeId)?.apiAddress ?? "")}/login/${code}`, expiresAtMs: endsMs };
  },

  async UseLoginLink({ code }, context) {
    if (code === "") throw invalid("code", "expected the code from a login link");
    const { view } = await readState(context, "CONSISTENCY_STALE");
    requireVoter(context, view);
    const link = links.get(code);
    links.delete(code);
    if (link === undefined || link.endsMs <= context.nowMs())
      throw denied("invalid-login-link", "this login link was already used or is more than a minute old", "get a new link with `roost ui`");
    return newSession(context, view, { ...link, endsMs: link.sessionEndsMs });
  },
};
