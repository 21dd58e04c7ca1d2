/**
 * Every stored reference to a node, and what becomes of it when the node is removed and its host joins again (src/state/node/succession.ts). A field with "node"
 * or "executor" in its name does not compile without an entry, and test/state/node/reinstall.test.ts searches the state for the old ID.
 */
import { forFields } from "../../src/base/field-rules.ts";
import type { Rows, TableName } from "../../src/state/tables.ts";

export type Fate =
  /** It passes to the node that joins under the same name. */
  | "successor"
  /** It passes to the node that takes over the pool which has the data. */
  | "heir"
  /** It is a name, so it means the successor by itself. */
  | "name"
  /** It does not pass on, and `roost doctor` or an error says what to do. */
  | "reported"
  /** The removal ends it, or waits for its end. */
  | "ends"
  /** It says what has happened, and nothing acts on it. */
  | "history";

type IsNodeField<Key extends string> = Lowercase<Key> extends `${string}${"node" | "executor"}${string}` ? true : false;
type Text = string | null | undefined | readonly string[];

/** Messages and the results of jobs can nest without end, and are history. */
type Paths<Value, Depth extends unknown[] = []> = Depth["length"] extends 5
  ? never
  : Value extends string | number | boolean | null | undefined | Uint8Array
    ? never
    : Value extends readonly (infer Item)[]
      ? Paths<Item, Depth>
      : string extends keyof Value
        ? Paths<Value[keyof Value], [...Depth, 0]>
        : {
            [Key in keyof Value & string]-?: Value[Key] extends Text
              ? IsNodeField<Key> extends true
                ? Key
                : never
              : `${Key}.${Paths<Value[Key], [...Depth, 0]>}`;
          }[keyof Value & string];

/** Records, and copies of rows that this table covers: a VM in the trash is treated like any other, and a snapshot has a definition. */
type Records = "nodeRemains" | "differences" | "history" | "events" | "activity" | "audit" | "requests" | "trash" | "snapshots";

type NamedReference = { [Table in Exclude<TableName, Records>]: `${Table}.${Paths<Rows[Table]>}` }[Exclude<TableName, Records>];

/** References that their field's name does not give away. */
type HiddenReference =
  | `nodes.${"id" | "labels" | "zone" | "partition"}`
  | `vms.${"definedOn" | "adoptedFrom"}`
  | "fencing.devices"
  | "hostDevices.match"
  | "pools.settings";

export const NODE_REFERENCES: Record<Exclude<NamedReference, `cluster.settings.${string}`> | HiddenReference, Fate> = {
  ...forFields(
    "successor" as const,
    "nodes.labels",
    "nodes.zone",
    "nodes.partition",
    "policies.target.nodeIds",
    "pools.nodeIds",
    "vms.desired.nodeId",
  ),
  ...forFields("heir" as const, "vms.homeNodeId", "volumes.nodeId", "volumes.sourceNodeId", "diskReplicas.point.nodeId"),
  ...forFields(
    "name" as const,
    "hostDevices.match",
    "pools.settings",
    "volumes.measured.overlay.nodeName",
    "services.roles.definition.ha.replicaNode",
    "vms.definition.ha.replicaNode",
    "vms.nextDefinition.ha.replicaNode",
    "vms.fallbackDefinition.ha.replicaNode",
    "vms.reservedDefinition.ha.replicaNode",
  ),
  // A device could power off another machine. `roost storage recover` adopts the disks.
  ...forFields("reported" as const, "fencing.devices", "cephDisks.nodeId"),
  // Its state went with the system disk. A start that needs it says so.
  "vms.adoptedFrom": "reported",
  // The leader chooses another node for each of these.
  ...forFields(
    "ends" as const,
    "vms.definedOn",
    "vms.booking.nodeId",
    "vms.claim.nodeId",
    "vms.migration.claim.nodeId",
    "edges.nodeId",
    "diskReplicas.nodeId",
    "ceph.monitors.nodeId",
    "ceph.status.spareNodes",
  ),
  ...forFields(
    "ends" as const,
    "fencing.nodeId",
    "fencing.attempt.current.executorId",
    "fencing.attempt.steps.nodeId",
    "cluster.reboot.nodeIds",
    "ceph.rebuild.nodeIds",
    "ceph.rebuild.source.nodeId",
    "ceph.rebuild.failed.nodeId",
    "selfTests.disruptiveNodeId",
  ),
  // An open task fails, or moves to another node.
  ...forFields("history" as const, "tasks.targetNodeId", "tasks.jobs.nodeId", "tasks.decision.nodeId", "tasks.vmHistory.nodeId"),
  ...forFields(
    "history" as const,
    "nodes.id",
    "nodes.info.pools.foreign.formerNodeId",
    "pools.takeOver.nodeId",
    "alerts.storedIn.node",
    "backups.nodeId",
    "digests.nodeId",
    "edges.failures.nodeId",
    "rebalanceMoves.fromNodeId",
    "rebalanceMoves.toNodeId",
    "selfTests.results.node",
    "vms.history.nodeId",
    "vms.decisions.nodeId",
    "vms.decisions.top.nodeId",
    "vms.failover.fromNodeId",
    "vms.failover.toNodeId",
    "vms.failover.proof.nodeId",
    "vms.failover.incomingProof.nodeId",
  ),
};
