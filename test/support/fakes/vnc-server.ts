/** The least of a VNC server that a viewer is content with (RFC 6143): a red screen that notes which keys are pressed. */
import { once } from "node:events";
import { type Duplex, duplexPair } from "node:stream";

const WIDTH = 64;
const HEIGHT = 48;
/** Lengths of the viewer's messages by their first byte, for those that have one length. */
const LENGTHS: Readonly<Record<number, number>> = { 0: 20, 3: 10, 4: 8, 5: 6 };

/** @param pressed gets X11's number of each key that is pressed */
export function redScreen(pressed: number[]): Duplex {
  const [server, viewer] = duplexPair();
  serve(server, pressed).catch((error: Error) => server.destroy(error));
  return viewer;
}

async function serve(socket: Duplex, pressed: number[]): Promise<void> {
  const take = async (bytes: number): Promise<Buffer> => {
    for (;;) {
      const taken = socket.read(bytes) as Buffer | null;
      if (taken !== null) return taken;
      await once(socket, "readable");
    }
  };
  const send = (...numbers: number[]): void => void socket.write(Buffer.from(numbers));
  socket.write("RFB 003.008\n");
  await take(12);
  send(1, 1); // one way to log in: none
  await take(1);
  send(0, 0, 0, 0); // logged in
  await take(1);
  // Size; 32 bits for a pixel, 24 of them used, little endian, a byte for each colour, red first; no name.
  send(0, WIDTH, 0, HEIGHT, 32, 24, 0, 1, 0, 255, 0, 255, 0, 255, 0, 8, 16, 0, 0, 0, 0, 0, 0, 0);
  while (!socket.readableEnded) {
    const [kind = 0] = await take(1);
    if (kind === 2) {
      const head = await take(3);
      await take(4 * head.readUInt16BE(1));
      continue;
    }
    const rest = await take((LENGTHS[kind] ?? 1) - 1);
    if (kind === 4 && rest[0] === 1) pressed.push(rest.readUInt32BE(3));
    const isWhole = kind === 3 && rest[0] === 0;
    if (isWhole) {
      send(0, 0, 0, 1, 0, 0, 0, 0, 0, WIDTH, 0, HEIGHT, 0, 0, 0, 0);
      socket.write(Buffer.alloc(WIDTH * HEIGHT * 4, Buffer.from([255, 0, 0, 0])));
    }
  }
}
