/** The cluster itself: how it is made, its level, settings and join tokens, and the comparison of its replicas. */
import { either, objectSchema, list, nullable, number, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import type { TokenScope } from "../../model/cluster.ts";
import { tableDigestSchema } from "../../model/digest.ts";
import { keyringSchema } from "../../model/keyring.ts";
import { newNetworkSchema } from "../../model/network/network.ts";
import { newPoolSchema } from "../../model/storage/pool.ts";
import { partialSettingsSchema } from "../../model/settings.ts";
import { command } from "./declaration.ts";
import { joiningNodeSchema } from "./node.ts";

export const CLUSTER_COMMANDS = {
  "cluster.init": command({
    clusterId: text,
    name: text,
    caCertificate: text,
    /** Sealed to the keyring's key, if there is one. */
    caKey: text,
    keyring: optional(keyringSchema),
    node: joiningNodeSchema,
    /** The level of the new cluster, which its first node can apply. A log without it is too old to replay. */
    level: optional(wholeNumber),
    /** The network of VMs that name none; absent: there is none. */
    network: optional(newNetworkSchema),
    /** The first pool, which is local to each node; absent: there is none. */
    pool: optional(newPoolSchema),
  }),
  /** The cluster continues from this state with one node. Made offline (src/offline), and never proposed. */
  "cluster.recover": command(
    {
      generation: wholeNumber,
      /** The one node that goes on. */
      keepNodeId: text,
      /** The node that continues, if it is new (a restore) or has new addresses; null if it has not changed. */
      node: nullable(joiningNodeSchema),
      /** Nodes that an operator has seen off. Their claims end. */
      off: list(text),
      /** `recover of n1`, `restore of a backup`. */
      why: text,
    },
    { byLeader: true },
  ),
  /** Every node can apply what the level brings (RAFT-7). */
  "level.raise": command({ level: wholeNumber }, { byLeader: true }),
  /** Each replica hashes its tables as they are at this command's index (STA-1). */
  "digest.ask": command({
    /** Why: `verify`, `periodic`. */
    why: text,
  }),
  /** What the replica of a node had at the index that was asked about. */
  "digest.report": command({ nodeId: text, index: wholeNumber, tables: list(tableDigestSchema) }),
  "token.create": command({
    id: text,
    secretHash: text,
    ttlMs: number,
    uses: wholeNumber,
    /** Since level 5. */
    scope: optional(objectSchema<TokenScope>({ zone: text, voter: oneOf("yes", "no", "auto") })),
  }),
  "token.revoke": command({ id: text }),
  "setting.update": command({
    /** One of the settings, or a concurrency limit of one kind of driver (src/model/task/limit-settings.ts). */
    key: text,
    value: either(text, number),
    /** Only for this vdc; absent is the cluster. */
    vdc: optional(text),
  }),
  /** Several of the cluster's settings as one change: checked together, all or none. */
  "settings.profile": command({ profile: text, values: partialSettingsSchema }),
  /** A vdc uses the cluster's value again, or a kind of driver the general limit. */
  "setting.reset": command({
    key: text,
    /** Empty for a limit of one kind of driver. */
    vdc: text,
  }),
  /** After `ha.claimMs` was made smaller: nothing that was granted with the longer one is in force any more. Valid in its term only. */
  "claims.shorten": command({ claimMs: number }, { byLeader: true }),
  /** All VMs are shut down, then all agents stop; when the hosts are on again the same VMs start (HOST-8). */
  "cluster.shut-down": command({
    /** How long the guests of one priority may take before they are ended by force, ms. */
    limitMs: number,
  }),
  /** No VM runs any more. The agents that run now shall end. */
  "cluster.off": command({}, { byLeader: true }),
  /** All hosts were off, and nobody had shut the cluster down: VMs wait for the nodes on which they ran, until `cluster.start`. */
  "cluster.outage": command(
    {
      /** Node id → the boot that it reported before. */
      boots: record(text),
    },
    { byLeader: true },
  ),
  /** Start the VMs that ran, whichever nodes are there. Also cancels a shutdown. */
  "cluster.start": command({}),
  /** These VMs are being started, or need no start. */
  "cluster.started": command({ vms: list(text) }, { byLeader: true }),
};
