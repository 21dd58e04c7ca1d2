/** Reads the health and the VMs of another roost cluster, and keeps only bounded, printable copies of a few fields. */
import type { Datacenter } from "../../gen/roost/v1/datacenter.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import { cleanText, fetchPages, RemoteCluster, type RemoteSpec } from "./client.ts";
import { LABELS } from "./labels.ts";

const MAX_ITEMS = 10;
const MAX_VMS = 10_000;
/** An overview matters most when that cluster has no quorum. */
const STALE = { consistency: "CONSISTENCY_STALE" } as const;

/** @param clusterId of this cluster, to recognize the instances that it has launched there */
export async function readDatacenter(spec: RemoteSpec, clusterId: string, timeoutMs: number): Promise<Datacenter> {
  const remote = new RemoteCluster(spec, timeoutMs);
  const [status, pages] = await Promise.all([
    remote.call("StatusService", "GetStatus", STALE),
    fetchPages((page) => remote.call("VmService", "ListVms", { ...STALE, ...page })),
  ]).finally(() => void remote.close());
  const vms = pages.flatMap((page) => page.vms).slice(0, MAX_VMS);
  return {
    health: status.health === "ok" || status.health === "warning" ? status.health : "error",
    problems: cleanList(status.problems),
    nodes: status.nodes.slice(0, MAX_ITEMS).map(({ state, count, names }) => ({ state: cleanText(state), count, names: cleanList(names) })),
    vms: vms.map(({ name, state, node, addresses, definition }) => ({
      name: cleanText(name),
      vdc: cleanText(definition?.vdc || DEFAULT_VDC),
      state: cleanText(state),
      node: cleanText(node),
      cpus: definition?.cpus ?? 0,
      memoryMib: definition?.memoryMib ?? 0,
      ip: cleanText(addresses[0]?.ip ?? ""),
      instanceOf: definition?.labels[LABELS.cluster] === clusterId ? cleanText(definition.labels[LABELS.name] ?? "") : "",
    })),
  };
}

function cleanList(texts: readonly string[]): string[] {
  return texts.slice(0, MAX_ITEMS).map(cleanText);
}
