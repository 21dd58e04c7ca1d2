/** Cluster shutdown and startup. The request and progress are stored in the cluster row; controllers/cluster/shutdown.ts carries them out. */
import { precondition } from "../../base/errors.ts";
import { findMoveHome } from "../../model/cloud/cloud.ts";
import type { Cluster, ClusterShutdown } from "../../model/cluster/cluster.ts";
import { isVmInactive, listMissingNodes, requireShutdownLimit, sortByPriority } from "../../model/cluster/shutdown.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { CommandResult } from "../outcome.ts";
import { startRestartTask } from "../ceph/tasks.ts";
import { abandonTask } from "../task/queue.ts";
import type { Transaction } from "../transaction.ts";
import type { Command } from "../commands.ts";
import { isResponsive } from "../../model/node/node.ts";
import { listNames, type Message, msg } from "../../model/messages/message.ts";
import { dequeue, listVmsToRestart, queueStarts } from "../vm/start-order.ts";
import { stopAwaitingLatePorts } from "../ha/holds.ts";

function put(tx: Transaction, cluster: Cluster, shutdown: ClusterShutdown, what: Message): CommandResult {
  tx.put("cluster", "self", { ...cluster, shutdown });
  tx.emit("cluster.power", cluster.id, cluster.name, what);
  return { ids: [cluster.id] };
}

export function shutDown(tx: Transaction, { limitMs, powersOff }: Command<"cluster.shutdown">): CommandResult {
  const cluster = tx.requireCluster();
  requireShutdownLimit(limitMs);
  const { phase, vms: before = [] } = cluster.shutdown ?? {};
  // Once an agent has started again, the earlier shutdown is over, although the cluster may still wait for its other nodes.
  const isOver = phase === "starting" || (phase === "off" && !isDeepEqual(getRuns(tx), cluster.shutdown?.runs));
  if (cluster.shutdown !== undefined && !isOver) {
    // A UPS may run low during a shutdown that somebody else has begun.
    if (powersOff) tx.put("cluster", "self", { ...cluster, shutdown: { ...cluster.shutdown, powersOff } });
    return { ids: [cluster.id] };
  }
  const { actor } = tx.envelope;
  const on = tx.rows("vms", (vm) => vm.desired.power === "on" && !vm.desired.deleted && !vm.desired.hold).map((vm) => vm.id);
  // A drain forgets a VM that somebody else stops, as the shutdown may.
  const evicted = tx
    .rows("nodes")
    .flatMap(({ restarting = [], drain }) => [...restarting, ...(drain?.restarting ?? [])])
    .toSorted();
  const moving = cancelMoves(tx, msg("cluster-shutdown-requested", { actor, count: on.length }));
  // `before` were still to be started after the last shutdown.
  const vms = [...new Set([...before, ...on, ...evicted, ...moving])];
  const shutdown = {
    phase: "stopping" as const,
    actor,
    beganMs: tx.atMs,
    limitMs,
    ...(powersOff && { powersOff }),
    vms,
    runs: getRuns(tx),
  };
  return put(tx, cluster, shutdown, msg("cluster-shutdown-requested", { actor, count: vms.length }));
}

export function markOff(tx: Transaction, _command: Command<"cluster.off">): CommandResult {
  const cluster = tx.requireCluster();
  const { shutdown } = cluster;
  if (shutdown?.phase !== "stopping") throw precondition("cluster-not-stopping", "the cluster is not shutting down");
  const left = tx.rows("vms", (vm) => !isVmInactive(tx.state, vm)).map((vm) => vm.definition.name);
  if (left.length > 0) throw precondition("vms-not-stopped", `${left[0]} has not stopped yet`);
  return put(tx, cluster, { ...shutdown, phase: "off", runs: getRuns(tx) }, msg("stopping-agents"));
}

function getRuns(tx: Transaction): Record<string, string> {
  const nodes = tx.rows("nodes", (node) => node.state !== "removed");
  return Object.fromEntries(nodes.flatMap(({ id, run }) => (run === undefined ? [] : [[id, run]])));
}

export function recordOutage(tx: Transaction, { boots }: Command<"cluster.outage">): CommandResult {
  const cluster = tx.requireCluster();
  tx.put("cluster", "self", { ...cluster, outage: { sinceMs: tx.atMs, boots } });
  tx.emit("cluster.power", cluster.id, cluster.name, msg("outage-waiting"));
  startRestartTask(tx, msg("after-outage"));
  queueStarts(tx, listVmsToRestart(tx, Object.keys(boots)));
  return { ids: [cluster.id] };
}

