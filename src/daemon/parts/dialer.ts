/** How this node calls the API of the others. */
import { createClient } from "../../base/rpc/client.ts";
import { readRemoteClock } from "../../base/rpc/remote-clock.ts";
import { nodeCaller, type NodeDialer } from "../../cluster/node-calls.ts";
import type { Store } from "../../cluster/store.ts";
import type { InspectNodeResponse__Output } from "../../gen/roost/v1/internal.ts";
import { allowForSlowNodes } from "../../model/ha/timing.ts";
import type { Inspection } from "../../model/health/doctor.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import type { PartContext } from "./context.ts";

const CONNECT_TIMEOUT_MS = 2_000;

export function createDialer({ certificate }: PartContext, store: Store): NodeDialer {
  const connect: NodeDialer["connect"] = (nodeId, apiAddress) => {
    const connectMs = allowForSlowNodes(getSettings(store.view()), CONNECT_TIMEOUT_MS);
    return createClient({ endpoints: [apiAddress], tls: certificate.tls, serverName: nodeId, connectMs });
  };
  return {
    connect,
    inspect: async (node, limits, scope = {}) =>
      toInspection(await nodeCaller({ connect }, node)("InternalHostService", "InspectNode", scope, limits)),
    readClock: readRemoteClock,
  };
}

function toInspection({ missingPools, revision: _, ...answer }: InspectNodeResponse__Output): Inspection {
  return { ...answer, missingPools: missingPools.map(({ name, ...status }) => ({ ...status, poolId: name })) };
}
