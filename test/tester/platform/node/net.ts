/** Only what the product needs for its health checks and its keeper. */
import { EventEmitter } from "node:events";
import * as real from "node:net";
import { requireListener } from "../connection.ts";
import { currentProcess } from "../kernel.ts";

export const isIP = real.isIP;
export const isIPv4 = real.isIPv4;
export const isIPv6 = real.isIPv6;

/** The requests that change neither a keeper's registrations nor their deadlines. */
const KEEPER_READS: ReadonlySet<string> = new Set(["list", "beat"]);

/** The service of a socket that answers each write at once. */
export type Responder = (request: string) => string;

export function connect(target: string | { host: string; port: number }): EventEmitter {
  const process = currentProcess();
  const socket = new EventEmitter();
  const address = typeof target === "string" ? target : `${target.host}:${target.port}`;
  const emit = (event: string, read: (respond: Responder) => unknown): void => {
    let value;
    try {
      value = read(requireListener(address).service as Responder);
    } catch (error) {
      [event, value] = ["error", error];
    }
    process.after(0.05, () => socket.emit(event, value));
  };
  emit("connect", () => {});
  const write = (text: string): void => {
    const [, op = "list"] = /"op":"([\w-]+)"/.exec(text) ?? [];
    if (!KEEPER_READS.has(op)) process.simulation.observer.onHostChange(process, `keeper.${op}`);
    emit("data", (respond) => Buffer.from(respond(text)));
  };
  return Object.assign(socket, { write, setTimeout: () => socket, destroy: () => {} });
}

export const createConnection = connect;

/** Every port is free. */
export function createServer(): EventEmitter {
  const server = new EventEmitter();
  return Object.assign(server, {
    listen: () => (currentProcess().after(0, () => server.emit("listening")), server),
    unref: () => server,
    close: (done?: () => void) => done?.(),
  });
}
