/** Switches the cluster off and on. The wish and the progress are in its row, and the leader's service (placing/shutdown.ts) carries them out. */
import { invalid, RoostError } from "../../base/errors.ts";
import { formatList } from "../../base/text/format-list.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import { type ClusterShutdown, isVmInactive, listMissingNodes, sortByPriority } from "../../model/cluster/shutdown.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import type { Command } from "../commands.ts";

const MAX_TIMEOUT_MS = 3_600_000;

function put(tx: Transaction, cluster: Cluster, shutdown: ClusterShutdown, what: string): CommandResult {
  tx.put("cluster", "self", { ...cluster, shutdown });
  tx.emit("cluster.power", cluster.id, cluster.name, what);
  return { ids: [cluster.id] };
}

export function shutDown(tx: Transaction, { limitMs }: Command<"cluster.shut-down">): CommandResult {
  const cluster = tx.requireCluster();
  if (!(limitMs > 0 && limitMs <= MAX_TIMEOUT_MS))
    throw invalid("limit_ms", `expected more than 0 and at most ${MAX_TIMEOUT_MS} ms (one hour)`);
  const { phase, vms: before = [] } = cluster.shutdown ?? {};
  if (phase === "stopping" || phase === "off") return { ids: [cluster.id] };
  const { actor } = tx.envelope;
  const on = tx.rows("vms", (vm) => vm.desired.power === "on" && !vm.desired.deleted && !vm.desired.hold).map((vm) => vm.id);
  // VMs that were still to be started after the last shutdown.
  const vms = [...new Set([...before, ...on])];
  const shutdown = { phase: "stopping" as const, actor, beganMs: tx.atMs, limitMs, vms, runs: {} };
  return put(tx, cluster, shutdown, `shut down by ${actor}: ${vms.length} VMs are shut down first`);
}

export function markOff(tx: Transaction, _command: Command<"cluster.off">): CommandResult {
  const cluster = tx.requireCluster();
  const { shutdown } = cluster;
  if (shutdown?.phase !== "stopping") throw new RoostError({ kind: "precondition", reason: "the cluster is not being shut down" });
  const left = tx.rows("vms", (vm) => !isVmInactive(tx.state, vm)).map((vm) => vm.definition.name);
  if (left.length > 0) throw new RoostError({ kind: "precondition", reason: `${left[0]} is not off yet` });
  const nodes = tx.rows("nodes", (node) => node.state !== "removed");
  const runs = Object.fromEntries(nodes.flatMap(({ id, run }) => (run === undefined ? [] : [[id, run]])));
  return put(tx, cluster, { ...shutdown, phase: "off", runs }, "all VMs are off; all agents stop");
}

export function recordOutage(tx: Transaction, { boots }: Command<"cluster.outage">): CommandResult {
  const cluster = tx.requireCluster();
  tx.put("cluster", "self", { ...cluster, outage: { sinceMs: tx.atMs, boots } });
  tx.emit("cluster.power", cluster.id, cluster.name, "all hosts were off: VMs wait for the nodes on which they ran");
  return { ids: [cluster.id] };
}

export function start(tx: Transaction, _command: Command<"cluster.start">): CommandResult {
  const { outage: before, ...cluster } = tx.requireCluster();
  const { shutdown } = cluster;
  if (before !== undefined) {
    tx.put("cluster", "self", cluster);
    const away = listMissingNodes(tx.state, before).map(({ name }) => name);
    const message = away.length === 0 ? "all nodes are back" : `VMs wait no longer for ${formatList(away)}`;
    tx.emit("cluster.power", cluster.id, cluster.name, message);
    if (shutdown === undefined) return { ids: [cluster.id] };
  }
  if (shutdown === undefined) throw new RoostError({ kind: "precondition", reason: "the cluster was not shut down: it is on" });
  if (shutdown.phase === "starting") return { ids: [cluster.id] };
  return put(tx, cluster, { ...shutdown, phase: "starting" }, `on again by ${tx.envelope.actor}: ${shutdown.vms.length} VMs are started`);
}

export function markStarted(tx: Transaction, { vms }: Command<"cluster.started">): CommandResult {
  const { shutdown, ...cluster } = tx.requireCluster();
  if (shutdown?.phase !== "starting") return { ids: [cluster.id] };
  const done = new Set(vms);
  const left = shutdown.vms.filter((id) => !done.has(id));
  if (sortByPriority(tx.state, left).length > 0) tx.put("cluster", "self", { ...cluster, shutdown: { ...shutdown, vms: left } });
  else {
    tx.put("cluster", "self", cluster);
    tx.emit("cluster.power", cluster.id, cluster.name, "all VMs that ran before the shutdown are started");
  }
  return { ids: [cluster.id] };
}

/** A VM that started during the shutdown would lose its host without warning. */
export function requireNoShutdown(tx: Transaction): void {
  const phase = tx.cluster()?.shutdown?.phase;
  if (phase === "stopping" || phase === "off")
    throw new RoostError({ kind: "precondition", reason: "the cluster is shut down: no VM starts" }, "`roost cluster start` takes it back");
}
