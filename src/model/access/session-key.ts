/** How the web UI and the server exchange the key that a session cookie is encrypted with (src/web/session-key.ts). */

/** In the response to a login, and in every later request. Also its name in the origin's storage. */
export const SESSION_KEY_HEADER = "roost-session-key";
/** Followed by the key, as the subprotocol of a WebSocket. */
export const SESSION_KEY_PROTOCOL = `${SESSION_KEY_HEADER}.`;
/** In the query of a download. */
export const SESSION_TICKET_PARAM = "sessionTicket";
