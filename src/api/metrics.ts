/** Prometheus metrics. Each node reports itself and its VMs, and only the leader reports the cluster, so no series is duplicated. */
import { Counter, Gauge, Registry } from "prom-client";
import { VERSION } from "../base/version.ts";
import type { Leadership } from "../cluster/store.ts";
import { latestStateBackup } from "../model/cluster/state-backup.ts";
import type { Counters } from "../model/health/usage.ts";
import { unmanagedUsage, isResponsive, type Node } from "../model/node/node.ts";
import { nodeUsage, computeUsage } from "../model/placement/capacity.ts";
import { getSettings } from "../model/placement/constraints.ts";
import { getVdcName } from "../model/access/vdc.ts";
import type { View } from "../model/view.ts";
import { evaluateClusterHa, VERDICT_CODES } from "../placing/ha-verdict.ts";
import type { UsageSource } from "../agent/usage/meter.ts";
import { latencyRegistry } from "./latency.ts";

interface Sample {
  labels?: Record<string, string>;
  value: number;
}

/** Null for a metric without samples, which prom-client would report as 0. */
type Metric = Gauge | Counter | null;

export interface MetricsInput {
  view: View;
  /** The node that tells. */
  nodeId: string;
  leadership: Leadership;
  usage: UsageSource;
  /** Of the agent's own process. */
  process: { cpuSeconds: number; memoryBytes: number; startedSeconds: number };
}

/** Returns all metrics in Prometheus's text format. Gauges and counters are created for each scrape, so deleted objects leave no series. */
export function renderMetrics(measured: MetricsInput): Promise<string> {
  const registry = Registry.merge([latencyRegistry]);
  for (const metric of collectMetrics(measured)) if (metric !== null) registry.registerMetric(metric);
  return registry.metrics();
}

function collectMetrics(measured: MetricsInput): Metric[] {
  const { view, nodeId, leadership, process } = measured;
  const node = view.nodes.get(nodeId);
  const one = (value: number, labels?: Record<string, string>): Sample[] => [labels === undefined ? { value } : { labels, value }];
  return [
    gauge("roost_build_info", "1; the version of roost is a label.", one(1, { version: VERSION, node: node?.name ?? nodeId })),
    gauge("roost_leader", "1 on the node that leads the cluster, 0 on the others.", one(leadership.leading ? 1 : 0)),
    gauge(
      "roost_leader_silence_seconds",
      "How long this node has heard no leader; +Inf: never since its start.",
      one(leadership.silentMs / 1_000),
    ),
    gauge("roost_raft_term", "Raft's term. It rises with each election.", one(leadership.term)),
    gauge("roost_state_revision", "The newest change of the cluster's state that this node has.", one(view.index)),
    gauge(
      "roost_node_certificate_expires_timestamp_seconds",
      "When this node's certificate ends. It is renewed long before.",
      node?.info?.certificateEndsMs === undefined ? [] : one(node.info.certificateEndsMs / 1_000),
    ),
    ...poolMetrics(view, nodeId),
    ...nodeMetrics(measured.usage),
    ...vmMetrics(view, measured.usage),
    ...(leadership.leading ? [...clusterMetrics(view), ...haMetrics(view), ...schedulerMetrics(view)] : []),
    counter("process_cpu_seconds_total", "CPU time of the agent.", one(process.cpuSeconds)),
    gauge("process_resident_memory_bytes", "Memory of the agent.", one(process.memoryBytes)),
    gauge("process_start_time_seconds", "When the agent started.", one(process.startedSeconds)),
  ];
}

function gauge(name: string, help: string, samples: Sample[]): Metric {
  if (samples.length === 0) return null;
  const metric = new Gauge({ name, help, labelNames: Object.keys(samples[0]?.labels ?? {}), registers: [] });
  for (const { labels = {}, value } of samples) metric.set(labels, value);
  return metric;
}

