/** Bytes that are sent as they are: answers such as a backup of the cluster. */
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import type protobuf from "protobufjs";
import type { Exchange } from "./exchange.ts";

/** True if the messages of the stream are pieces of a file. */
export function isFileStream({ fieldsArray: [first, ...others] }: protobuf.Type): boolean {
  return first?.name === "data" && first.type === "bytes" && others.length === 0;
}

/** The type of bytes as they are. */
export const OCTET_STREAM = "application/octet-stream";

/** The client sees by the end of the connection if the file is not complete. */
export async function sendFile({ response }: Exchange, pieces: AsyncIterable<unknown>): Promise<void> {
  const iterator = (pieces as AsyncIterable<{ data: Uint8Array }>)[Symbol.asyncIterator]();
  // What is refused is refused before anything is sent, with its own status.
  const first = await iterator.next();
  response.writeHead(200, { "content-type": OCTET_STREAM, "cache-control": "no-store" });
  const bytes = async function* (): AsyncGenerator<Uint8Array> {
    for (let next = first; next.done !== true; next = await iterator.next()) yield next.value.data;
  };
  await pipeline(Readable.from(bytes()), response);
}
