/** Requests to a server in a guest. The guest may be hostile, so time and size are limited, redirects are not followed, and its text is never quoted. */
import { get, type IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { Duplex, type Readable } from "node:stream";
import { abortable } from "../base/async/timeout.ts";
import { precondition, RoostError } from "../base/errors.ts";
import { markHandled } from "../base/failures.ts";
import { formatDuration } from "../base/units.ts";
import { MAX_LOAD } from "../model/service/scaling.ts";

const MAX_HEADER_BYTES = 8_192;
const MAX_BODY_BYTES = 256;

export interface GuestRequest {
  connect: () => Promise<Socket>;
  /** For an HTTP GET. Empty: plain TCP. */
  path: string;
  /** For the whole exchange. */
  timeoutMs: number;
}

/** Throws unless the guest accepts the connection and, with a path, responds with a status from 200 to `maxStatus`. */
export async function requireGuestSuccess(request: GuestRequest, maxStatus: number): Promise<void> {
  await exchange(request, maxStatus, async () => {});
}

/** Returns the non-negative decimal number that the guest sends as the body. */
export async function readGuestNumber(request: GuestRequest): Promise<number> {
  return await exchange(request, 200, async (body) => {
    let text = "";
    for await (const chunk of body as AsyncIterable<Buffer>) {
      text += chunk.toString("latin1");
      if (text.length > MAX_BODY_BYTES) throw precondition("probe-invalid-response", `the response is longer than ${MAX_BODY_BYTES} bytes`);
    }
    if (!/^\d+(\.\d+)?$/.test(text.trim()) || Number(text) > MAX_LOAD)
      throw precondition("probe-invalid-response", `the response is not a number from 0 to ${MAX_LOAD}`);
    return Number(text);
  });
}

async function exchange<T>(
  { connect, path, timeoutMs }: GuestRequest,
  maxStatus: number,
  read: (body: Readable) => Promise<T>,
): Promise<T> {
  const signal = AbortSignal.timeout(timeoutMs);
  const connecting = connect();
  try {
    return await abortable(
      connecting.then(async (socket) => {
        if (path === "") return await read(socket);
        const response = await sendGet(socket, path);
        const status = response.statusCode ?? 0;
        if (status < 200 || status > maxStatus) throw precondition("probe-status", `the response has status ${status}`);
        return await read(response);
      }),
      signal,
    );
  } catch (thrown) {
    if (thrown instanceof RoostError) throw thrown;
    if (signal.aborted) throw precondition("probe-timeout", `no response within ${formatDuration(timeoutMs)}`);
    throw precondition(
      "probe-invalid-response",
      `the response is incomplete or invalid (${(thrown as NodeJS.ErrnoException).code ?? "unknown error"})`,
    );
  } finally {
    // This also closes a connection that opens after the timeout.
    markHandled(connecting.then((socket) => socket.destroy()));
  }
}

function sendGet(socket: Socket, path: string): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const target = { host: socket.remoteAddress, port: socket.remotePort, path, headers: { "user-agent": "roost" } };
    // Node rejects a socket on which data is already waiting, but a minimal server such as `nc -l` responds without reading the request.
    const createConnection = (): Duplex => Duplex.from({ readable: socket, writable: socket } as unknown as Duplex);
    get({ ...target, createConnection, maxHeaderSize: MAX_HEADER_BYTES }, resolve)
      .on("error", reject)
      // An endless series of 1xx responses would keep the parser busy until the timeout.
      .once("information", () => socket.destroy());
  });
}
