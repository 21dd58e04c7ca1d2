/**
 * Moves a browser's session to another node, because cookies are per host. The web UI fetches the links in advance, so they work after its node
 * has failed. A ticket yields the same session, not a new one, so its expiry, age and revocation carry over (docs/design/access.md).
 */
import { createHmac, createSecretKey, type KeyObject } from "node:crypto";
import { denied, invalid, precondition } from "../../base/errors.ts";
import { webOrigin } from "../../base/host-port.ts";
import { listNodes } from "../../model/node/choose.ts";
import type { View } from "../../model/view.ts";
import { auditLogin } from "../auth/audit-notes.ts";
import { resumeSession } from "../auth/authenticate.ts";
import { encodeSession, parseSessionId, sessionKey, signValue, verifySigned } from "../auth/session.ts";
import { requireUserCaller } from "../auth/user-admin.ts";
import { type ApiHandlers, type CallContext, readState } from "../context.ts";
import { requireVoter } from "./login.ts";

const TICKET_TTL_MS = 15 * 60_000;
/** Bounds the memory for used tickets. It applies per user, so that nobody can block the handovers of others. */
const MAX_USED_TICKETS = 50;

interface Ticket {
  id: string;
  sessionId: string;
  /** The only node that accepts it, and therefore the only one that has to remember its use. */
  nodeId: string;
  issuedAtMs: number;
}

/** For each username, when each used ticket expires, by its id. */
const usedTicketsByUser = new Map<string, Map<string, number>>();

/** A separate key, so that no other signed value passes as a ticket. */
function ticketKey(context: CallContext, view: View): KeyObject {
  return createSecretKey(createHmac("sha256", sessionKey(context.vault, view)).update("handover").digest());
}

/** Returns false if the ticket may have been used before. */
function markUsed({ id, issuedAtMs }: Ticket, user: string, nowMs: number): boolean {
  const usedTickets = usedTicketsByUser.get(user) ?? new Map<string, number>();
  usedTicketsByUser.set(user, usedTickets);
  for (const [other, expiresAtMs] of usedTickets) if (expiresAtMs <= nowMs) usedTickets.delete(other);
  // This process does not know which tickets were used before it started.
  if (issuedAtMs < performance.timeOrigin || usedTickets.has(id) || usedTickets.size >= MAX_USED_TICKETS) return false;
  usedTickets.set(id, issuedAtMs + TICKET_TTL_MS);
  return true;
}

export const handoverMethods: ApiHandlers<"UserService", "CreateHandoverLinks" | "UseHandoverTicket"> = {
  async CreateHandoverLinks(_request, context) {
    const { view } = await readState(context, "CONSISTENCY_STALE");
    const { sessionId } = requireUserCaller(context);
    if (sessionId === undefined)
      throw precondition(
        "no-session",
        "this request was authenticated with a certificate, so there is no login session to transfer to another node",
      );
    // Other nodes are not trusted with sessions.
    const others = listNodes(view.nodes.values(), { state: "responsive", role: "voter", where: ({ id }) => id !== context.nodeId });
    const issuedAtMs = context.nowMs();
    const key = ticketKey(context, view);
    const links = others.map(({ id: nodeId, name, apiAddress }) => {
      const ticket: Ticket = { id: context.newId(), sessionId, nodeId, issuedAtMs };
      return { node: name, url: webOrigin(apiAddress), ticket: signValue(ticket, issuedAtMs + TICKET_TTL_MS, key) };
    });
    return { links, expiresAtMs: issuedAtMs + TICKET_TTL_MS };
  },

  async UseHandoverTicket({ ticket: text }, context) {
    if (text === "") throw invalid("ticket", "is required");
    const { view } = await readState(context, "CONSISTENCY_STALE");
    requireVoter(context, view);
    const nowMs = context.nowMs();
    const ticket = verifySigned(text, nowMs, ticketKey(context, view)) as Ticket | null;
    if (ticket?.nodeId !== context.nodeId) throw denied("invalid-ticket", "the ticket has expired or is not for this node", "log in again");
    const session = parseSessionId(ticket.sessionId);
    const { name, endsMs } = resumeSession(session, view, nowMs);
    if (session === null || !markUsed(ticket, name, nowMs)) throw denied("ticket-revoked", "the ticket is no longer valid", "log in again");
    auditLogin(context, name);
    return { session: encodeSession(session, sessionKey(context.vault, view)), expiresAtMs: endsMs };
  },
};
