/** Offers a VM's display on a local TCP port. Every user of this machine can connect to that, so it asks for a password. */
import { createServer, type Socket } from "node:net";
import { once } from "node:events";
import { duplexPair } from "node:stream";
import { finished } from "node:stream/promises";
import { ignore } from "../../base/failures.ts";
import { asRoostError, precondition, type RoostError } from "../../base/errors.ts";
import type { RpcClient } from "../../base/rpc/client.ts";
import type { ConsoleTarget } from "../../gen/roost/v1/console.ts";
import { authenticateViewer, greetDisplay, newVncPassword } from "./vnc-password.ts";

export interface VncPort {
  port: number;
  password: string;
  close(): void;
}

/** Forwards each local connection to the VM. Port 0 picks a free port. `failed` receives connection errors. */
export async function openVncPort(
  client: RpcClient,
  target: Partial<ConsoleTarget>,
  { port, signal, failed }: { port: number; signal: AbortSignal; failed: (error: RoostError) => void },
): Promise<VncPort> {
  const password = newVncPassword();
  const sockets = new Set<Socket>();
  const server = createServer({ noDelay: true }, (socket) => {
    sockets.add(socket);
    socket.on("error", () => {}); // "close" follows
    socket.once("close", () => sockets.delete(socket));
    relay(client, target, { socket, password }, signal).catch((thrown: unknown) => failed(asRoostError(thrown)));
  });
  await new Promise<void>((resolve, reject) => {
    server.once("error", (error) => reject(precondition("listen-failed", `cannot listen on port ${port}: ${error.message}`)));
    // Loopback only, because connections are not encrypted.
    server.listen(port, "127.0.0.1", resolve);
  });
  return {
    port: (server.address() as { port: number }).port,
    password,
    close() {
      server.close();
      for (const socket of sockets) socket.destroy();
    },
  };
}

/** Nothing reaches the cluster before the viewer has proved that it knows the password. */
async function relay(
  client: RpcClient,
  target: Partial<ConsoleTarget>,
  { socket, password }: { socket: Socket; password: string },
  stopped: AbortSignal,
): Promise<void> {
  const gone = new AbortController();
  socket.once("close", () => gone.abort());
  const signal = AbortSignal.any([stopped, gone.signal]);
  try {
    if (!(await authenticateViewer(socket, password, signal).catch(ignore("RoostError", false)))) return;
    const [display, remote] = duplexPair();
    const more = async function* (): AsyncGenerator<{ data: Uint8Array }> {
      for await (const data of remote.iterator({ destroyOnReturn: false })) yield { data: data as Buffer };
    };
    const receive = async (): Promise<void> => {
      for await (const { data } of client.connect("ConsoleService", "ConnectVm", { first: { target }, more: more() }, { signal }))
        if (data.length > 0 && !remote.write(data)) await once(remote, "drain", { signal });
      remote.end();
    };
    await Promise.all([
      receive(),
      greetDisplay(display, signal).then(() => finished(socket.pipe(display).pipe(socket), { readable: false })),
    ]);
  } catch (thrown) {
    if (!signal.aborted && !socket.readableEnded) throw thrown;
  } finally {
    socket.destroySoon();
  }
}
