/** Serves the web UI from source, and proxies all other requests to a node. */
import { once } from "node:events";
import { type ClientRequest, createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { request } from "node:https";
import { type Duplex, pipeline } from "node:stream";
import { contentType, resolveAssetPath } from "../src/web/ui-assets.ts";

/** @param build is called again for each page that the browser loads */
export async function serveFromSource(node: URL, port: number, build: () => Promise<Map<string, Buffer>>): Promise<Server> {
  let built = build();
  const server = createServer((incoming, response) => {
    const path = incoming.url?.split("?")[0] ?? "/";
    if (/^\/(v1|session|login|metrics)\b/.test(path)) return proxyRequest(node, incoming, response);
    if (!/\.(js|css|svg)$/.test(path)) built = build();
    built.then(
      (files) => {
        const name = resolveAssetPath(files, path);
        response.setHeader("content-type", contentType(name)).end(files.get(name));
      },
      (error: unknown) => response.writeHead(500).end(String(error)),
    );
  });
  server.on("upgrade", (incoming, socket) => proxyWebSocket(node, incoming, socket));
  await once(server.listen(port, "localhost"), "listening");
  return server;
}

function repeatRequest({ origin, host, hostname, port }: URL, { method, url: path, headers }: IncomingMessage): ClientRequest {
  const rewritten = { ...headers, host, ...(headers.origin !== undefined && { origin }) };
  // The certificate comes from the lab's own CA, and this proxy is only for development.
  return request({ hostname, port, method, path, headers: rewritten, rejectUnauthorized: false });
}

function proxyRequest(node: URL, incoming: IncomingMessage, response: ServerResponse): void {
  const call = repeatRequest(node, incoming);
  call.on("response", (answer) => answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers)));
  call.on("error", (error) => (response.headersSent ? response.destroy() : response.writeHead(502).end(error.message)));
  response.on("close", () => call.destroy());
  incoming.pipe(call);
}

function proxyWebSocket(node: URL, incoming: IncomingMessage, socket: Duplex): void {
  const call = repeatRequest(node, incoming);
  call.on("upgrade", ({ headers }, upstream, head) => {
    const lines = Object.entries(headers).map(([name, value]) => `${name}: ${String(value)}\r\n`);
    socket.write(`HTTP/1.1 101 Switching Protocols\r\n${lines.join("")}\r\n`);
    socket.write(head);
    pipeline(socket, upstream, socket, () => upstream.destroy());
  });
  for (const event of ["response", "error"]) call.on(event, () => socket.destroy());
  socket.on("error", () => call.destroy());
  call.end();
}
