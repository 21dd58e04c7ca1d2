import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import t, { type Test } from "tap";
import { type GuestRequest, readGuestNumber, requireGuestSuccess } from "../../src/network/guest-request.ts";

/** `closed` resolves once the node has hung up. */
async function serve(t: Test, respond: (socket: Socket) => void, path = "/", timeoutMs = 20_000) {
  const closed = Promise.withResolvers<void>();
  const server = createServer((socket) =>
    respond(
      socket
        .on("error", () => {})
        .on("close", () => closed.resolve())
        .resume(),
    ),
  );
  t.teardown(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const dial = async (): Promise<Socket> => {
    const socket = connect((server.address() as AddressInfo).port, "127.0.0.1").on("error", () => {});
    await once(socket, "connect");
    return socket;
  };
  return { connect: dial, path, timeoutMs, closed: closed.promise } satisfies GuestRequest & { closed: unknown };
}

const http =
  (status: number, body = "") =>
  (socket: Socket) =>
    void socket.end(`HTTP/1.0 ${status} X\r\nLocation: http://192.0.2.1/\r\n\r\n${body}`);

function flood(first: string, repeated: string): (socket: Socket) => void {
  return (socket) => {
    const write = (error?: Error | null): void =>
      void (error ?? socket.write(repeated.repeat(100), (failed) => setImmediate(write, failed)));
    socket.write(first, write);
  };
}

t.test("an HTTP check passes only up to the allowed status", async (t) => {
  await requireGuestSuccess(await serve(t, () => {}, ""), 200);
  await requireGuestSuccess(await serve(t, http(302)), 399);
  await t.rejects(requireGuestSuccess(await serve(t, http(302)), 200), { message: "the response has status 302" });
  await t.rejects(requireGuestSuccess(await serve(t, http(503)), 399), { message: "the response has status 503" });
});

t.test("a metric response must be a plain non-negative number", async (t) => {
  t.equal(await readGuestNumber(await serve(t, http(200, " 12.5\n"))), 12.5);
  for (const body of ["", "-1", "NaN", "1e999", "0x10", "1 2", "9".repeat(20), "\u001b[2J"])
    await t.rejects(readGuestNumber(await serve(t, http(200, body))), { message: /^the response is not a number from 0 to \d+$/ }, body);
});

t.test("a hostile guest costs a bounded amount, and its connection is closed", async (t) => {
  const cases: [respond: (socket: Socket) => void, message: RegExp, timeoutMs?: number][] = [
    [() => {}, /^no response within/, 100],
    [(socket) => void socket.write("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n1"), /^no response within/, 100],
    [flood("HTTP/1.0 200 OK\r\n\r\n", "1"), /longer than 256 bytes/],
    [flood("HTTP/1.1 200 OK\r\n", "a: b\r\n"), /HEADER_OVERFLOW/],
    [flood("", "HTTP/1.1 100 Continue\r\n\r\n"), /incomplete or invalid/],
    [(socket) => void socket.write("HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n"), /./, 500],
    [(socket) => void socket.end("SSH-2.0\r\n"), /incomplete or invalid/],
    [(socket) => void socket.resetAndDestroy(), /incomplete or invalid/],
  ];
  for (const [respond, message, timeoutMs] of cases) {
    const request = await serve(t, respond, "/", timeoutMs);
    await t.rejects(readGuestNumber(request), { message });
    await request.closed;
  }
});
