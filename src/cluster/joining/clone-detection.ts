/**
 * A data directory that was copied to another host, or came there with a cloned disk, is the same node a second time. Both would speak in
 * one name: votes and heartbeats of the one would count for the other.
 */
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";
import { connect } from "node:tls";
import { RoostError } from "../../base/errors.ts";
import { certificateNodeId } from "../../base/rpc/peer-certificate.ts";
import type { Identity } from "./identity.ts";
import { splitListen } from "../../base/host-port.ts";

const PROBE_TIMEOUT_MS = 1_500;

/**
 * To be asked while no agent of this directory runs: then whoever answers as this node, where it is known, is another host.
 * @throws RoostError `precondition` if somebody does
 */
export async function requireNotCloned(identity: Identity, dataDir: string): Promise<void> {
  const { name, nodeId, apiAddress } = identity;
  const { host } = splitListen(apiAddress);
  const own = Object.values(networkInterfaces()).flatMap((found) => found ?? []);
  if (isIP(host) !== 0 && own.some(({ address }) => address === host)) return;
  if ((await probeOwnAddress(identity)) !== nodeId) return;
  throw new RoostError(
    {
      kind: "precondition",
      reason: `node ${name} is already running on another host (${apiAddress}), and ${dataDir} is a copy of its data directory`,
    },
    `to add this host as a new node, stop everything that runs from this copy, move ${dataDir} aside, and run \`roost join\``,
  );
}

/** The id of the node that listens at this one's address; null if nobody of the cluster does. */
async function probeOwnAddress({ apiAddress, tls: { ca, cert, key } }: Identity): Promise<string | null> {
  return await new Promise((resolve) => {
    const socket = connect({ ...splitListen(apiAddress), ca, cert, key, ALPNProtocols: ["h2"], rejectUnauthorized: false });
    const end = (answer: string | null): void => {
      clearTimeout(late);
      socket.destroy();
      resolve(answer);
    };
    const late = setTimeout(() => end(null), PROBE_TIMEOUT_MS);
    socket.once("error", () => end(null));
    socket.once("secureConnect", () => end(certificateNodeId(socket.getPeerX509Certificate(), ca)));
  });
}
