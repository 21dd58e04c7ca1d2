/** Measurements and migrations for a cluster in memory, whose nodes have no hypervisor. */
import type { UsageSource } from "../../../src/agent/usage/meter.ts";
import { usageService } from "../../../src/api/cluster/usage.ts";
import type { CallContext, ServerContext } from "../../../src/api/context.ts";
import { MIB } from "../../../src/base/units.ts";
import type { UsagePoint } from "../../../src/model/health/usage.ts";
import { listClaimedVms, type Vm } from "../../../src/model/vm/vm.ts";

/** Each node reports that its VMs have always used all of their memory, and this share of their vCPUs. */
export function fakeMeasurements(server: ServerContext, getCpuPercent: (vm: Vm) => number): void {
  const createSource = (nodeId: string): UsageSource => {
    const listVms = (): Vm[] => listClaimedVms(server.store.view(), nodeId);
    const { cpus } = server.store.view().nodes.get(nodeId)!.info!;
    return {
      node: () => ({ total: { cpus }, rates: null }) as ReturnType<UsageSource["node"]>,
      vms: () => listVms().map(({ id, definition }) => ({ total: { vmId: id, cpus: definition.cpus }, rates: null }) as never),
      since(vmId, fromMs) {
        const vms = listVms().filter(({ id }) => (vmId ?? id) === id);
        const cpuPercent = vms.reduce((sum, vm) => sum + getCpuPercent(vm) * (vmId === null ? vm.definition.cpus / cpus : 1), 0);
        const memoryBytes = vms.reduce((sum, { definition }) => sum + definition.memoryMib * MIB, 0);
        return [0.1, 0.25, 0.4, 0.6, 0.75, 0.9].map((at) => ({ atMs: fromMs + at * (server.nowMs() - fromMs), cpuPercent, memoryBytes }) as UsagePoint);
      },
    };
  };
  server.hooks.usage = createSource(server.nodeId);
  const { nodeClient } = server.hooks;
  server.hooks.nodeClient = (nodeId, address) => {
    const client = nodeClient(nodeId, address);
    const hooks = { ...server.hooks, usage: createSource(nodeId) };
    const there = { ...server, hooks, nodeId, identity: { kind: "node", nodeId } } as CallContext;
    const call = (service: never, method: never, request: never, limits: never): unknown =>
      method === "ListUsage" ? usageService.ListUsage(request, there) : client.call(service, method, request, limits);
    return { ...client, call, [Symbol.dispose]: () => client.close() } as typeof client;
  };
}
