/** `roost join --abandon`: somebody typed `roost up` on a host that was to join another cluster. So the host gives up its own, if that is empty. */
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { type NodeConfig, socketPath } from "../base/config.ts";
import { RoostError } from "../base/errors.ts";
import { createClient } from "../base/rpc/rpc-client.ts";
import { someOf } from "../base/some-of.ts";
import type { Identity } from "../cluster/joining/identity.ts";
import { ownPoolOf } from "../storage/folders.ts";
import { MARKER_NAME } from "../storage/marker.ts";

const LIMITS = { timeoutMs: 15_000 };

export function ofOtherCluster({ name, clusterName }: Identity): RoostError {
  return new RoostError(
    { kind: "precondition", reason: `this host is node ${name} of cluster ${clusterName}, and the token is of another cluster` },
    "if `roost up` was typed here by mistake: roost join --abandon, with the same token. It gives up this host's cluster, if that has no VMs, disks or other nodes",
  );
}

/**
 * Tells the agent to end. Nothing is deleted yet, because the other cluster may refuse the token.
 * @throws RoostError `precondition` if the cluster has anything that somebody could miss; then the agent goes on
 */
export async function stopIfEmpty(config: NodeConfig, { nodeId, clusterName }: Identity): Promise<void> {
  const client = createClient({ endpoints: [socketPath(config.data)] });
  try {
    // It needs no quorum to learn that there are other nodes. A node that is alone is its own quorum.
    const { nodes } = await client.call("NodeService", "ListNodes", { consistency: "CONSISTENCY_STALE" }, LIMITS);
    const refuse = (what: string, names: readonly string[], hint: string): void => {
      if (names.length === 0) return;
      throw new RoostError(
        { kind: "precondition", reason: `cluster ${clusterName} has ${what}: ${someOf(names)}` },
        `nothing was changed; ${hint}`,
      );
    };
    const others = nodes.filter(({ id, state }) => id !== nodeId && state !== "removed").map(({ name }) => name);
    refuse("other nodes", others, "take this host out of it first: roost node drain, roost node remove");
    const present = { consistency: "CONSISTENCY_LINEARIZABLE" } as const;
    const { vms } = await client.call("VmService", "ListVms", present, LIMITS);
    refuse(
      "VMs",
      vms.map(({ name }) => name),
      "roost vm delete deletes them",
    );
    const { volumes } = await client.call("VolumeService", "ListVolumes", present, LIMITS);
    refuse(
      "disks or images",
      volumes.map(({ name }) => name),
      "roost image delete, roost trash empty and roost volume delete delete them",
    );
    await client.call("NodeService", "StopAgent", { withoutParking: true, all: true }, LIMITS);
  } finally {
    client.close();
  }
}

/** The other cluster has a pool `default` of its own, and would not take a folder that is marked as this one's. */
export async function unmarkOwnPool({ data }: NodeConfig): Promise<void> {
  await rm(join(ownPoolOf({ data }), MARKER_NAME), { force: true });
}
