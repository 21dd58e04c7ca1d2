/** The transport for bulk data between nodes. It has no thread and no open port until a transfer starts. */
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { chooseEndpoint } from "../../agent/transfer/endpoint.ts";
import { Transport } from "../../agent/transfer/transport.ts";
import { TRANSFER_PORT_COUNT } from "../../base/host-port.ts";
import type { Addresses } from "../../cluster/joining/addresses.ts";
import type { Store } from "../../cluster/store.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { SCRATCH_DIRS } from "../host/data-directory.ts";
import type { PartContext } from "./context.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";

/** A transfer keeps its threads and as many of QEMU's busy. Most cores stay with the guests. */
const CORES_PER_THREAD = 4;

export interface TransferPart {
  transport: Transport;
  setAddresses(addresses: Addresses): void;
}

export async function startTransfer({ config, identity, certificate, stopping }: PartContext, store: Store): Promise<TransferPart> {
  let addresses: Addresses = identity;
  // No longer than the path of the agent's own socket, so these fit whenever that one does.
  const socketDir = join(config.data, SCRATCH_DIRS.transferSockets);
  await removeTree(socketDir);
  const transport = new Transport({
    identity: () => certificate.tls,
    endpoint(peerId) {
      const view = store.view();
      const ends = { own: view.nodes.get(identity.nodeId), peer: view.nodes.get(peerId) };
      return chooseEndpoint({ ...addresses, name: identity.name }, getSettings(view)["transfer.network"], ends);
    },
    socketDir,
    threads: Math.min(TRANSFER_PORT_COUNT, Math.ceil(availableParallelism() / CORES_PER_THREAD)),
  });
  const follow = (): void => {
    const view = store.view();
    transport.limitBandwidth(getSettings(view)["transfer.maxMibps"]);
    transport.closeRemoved((nodeId) => view.nodes.get(nodeId)?.state === "removed");
  };
  follow();
  stopping.onStop(() => transport.close());
  stopping.onStop(store.subscribe(follow));
  return { transport, setAddresses: (changed) => void (addresses = changed) };
}