export function start(tx: Transaction, _command: Command<"cluster.start">): CommandResult {
  const { outage: before, ...cluster } = tx.requireCluster();
  const { shutdown } = cluster;
  if (before !== undefined) {
    tx.put("cluster", "self", cluster);
    if (!tx.envelope.actor.startsWith("leader:")) stopAwaitingLatePorts(tx);
    const missing = listMissingNodes(tx.state, before);
    // The VMs of the missing nodes now fail over. If one of those nodes responds, there was no outage, so the same holds for all.
    const failed = missing.some(isResponsive) ? Object.keys(before.boots) : missing.map(({ id }) => id);
    dequeue(
      tx,
      listVmsToRestart(tx, failed).map(({ id }) => id),
    );
    const away = missing.map(({ name }) => name);
    const message = away.length === 0 ? msg("nodes-back") : msg("nodes-no-longer-awaited", { nodes: listNames(away) });
    tx.emit("cluster.power", cluster.id, cluster.name, message);
    if (shutdown === undefined) return { ids: [cluster.id] };
  }
  if (shutdown === undefined) throw precondition("cluster-running", "the cluster is already running");
  if (shutdown.phase === "starting") return { ids: [cluster.id] };
  if (shutdown.phase === "off") startRestartTask(tx, msg("after-cluster-shutdown"));
  const vms = shutdown.vms.filter((id) => !deferStart(tx, id));
  queueStarts(
    tx,
    sortByPriority(tx.state, vms).filter(({ desired }) => desired.power === "off"),
  );
  return put(
    tx,
    tx.requireCluster(),
    { ...shutdown, phase: "starting", vms },
    msg("cluster-start-requested", { actor: tx.envelope.actor, count: shutdown.vms.length }),
  );
}

export function markStarted(tx: Transaction, { vms }: Command<"cluster.started">): CommandResult {
  const { shutdown, ...cluster } = tx.requireCluster();
  if (shutdown?.phase !== "starting") return { ids: [cluster.id] };
  const done = new Set(vms);
  const left = shutdown.vms.filter((id) => !done.has(id));
  if (sortByPriority(tx.state, left).length > 0) tx.put("cluster", "self", { ...cluster, shutdown: { ...shutdown, vms: left } });
  else {
    tx.put("cluster", "self", cluster);
    tx.emit("cluster.power", cluster.id, cluster.name, msg("cluster-started"));
  }
  return { ids: [cluster.id] };
}

/** Keeps the cluster from starting a VM that somebody else has stopped. While the cluster is stopping, that only hurries a running VM along. */
export function cancelClusterStart(tx: Transaction, { id, claim }: Vm): void {
  const cluster = tx.requireCluster();
  const { shutdown } = cluster;
  if (shutdown?.vms.includes(id) !== true || tx.envelope.actor.startsWith("leader:")) return;
  if (shutdown.phase === "stopping" && claim !== null) return;
  tx.put("cluster", "self", { ...cluster, shutdown: { ...shutdown, vms: shutdown.vms.filter((one) => one !== id) } });
  dequeue(tx, [id]);
}

/** A VM that started during the shutdown would lose its host without warning. */
export function requireNoShutdown(tx: Transaction): void {
  const phase = tx.cluster()?.shutdown?.phase;
  if (phase === "stopping" || phase === "off") {
    const hint = "start the cluster with `roost cluster start`";
    throw precondition("cluster-shut-down", "cannot start VMs while the cluster is shut down", hint);
  }
}

/** A VM that is moving home could not be stopped. Returns the ids of the VMs that were running before their moves. */
function cancelMoves(tx: Transaction, by: Message): string[] {
  return tx
    .rows("tasks", (task) => task.endedAtMs === null && findMoveHome(task) !== undefined)
    .flatMap((task) => {
      abandonTask(tx, task, by, msg("nothing-changed"));
      return findMoveHome(task)?.shutsDown === true ? task.object.id : [];
    });
}

/** The cluster does not wait for a VM that an unreachable node still holds. The drain controller starts it once the claim has ended. */
function deferStart(tx: Transaction, vmId: string): boolean {
  const vm = tx.get("vms", vmId);
  const node = tx.get("nodes", vm?.claim?.nodeId ?? "");
  if (node === undefined || isResponsive(node) || vm?.desired.power !== "off") return false;
  tx.putNode({ ...node, restarting: [...new Set([...(node.restarting ?? []), vmId])] });
  return true;
}
