/** Tests a link of the storage network with TCP on one of Ceph's ports, so that it meets the same firewalls and MTU as Ceph does. */
import { once } from "node:events";
import { connect, createServer, type Server, type Socket } from "node:net";
import { ANY_ERROR, ignore } from "../../base/failures.ts";
import { DAEMON_PORTS } from "../../model/ceph/ceph.ts";

export interface LinkProbe {
  state: "up" | "down" | "drops-large-packets";
  /** A packet had to be sent again. */
  hasLoss: boolean;
}

/** No daemon gets as far as the last port of the range. */
const PORT = DAEMON_PORTS.last;
const TIMEOUT_MS = 1_500;
/** Opened at the same moment. A delay of either host slows all of them, and a lost packet only one. */
const CONNECTIONS = 4;
/** Linux repeats a SYN after a second. */
const RETRANSMIT_MS = 900;
/** Two jumbo frames. */
const LARGE_BYTES = 18_000;
const ECHO = { lifetimeMs: 5_000, maxConnections: 512, backlog: 4_096 };

export async function probeLink(host: string): Promise<LinkProbe> {
  const sockets = Array.from({ length: CONNECTIONS }, () => connect({ host, port: PORT, noDelay: true }));
  // The steps below see an error as a rejection, or as a connection that is no longer open.
  for (const socket of sockets) socket.on("error", () => socket.destroy());
  try {
    const answeredMs = await Promise.all(sockets.map(waitForAnswer));
    const firstMs = Math.min(...answeredMs);
    if (firstMs === Infinity) return { state: "down", hasLoss: false };
    const hasLoss = Math.max(...answeredMs) - firstMs > RETRANSMIT_MS;
    const [open, witness] = sockets.filter(({ readyState }) => readyState === "open");
    const dropsLarge = open !== undefined && witness !== undefined && (await dropsLargePackets(open, witness));
    return { state: dropsLarge ? "drops-large-packets" : "up", hasLoss };
  } finally {
    for (const socket of sockets) socket.destroy();
  }
}

/** An agent that is restarting or busy echoes nothing, which says nothing about the link. So it must echo a small packet before and after. */
async function dropsLargePackets(socket: Socket, witness: Socket): Promise<boolean> {
  if ((await sendForEcho(socket, 1)) !== "echoed" || (await sendForEcho(socket, LARGE_BYTES)) !== "lost") return false;
  return (await sendForEcho(witness, 1)) === "echoed" && socket.bytesRead <= LARGE_BYTES;
}

/** Resolves to the monotonic time in ms at which the other host's kernel accepted or refused the connection, or else to Infinity. */
async function waitForAnswer(socket: Socket): Promise<number> {
  const connected = once(socket, "connect", { signal: AbortSignal.timeout(TIMEOUT_MS) });
  return await connected
    .catch(ignore("ECONNREFUSED"))
    .then(() => performance.now())
    .catch(ignore(ANY_ERROR, Infinity));
}

function sendForEcho(socket: Socket, bytes: number): Promise<"echoed" | "lost" | "closed"> {
  const expectedBytes = socket.bytesRead + bytes;
  return new Promise((resolve) => {
    setTimeout(() => resolve("lost"), TIMEOUT_MS).unref();
    socket.on("data", () => socket.bytesRead >= expectedBytes && resolve("echoed"));
    socket.on("close", () => resolve("closed"));
    socket.write(Buffer.alloc(bytes));
  });
}

/** Returns whatever it receives. Anyone on the network can connect, so the connection ends after a few seconds. */
export function echo(socket: Socket): void {
  const timer = setTimeout(() => socket.destroy(), ECHO.lifetimeMs).unref();
  socket.on("close", () => clearTimeout(timer));
  socket.on("error", () => socket.destroy()).pipe(socket);
}

/** Answers the other nodes' probes. It is the agent's, because an isolated node has stopped its Ceph daemons. */
export class LinkResponder {
  #current: { host: string; server: Server } | null = null;

  /** Call it regularly, because it tries again after a failure. @param host null stops it */
  listen(host: string | null): void {
    if (this.#current?.host === host && this.#current.server.listening) return;
    this.#current?.server.close();
    this.#current = null;
    if (host === null) return;
    const server = createServer({ noDelay: true }, echo).unref();
    server.maxConnections = ECHO.maxConnections;
    server.on("error", () => server.close()).listen({ host, port: PORT, backlog: ECHO.backlog });
    this.#current = { host, server };
  }
}
