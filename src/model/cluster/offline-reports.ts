/** What the commands for a stopped agent (src/offline) report to the command line. */

export interface RecoverOptions {
  dataDir: string;
  /** Names of nodes that the operator has seen off. */
  off: readonly string[];
  /** False: only say what would happen. */
  yes: boolean;
  /** Continue although another remaining node has newer data, or although this node cannot read the cluster's secrets. */
  acceptLoss: boolean;
  /** For a node that did not vote, and so cannot read the cluster's secrets. */
  recoveryKeyFile: string | null;
}

export interface RecoverReport {
  done: boolean;
  node: string;
  clusterId: string;
  generation: number;
  lastTerm: number;
  lastIndex: number;
  /** Entries of the log that are kept, although this node did not know whether they were committed. */
  uncertain: number;
  /** The node can read the cluster's secrets, which is needed to let nodes join, and for power devices. */
  hasSecrets: boolean;
  nodes: RecoverNode[];
}

export interface RecoverNode {
  name: string;
  /** `goes on`, `survives` (it answers), `off` (the operator said so), `unknown`. */
  fate: "goes on" | "survives" | "off" | "unknown";
  lastTerm: number | null;
  lastIndex: number | null;
  /** VMs whose claims it holds. */
  vms: number;
}

export interface RejoinReport {
  done: boolean;
  node: string;
  from: number;
  generation: number;
  /** Suffix of what is put aside; empty if the node was not left out, and goes on with what it has. */
  aside: string;
  /** Names of VMs that run here and that the cluster does not know. They are ended when the node is back. */
  unknown: string[];
}

export interface ReaddressReport {
  /** On which it was noted. */
  node: string;
  /** API addresses, host:port. */
  nodes: { name: string; from: string; to: string }[];
}

export interface RestoreReport {
  done: boolean;
  node: string;
  clusterId: string;
  clusterName: string;
  /** Null before it is done, because each restore gets another one. */
  generation: number | null;
  revision: number;
  createdAtMs: number;
  vms: number;
  /** This host can read the backup's secrets; false: the recovery key is needed. */
  hasSecrets: boolean;
  /** Nodes of the backup. `off`: the operator said so. The others must be accounted for before anything starts. */
  nodes: { name: string; off: boolean; vms: number }[];
}
