/** Carries the session to another node when the serving one fails (docs/design/access.md). */
import { signal } from "@preact/signals";
import { ignore } from "../../base/failures.ts";
import type { CreateHandoverLinksResponse__Output, HandoverLink__Output } from "../../gen/roost/v1/user.ts";
import { navigate } from "../router.ts";
import { send } from "./api.ts";
import { isLive, link } from "./event-stream.ts";
import { datacenter } from "./datacenter.ts";

/** Browsers do not send the fragment, so the ticket appears in no proxy's log. */
const FRAGMENT = "#handover=";
/** Far shorter than a ticket's lifetime, so most of that is left when the node fails. */
export const HANDOVER_REFRESH_MS = 60_000;

/** The other voters, as of the last time the serving node responded. */
export const handoverLinks = signal<readonly HandoverLink__Output[]>([]);

export async function loadHandoverLinks(): Promise<void> {
  // The links would lead to the nodes of the other datacenter.
  if (!link.peek().connected || datacenter !== "") return;
  const { links } = await send<CreateHandoverLinksResponse__Output>("POST", "/handover-links", {});
  // A node that is cut off may consider all others unreachable, which is when their links are needed most.
  if (isLive.peek() || links.length > 0) handoverLinks.value = links;
}

/** Opens the current page on another node. */
export function continueOn({ url, ticket }: HandoverLink__Output): void {
  location.assign(url + location.pathname + location.search + FRAGMENT + ticket);
}

/** Exchanges the ticket in the URL, if any, for a session cookie. If that fails, the user gets the login page. */
export async function acceptHandover(): Promise<void> {
  if (!location.hash.startsWith(FRAGMENT)) return;
  const ticket = location.hash.slice(FRAGMENT.length);
  navigate(location.origin + location.pathname + location.search, true);
  await send("POST", "/session", { ticket }).catch(ignore("ApiError"));
}