function counter(name: string, help: string, samples: Sample[]): Metric {
  if (samples.length === 0) return null;
  const metric = new Counter({ name, help, labelNames: Object.keys(samples[0]?.labels ?? {}), registers: [] });
  // prom-client throws for a negative value, which would fail the whole scrape.
  for (const { labels = {}, value } of samples) metric.inc(labels, Math.max(0, value));
  return metric;
}

function poolMetrics(view: View, nodeId: string): Metric[] {
  const pools = (view.nodes.get(nodeId)?.info?.pools ?? []).flatMap((status) => {
    const pool = view.pools.get(status.poolId);
    return pool === undefined ? [] : [{ ...status, labels: { pool: pool.name, shared: String(pool.shared) } }];
  });
  const there = pools.filter(({ available }) => available);
  return [
    gauge(
      "roost_pool_available",
      "1 if this node can use the pool.",
      pools.map(({ labels, available }) => ({ labels, value: available ? 1 : 0 })),
    ),
    gauge(
      "roost_pool_size_bytes",
      "Size of the pool's file system.",
      there.map(({ labels, totalBytes }) => ({ labels, value: totalBytes })),
    ),
    gauge(
      "roost_pool_free_bytes",
      "Free space in the pool.",
      there.map(({ labels, freeBytes }) => ({ labels, value: freeBytes })),
    ),
  ];
}

interface CounterSource {
  labels?: Record<string, string>;
  total: Counters;
}

/** @param of `node` or `vm` */
function usageCounters(of: string, whose: string, counted: readonly CounterSource[]): Metric[] {
  const samples = (value: (total: Counters) => number): Sample[] =>
    counted.map(({ labels, total }) => ({ ...(labels === undefined ? {} : { labels }), value: value(total) }));
  return [
    gauge(
      `roost_${of}_cpus`,
      `CPUs of ${whose}.`,
      samples(({ cpus }) => cpus),
    ),
    counter(
      `roost_${of}_cpu_seconds_total`,
      `CPU time that ${whose} has used.`,
      samples(({ cpuTimeNs }) => cpuTimeNs / 1e9),
    ),
    gauge(
      `roost_${of}_memory_used_bytes`,
      `Memory that ${whose} uses.`,
      samples(({ memoryBytes }) => memoryBytes),
    ),
    counter(
      `roost_${of}_disk_read_bytes_total`,
      `What the disks of ${whose} have read.`,
      samples(({ diskReadBytes }) => diskReadBytes),
    ),
    counter(
      `roost_${of}_disk_written_bytes_total`,
      `What the disks of ${whose} have written.`,
      samples(({ diskWriteBytes }) => diskWriteBytes),
    ),
    counter(
      `roost_${of}_network_receive_bytes_total`,
      `What ${whose} has received.`,
      samples(({ netRxBytes }) => netRxBytes),
    ),
    counter(
      `roost_${of}_network_transmit_bytes_total`,
      `What ${whose} has sent.`,
      samples(({ netTxBytes }) => netTxBytes),
    ),
  ];
}

function nodeMetrics(usage: UsageSource): Metric[] {
  const used = usage.node();
  if (used === null) return [];
  const size = gauge("roost_node_memory_size_bytes", "Memory of this node.", [{ value: used.total.memoryTotalBytes }]);
  return [...usageCounters("node", "this node", [used]), size];
}

function vmMetrics(view: View, usage: UsageSource): Metric[] {
  const here = usage.vms().flatMap(({ total }) => {
    const definition = view.vms.get(total.vmId)?.definition;
    return definition === undefined ? [] : [{ labels: { vm: definition.name, vdc: getVdcName(definition) }, total, definition }];
  });
  const sizes = here.map(({ labels, definition }) => ({ labels, value: definition.memoryMib * 2 ** 20 }));
  return [...usageCounters("vm", "the VM", here), gauge("roost_vm_memory_size_bytes", "Memory that the VM's guest sees.", sizes)];
}

