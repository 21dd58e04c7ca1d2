/** Proxies a browser connection to a voter, which can verify sessions. TLS is end to end, so this node never sees a session. */
import { connect, type Socket } from "node:net";
import { parseAddress } from "../base/host-port.ts";

const CONNECT_TIMEOUT_MS = 2_000;

/**
 * @param addresses `host:port` each, tried in this order
 * @param answered called when a node has sent its first bytes
 */
export function proxyToVoter(socket: Socket, [address, ...others]: readonly string[], answered: () => void): void {
  if (address === undefined) return void socket.destroy();
  const target = parseAddress(address);
  if (target === null) return proxyToVoter(socket, others, answered);
  const voter = connect({ ...target, noDelay: true });
  voter.setTimeout(CONNECT_TIMEOUT_MS, () => voter.destroy(new Error("connection timed out")));
  const next = (): void => proxyToVoter(socket, others, answered);
  voter.once("error", next);
  socket.once("close", () => voter.destroy());
  voter.once("connect", () => {
    voter.setTimeout(0);
    voter.off("error", next);
    voter.on("error", () => {});
    voter.once("close", () => socket.destroy());
    voter.once("data", answered);
    socket.pipe(voter).pipe(socket);
  });
}
