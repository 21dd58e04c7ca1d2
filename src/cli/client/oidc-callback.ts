/** Listens on this machine for the browser that the identity provider sends back after a login (RFC 8252, section 7.3). */
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";

export interface OAuthCallback {
  /** Where the provider has to send the browser. */
  redirectUri: string;
  /** The whole URL that the browser came with. */
  url: Promise<string>;
  close: () => void;
}

export async function listenForCallback(): Promise<OAuthCallback> {
  const server = createServer();
  await new Promise<void>((resolve, reject) => {
    server.once("error", reject);
    server.listen(0, "127.0.0.1", resolve);
  });
  const own = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const url = new Promise<string>((resolve) => {
    server.on("request", (request, response) => {
      const isIt = request.url?.startsWith("/done?") === true;
      response.writeHead(isIt ? 200 : 404, { "content-type": "text/plain; charset=utf-8", connection: "close" });
      response.end(isIt ? "roost goes on in your terminal. You can close this page.\n" : "");
      if (isIt) resolve(own + (request.url ?? ""));
    });
  });
  return { redirectUri: `${own}/done`, url, close: () => void server.close() };
}
