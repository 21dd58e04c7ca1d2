/**
 * Browser consoles: the ConnectVm stream over a WebSocket. Binary messages carry console bytes, and text messages carry JSON such as
 * `{"status": "web on n1"}`. A WebSocket handshake has no body, so the browser presents a ticket that was issued after a permission check.
 */
import { on } from "node:events";
import type { IncomingMessage } from "node:http";
import type { Duplex } from "node:stream";
import { type WebSocket, WebSocketServer } from "ws";
import type { ApiDispatcher } from "../api/server.ts";
import { describeError, isRetryable } from "../base/errors.ts";
import type { ConnectVmRequest__Output, ConnectVmResponse } from "../gen/roost/v1/console.ts";
import { toCallInfo } from "./exchange.ts";
import { encodeRequest, getMethodTypes } from "../base/rpc/json.ts";
import { API_PREFIX } from "./routes.ts";

export const CONSOLE_PATH = `${API_PREFIX}/console`;

const METHOD = "/roost.v1.ConsoleService/ConnectVm";
/** WebSocket close codes. `later` means that a retry may succeed. */
const CLOSE_CODE = { well: 1000, later: 1013, refused: 4000 } as const;
const REAUTH_INTERVAL_MS = 1_000;
/** RFC 6455, section 5.5. */
const MAX_REASON_BYTES = 123;

const OPTIONS = { noServer: true, clientTracking: false, maxPayload: 256 * 1024, maxBufferedChunks: 1_024, closeTimeout: 2_000 };
const upgrader = new WebSocketServer(OPTIONS);

/** @param token the browser's session or API token */
export function serveConsole(
  calls: ApiDispatcher,
  request: IncomingMessage,
  { socket, head, token, ticket }: { socket: Duplex; head: Buffer; token: string | null; ticket: string },
): Promise<void> {
  const from = request.socket.remoteAddress ?? "";
  return new Promise((resolve) => {
    // `ws` answers an invalid handshake itself and closes the socket.
    socket.once("close", resolve);
    upgrader.handleUpgrade(request, socket, head, (browser) => resolve(relay(calls, browser, { token, from, ticket })));
  });
}

async function relay(
  calls: ApiDispatcher,
  browser: WebSocket,
  { token, from, ticket }: { token: string | null; from: string; ticket: string },
): Promise<void> {
  const method = calls.methods.get(METHOD);
  if (method?.kind !== "duplex") throw new Error(`unknown method ${METHOD}`);
  const gone = new AbortController();
  // After an illegal frame, `ws` closes the connection and delivers nothing more.
  browser.on("error", () => gone.abort()).once("close", () => gone.abort());
  const info = toCallInfo({ token, from, signal: gone.signal }, METHOD);
  // Applies backpressure while the guest is not reading its input.
  const messages = on(browser, "message", { close: ["close"], highWaterMark: 1 }) as AsyncIterableIterator<[Buffer]>;
  // A closed connection is noticed through `gone`, so a failed write needs no handling.
  const send = (message: Uint8Array | string): Promise<unknown> => new Promise((resolve) => browser.send(message, resolve));
  const requests = async function* (): AsyncGenerator<ConnectVmRequest__Output> {
    yield method.decode(
      Buffer.from(encodeRequest(getMethodTypes(METHOD).request, { target: { ticket } }, "body")),
    ) as ConnectVmRequest__Output;
    try {
      for await (const [data] of messages) if (data.length > 0) yield { target: null, data };
    } catch (thrown) {
      if (!gone.signal.aborted) throw thrown;
    }
  };
  let refused: unknown = null;
  let checks: NodeJS.Timeout | undefined;
  try {
    const { answers, check } = method.call(requests(), info);
    checks = setInterval(() => {
      try {
        check();
      } catch (thrown) {
        refused = thrown;
        gone.abort();
      }
    }, REAUTH_INTERVAL_MS);
    for await (const { status = "", data } of answers as AsyncIterable<ConnectVmResponse>) {
      if (status !== "" && status !== null) await send(JSON.stringify({ status }));
      if (data !== undefined && data !== null && data.length > 0) await send(data);
    }
  } catch (thrown) {
    refused ??= thrown;
  } finally {
    clearInterval(checks);
    // Discard further input, so that the browser's closing frame is read.
    await messages.return?.();
    browser.resume();
  }
  if (refused === null) return browser.close(CLOSE_CODE.well);
  const { fault } = calls.toCallerError(refused, info);
  const reason = Buffer.alloc(MAX_REASON_BYTES);
  // `write` never splits a character.
  browser.close(isRetryable(fault) ? CLOSE_CODE.later : CLOSE_CODE.refused, reason.subarray(0, reason.write(describeError(fault))));
}
