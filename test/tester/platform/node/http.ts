/** Only the download of a file through a tunnel (roost/transport.ts). */
import { EventEmitter } from "node:events";
import { requireListener } from "../connection.ts";
import type { Inode } from "../filesystem.ts";
import { takeTime } from "../kernel.ts";

export function get({ socketPath }: { socketPath: string }): EventEmitter {
  const request = new EventEmitter();
  const respond = (): boolean => request.emit("response", [(requireListener(socketPath).service as Inode).read()]);
  takeTime(1)
    .then(respond)
    .catch((error: unknown) => request.emit("error", error));
  return request;
}
