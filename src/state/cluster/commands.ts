/** Commands for the cluster as a whole: settings, secrets, state backups and alerts. */
import {
  bytes,
  either,
  list,
  nullable,
  number,
  object,
  objectSchema,
  oneOf,
  optional,
  record,
  text,
  wholeNumber,
} from "../../base/schema.ts";
import type { TokenScope } from "../../model/cluster/cluster.ts";
import { tableDigestSchema } from "../../model/cluster/digest.ts";
import { keyCopySchema, keyringSchema } from "../../model/cluster/keyring.ts";
import { problemSchema } from "../../model/health/alert.ts";
import { newNetworkSchema } from "../../model/network/network.ts";
import { partialSettingsSchema } from "../../model/settings.ts";
import { newPoolSchema } from "../../model/storage/pool.ts";
import { command } from "../define-command.ts";
import { joiningNodeSchema } from "../node/commands.ts";

// The cluster itself: how it is made, its level, settings and join tokens, and the comparison of its replicas.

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
  /** Every node can apply what the level brings. */
  "level.raise": command({ level: wholeNumber }, { byLeader: true }),
  /** Each replica hashes its tables as they are at this command's index. */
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
  /** All VMs are shut down, then all agents stop; when the hosts are on again the same VMs start. */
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

// The key that opens the secrets in the state, and which nodes have it (docs/design/020-secrets.md).

export const SECRETS_COMMANDS = {
  /** Seals all secrets with another key: the first one after an upgrade, or a new one after a node has stopped voting. */
  "secrets.seal": command({
    /** The earlier public key; null: the secrets are in clear text. */
    before: nullable(text),
    keyring: keyringSchema,
    /** Every secret by its place, sealed with the new key. */
    secrets: record(text),
    /** Revision of the state that they were read from. */
    revision: wholeNumber,
    /** `n3 does not vote any more`. */
    why: text,
  }),
  /** These voters have the key from now on, by node id. */
  "secrets.share": command({ publicKey: text, copies: record(keyCopySchema) }),
  /** The CA is to be replaced by this one, whose key is sealed. */
  "ca.rotate": command({ certificate: text, key: text }),
  /** The next CA signs from now on. `key`: its key, sealed for its new place. */
  "ca.issue": command({ certificate: text, key: text }),
  /** The CA of before is not trusted any more. `without`: nodes that have no certificate of the new one yet, and need a token to come back. */
  "ca.end": command({ certificate: text, without: list(text) }),
  /** A node that was away while the CA was replaced shows a join token for its new certificate. */
  "node.recertify": command({ nodeId: text, tokenId: text, secretHash: text }),
  /** From now on another recovery key opens the secrets, and the earlier one does not. */
  "secrets.recovery": command({ publicKey: text, copy: keyCopySchema }),
};

export const BACKUP_COMMANDS = {
  /** `made`: the new backup; null: the try has failed, because of `problem`. */
  "backup.report": command({
    nodeId: text,
    place: text,
    made: nullable(object({ bytes: wholeNumber, index: wholeNumber })),
    problem: nullable(text),
  }),
};

export const BENCH_COMMANDS = {
  /** roost.v1.BenchService: refused unless `bench.enabled`. */
  "bench.put": command({ key: text, value: bytes }),
};

export const ALERT_COMMANDS = {
  /** What the leader has found: new problems, each with the id of its alert, and the ids of alerts that are over. */
  "alert.change": command({ begin: list(object({ id: text, problem: problemSchema })), end: list(text) }, { byLeader: true }),
  /** The leader has tried to send these alerts to a receiver. `problem`: why it failed; null: it did not. */
  "alert.sent": command({ receiver: text, alertIds: list(text), problem: nullable(text) }, { byLeader: true }),
  /** null: no pause any more. */
  "receiver.pause": command({ name: text, untilMs: nullable(wholeNumber) }),
};

export const SUBSCRIPTION_COMMANDS = {
  "subscription.acknowledge": command({ key: text, revision: wholeNumber }),
};
