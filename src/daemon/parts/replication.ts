/** Both ends of the replication of local disks. */
import { ReplicaReceiver } from "../../agent/replica/receiver.ts";
import { Replicator, type ReplicatorDeps } from "../../agent/replica/replicator.ts";
import type { Tunnels } from "../../agent/transfer/transport.ts";
import { newId } from "../../base/ids.ts";
import { createClient } from "../../base/rpc/client.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import type { PartContext } from "./context.ts";

export function openReplication(
  { identity: { nodeId }, certificate, clock, log }: PartContext,
  deps: Pick<ReplicatorDeps, "store" | "pools" | "captureVm" | "hypervisor" | "reportInfo"> & { transport: Tunnels },
): { receiver: ReplicaReceiver; replicator: Replicator } {
  const receiver = new ReplicaReceiver({ ...deps, nodeId });
  const replicator = new Replicator({
    ...deps,
    nodeId,
    receiver,
    async send(node, request, signal) {
      using client = createClient({ endpoints: [node.apiAddress], tls: certificate.tls, serverName: node.id });
      const timeoutMs = getSettings(deps.store.view())["volume.importTimeoutMs"];
      return await client.call("InternalDiskService", "SyncReplica", request, { timeoutMs, signal });
    },
    newId,
    clock,
    log: log.child("replication"),
  });
  return { receiver, replicator };
}
