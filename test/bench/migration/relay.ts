/**
 * The yardstick: a minimal TLS relay with reused buffers, which shares no code with roost's transport.
 *
 *   node relay.ts send PEM FROM_SOCKET         prints the port that the other end connects to
 *   node relay.ts receive PEM TO_SOCKET PORT   prints "ready"
 */
import { readFileSync } from "node:fs";
import net from "node:net";
import tls from "node:tls";

const SIZE = 2 ** 20;
const [role, pemPath = "", path = "", port] = process.argv.slice(2);
const pem = readFileSync(pemPath);

/** Gathers what arrives in one turn of the event loop into one write. */
function readInto(sink: net.Socket, source: () => net.Socket): net.OnReadOpts {
  const free: Buffer[] = [];
  let buffer: Buffer = Buffer.allocUnsafeSlow(2 * SIZE);
  let start = 0;
  let end = 0;
  let isDue = false;
  const flush = (done?: () => void): void => {
    if (end > start) sink.write(buffer.subarray(start, end), done);
    start = end;
  };
  sink.on("drain", () => source().resume());
  return {
    buffer: () => buffer.subarray(end),
    callback(count) {
      end += count;
      if (end >= SIZE) {
        const full = buffer;
        flush(() => free.push(full));
        [buffer, start, end] = [free.pop() ?? Buffer.allocUnsafeSlow(2 * SIZE), 0, 0];
      } else if (!isDue) {
        isDue = true;
        setImmediate(() => ((isDue = false), flush()));
      }
      return sink.writableLength < 8 * SIZE;
    },
  };
}

// Node ignores `onread` on the server side of TLS, so the end that reads from TLS is the one that connects.
if (role === "send") {
  const server = tls.createServer({ key: pem, cert: pem }, (sink) => {
    const local = net.createServer({ pauseOnConnect: true }, (accepted) => {
      const options = { handle: Reflect.get(accepted, "_handle") as unknown, onread: readInto(sink, () => source) };
      const source: net.Socket = new net.Socket(options as net.SocketConstructorOpts).resume();
    });
    local.listen(path, () => sink.on("error", () => {}));
  });
  server.listen(0, "127.0.0.1", () => console.log((server.address() as net.AddressInfo).port));
} else {
  const sink = net.connect(path).on("error", () => {});
  const options = { host: "127.0.0.1", port: Number(port), rejectUnauthorized: false, onread: readInto(sink, () => source) };
  const source: net.Socket = tls.connect(options).once("session", () => console.log("ready"));
  source.resume();
}
