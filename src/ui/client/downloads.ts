/** A link to the API carries no header, so it gets a ticket in place of the session's key when it is clicked. */
import { runInBackground } from "../../base/failures.ts";
import { SESSION_TICKET_PARAM } from "../../model/access/session-key.ts";
import { type ApiError, send, toApiError } from "./api.ts";
import { inDatacenter } from "./datacenter.ts";

export function interceptDownloads(onFailure: (error: ApiError) => void): void {
  addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    if (link?.origin !== location.origin || !link.pathname.startsWith("/v1/") || event.defaultPrevented) return;
    event.preventDefault();
    runInBackground(
      "starting a download",
      download(link).catch((error: unknown) => onFailure(toApiError(error))),
    );
  });
}

async function download(link: HTMLAnchorElement): Promise<void> {
  const url = new URL(inDatacenter(link.href));
  const { ticket } = await send<{ ticket: string }>("POST", "/session/tickets", { path: url.pathname });
  url.searchParams.set(SESSION_TICKET_PARAM, ticket);
  // Outside the document, so that its click is not intercepted again.
  Object.assign(link.cloneNode() as HTMLAnchorElement, { href: url.href }).click();
}
