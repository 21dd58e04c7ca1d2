/**
 * Carries a guest's memory inside the control stream, for migrations to and from a node at feature level 4, which has no bulk transport.
 * Delete this file and `MigrationWire.legacy` when upgrades from that level are no longer supported.
 */
import { once } from "node:events";
import { connect, createServer, type Socket } from "node:net";
import type { OpenChannel } from "../../hypervisor/driver.ts";
import type { MigrationWire } from "./protocol.ts";

const FRAME_KIND = { bytes: 1, bytesEnd: 2 } as const;

export function relayToTarget(wire: MigrationWire): OpenChannel {
  return async ({ socketPath }) => {
    const server = createServer({ allowHalfOpen: true }, (socket) => {
      server.close();
      relay(wire, socket);
    });
    await once(server.listen({ path: socketPath, signal: wire.closed }), "listening", { signal: wire.closed });
    server.on("error", () => {}); // if nothing connects, the hypervisor reports it
    return socketPath;
  };
}

export function relayFromSource(wire: MigrationWire, socketPath: string): void {
  relay(wire, connect({ path: socketPath, allowHalfOpen: true }));
}

/** The hypervisors detect the end of the data themselves, and report a broken connection. */
function relay({ legacy, closed }: MigrationWire, socket: Socket): void {
  const { stream } = legacy;
  legacy.onFrame = (kind, payload) => {
    if (kind === FRAME_KIND.bytesEnd) socket.end();
    else if (socket.writable && !socket.write(payload)) stream.pause();
  };
  socket.on("data", (chunk: Buffer) => legacy.writeFrame(FRAME_KIND.bytes, chunk) || socket.pause());
  socket.once("end", () => legacy.writeFrame(FRAME_KIND.bytesEnd, Buffer.alloc(0)));
  stream.on("drain", () => socket.resume());
  // Control messages follow the last bytes, so the stream must not stay paused.
  for (const event of ["drain", "finish", "close"]) socket.on(event, () => stream.resume());
  socket.on("error", () => {});
  if (closed.aborted) socket.destroy();
  closed.addEventListener("abort", () => socket.destroy());
}
