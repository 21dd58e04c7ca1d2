/** Serves an image on this machine, as badly as a test wants it. */
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import type { Test } from "tap";

export const SIZE = 300_032;
/** A multiple of 512 bytes, as disks are. */
export const OLD = Buffer.alloc(SIZE, "old data, ");

/** A server of one file. Each answer takes a number from `cuts`: after so many bytes the connection breaks, or with `stalls` says nothing more. */
export async function serveImage(t: Test) {
  const site = {
    body: OLD,
    cuts: [] as number[],
    ranges: true,
    tags: true,
    ignoresIfRange: false,
    stalls: false,
    /** How the end of a response is marked. */
    framing: "length" as "length" | "chunked" | "close",
    asked: [] as (string | undefined)[],
    sent: () => {},
  };
  const answer = (request: IncomingMessage): { status: number; body: Buffer; headers: Record<string, string> } => {
    const tag = `"${createHash("sha256").update(site.body).digest("hex")}"`;
    const from = Number(/^bytes=(\d+)-$/.exec(request.headers.range ?? "")?.[1] ?? 0);
    const isRest = site.ranges && from > 0 && (site.ignoresIfRange || request.headers["if-range"] === (site.tags ? tag : undefined));
    const named: Record<string, string> = site.tags ? { etag: tag } : {};
    const headers = { ...named, "content-range": `bytes ${from}-${site.body.length - 1}/${site.body.length}` };
    if (!isRest) return { status: 200, body: site.body, headers: named };
    return from < site.body.length
      ? { status: 206, body: site.body.subarray(from), headers }
      : { status: 416, body: Buffer.alloc(0), headers: { "content-range": `bytes */${site.body.length}` } };
  };
  const server = createServer((request, response) => {
    site.asked.push(request.headers.range);
    if (request.url === "/moved") return void response.writeHead(302, { location: "/image" }).end();
    if (request.url !== "/image") return void response.writeHead(404).end();
    const { status, body, headers } = answer(request);
    const cut = site.cuts.shift();
    if (site.framing === "close")
      return void request.socket.end(Buffer.concat([Buffer.from("HTTP/1.0 200 OK\r\n\r\n"), site.body.subarray(0, cut)]));
    response.writeHead(status, site.framing === "length" ? { ...headers, "content-length": String(body.length) } : headers);
    if (cut === undefined) return void response.end(body);
    response.write(body.subarray(0, cut), () => {
      site.sent();
      if (!site.stalls) setImmediate(() => response.destroy());
    });
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  t.teardown(() => {
    server.closeAllConnections();
    server.close();
  });
  return { site, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/image` };
}
