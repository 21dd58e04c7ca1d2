/** The port for browsers and REST over a test cluster, and a client of it. */
import { request as httpsRequest, type RequestOptions } from "node:https";
import type { IncomingMessage } from "node:http";
import type tap from "tap";
import type { Identity } from "../../../src/api/auth/authenticate.ts";
import { userService } from "../../../src/api/access/user.ts";
import { createWebServer, type WebOptions } from "../../../src/web/server.ts";
import type { TestCluster } from "../api/cluster.ts";
import { serveWithVdc } from "../api/tls-server.ts";
import { SESSION_KEY_HEADER } from "../../../src/model/access/session-key.ts";
import { decrypt } from "../../../src/web/session-key.ts";

export interface WebResponse {
  status: number;
  headers: IncomingMessage["headers"];
  /** Parsed, if it is JSON. */
  body: unknown;
}

export interface TestWebServer {
  cluster: TestCluster;
  port: number;
  ca: string;
  open: (verb: string, path: string, headers?: Record<string, string>, body?: unknown) => Promise<IncomingMessage>;
  call: (verb: string, path: string, headers?: Record<string, string>, body?: unknown) => Promise<WebResponse>;
  /** Logs in by a link, as a browser does; root of the node by default. Returns the cookie. */
  login: (identity?: Identity) => Promise<string>;
}

/** The key that came with each cookie. A browser has it in the origin's storage. */
const sessionKeys = new Map<string, string>();

/** Adds the key of the first cookie, as the web UI does, unless the headers have one. */
export function withSessionKey<T extends { cookie?: string }>(headers: T): T {
  const key = sessionKeys.get(headers.cookie?.split("; ")[0] ?? "");
  return key === undefined ? headers : { [SESSION_KEY_HEADER]: key, ...headers };
}

/** The session in a cookie. */
export function openCookie(cookie: string | null): string {
  return decrypt(cookie!.split("=")[1]!, sessionKeys.get(cookie!)!)!;
}

export async function startTestWeb(
  t: Pick<typeof tap, "teardown">,
  cluster: TestCluster,
  options: Partial<WebOptions> = {},
): Promise<TestWebServer> {
  const api = await serveWithVdc(t, cluster);
  const identity = await cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! });
  const web = createWebServer(api.calls, { identity, proxyTargets: () => null, ...options });
  t.teardown(() => web.close());
  const port = await web.listenAt(["127.0.0.1:0"]);
  const open: TestWebServer["open"] = (method, path, headers = {}, body) =>
    new Promise((resolve, reject) => {
      const options: RequestOptions = {
        host: "127.0.0.1",
        port,
        method,
        path,
        headers: withSessionKey(headers),
        ca: identity.ca,
        agent: false,
      };
      const request = httpsRequest(options, (response) => {
        const { "set-cookie": [cookie = ""] = [], [SESSION_KEY_HEADER]: key } = response.headers;
        if (typeof key === "string") sessionKeys.set(cookie.split(";")[0]!, key);
        resolve(response);
      });
      request.on("error", reject);
      request.end(body === undefined || body instanceof Uint8Array ? body : JSON.stringify(body));
    });
  const call: TestWebServer["call"] = async (...asked) => {
    const response = await open(...asked);
    const parts: Buffer[] = [];
    for await (const part of response as AsyncIterable<Buffer>) parts.push(part);
    const text = Buffer.concat(parts).toString("utf8");
    const isJson = text !== "" && /json/.test(response.headers["content-type"] ?? "");
    return { status: response.statusCode ?? 0, headers: response.headers, body: isJson ? (JSON.parse(text) as unknown) : text };
  };
  return {
    cluster,
    port,
    ca: identity.ca,
    open,
    call,
    async login(as) {
      const { url } = await userService.CreateLoginLink({}, cluster.as(as));
      const { headers } = await call("GET", new URL(url ?? "").pathname);
      return headers["set-cookie"]?.[0]?.split(";")[0] ?? "";
    },
  };
}