function clusterMetrics(view: View): Metric[] {
  const nodes = [...view.nodes.values()].filter(({ state }) => state !== "removed" && state !== "joining");
  const voters = nodes.filter(({ role }) => role === "voter");
  const backup = latestStateBackup(view)?.last;
  const alerts = [...view.alerts.values()].filter(({ endedAtMs }) => endedAtMs === undefined);
  const tasks = [...view.tasks.values()];
  return [
    gauge(
      "roost_cluster_node_up",
      "1 if the leader hears the node.",
      nodes.map((node) => ({ labels: { node: node.name }, value: isResponsive(node) ? 1 : 0 })),
    ),
    gauge("roost_cluster_voters", "Nodes that vote.", [{ value: voters.length }]),
    gauge("roost_cluster_voters_up", "Voters that the leader hears.", [{ value: voters.filter(isResponsive).length }]),
    gauge("roost_cluster_nodes_tolerated", "How many nodes may fail at the same time by ha.tolerate.", [
      { value: getSettings(view)["ha.tolerate"] },
    ]),
    gauge(
      "roost_state_backup_timestamp_seconds",
      "When the newest scheduled state backup was made.",
      backup === undefined ? [] : [{ value: backup.atMs / 1_000 }],
    ),
    gauge(
      "roost_cluster_alerts",
      "Problems that last, by their kind.",
      [...Map.groupBy(alerts, ({ code }) => code)].map(([code, of]) => {
        const severity = of.some((alert) => alert.severity === "error") ? "error" : "warning";
        return { labels: { code, severity }, value: of.length };
      }),
    ),
    gauge(
      "roost_cluster_vms",
      "VMs by their state.",
      [...Map.groupBy(view.vms.values(), ({ state }) => state)]
        .map(([state, of]) => ({ labels: { state }, value: of.length }))
        .toSorted((a, b) => (a.labels.state < b.labels.state ? -1 : 1)),
    ),
    gauge(
      "roost_cluster_tasks",
      "Tasks that have not ended, by their state.",
      // Also the states that no task has, or a quiet cluster's chart would say "no data".
      (["rolling-back", "running", "waiting"] as const).map((state) => ({
        labels: { state },
        value: tasks.filter((task) => task.state === state).length,
      })),
    ),
  ];
}

function haMetrics(view: View): Metric[] {
  const { running, unprotected } = evaluateClusterHa(view);
  const count = (code: string): number =>
    code === "protected" ? running - unprotected.length : unprotected.filter((one) => one.code === code).length;
  return [
    gauge(
      "roost_cluster_vms_ha",
      "Running VMs by their HA verdict: protected, or the reason why not.",
      VERDICT_CODES.filter((code) => code !== "not-running").map((verdict) => ({ labels: { verdict }, value: count(verdict) })),
    ),
  ];
}

function schedulerMetrics(view: View): Metric[] {
  const hosts = [...view.nodes.values()].filter(({ state, witness }) => state !== "removed" && witness !== true);
  const usage = computeUsage(view);
  const ofHosts = (mibOf: (node: Node) => number): Sample[] =>
    hosts.map((node) => ({ labels: { node: node.name }, value: mibOf(node) * 2 ** 20 }));
  const refused = [...view.vms.values()].flatMap(({ pendingReasons }) => pendingReasons);
  return [
    gauge(
      "roost_cluster_node_memory_promised_bytes",
      "Memory of the VMs that are placed on the node, and of those that others have made there.",
      ofHosts(({ id, info }) => nodeUsage(usage, id).memoryMib + unmanagedUsage(info).memoryMib),
    ),
    gauge(
      "roost_cluster_node_memory_for_vms_bytes",
      "Memory of the node, less its reserve.",
      ofHosts(({ info }) => (info === null ? 0 : info.memoryMib - info.reserveMib)),
    ),
    gauge(
      "roost_cluster_vms_refused",
      "VMs that no node takes, by the nodes' reasons. A VM counts once for each reason.",
      [...Map.groupBy(refused, ({ code }) => code)].map(([reason, of]) => ({ labels: { reason }, value: of.length })),
    ),
  ];
}
