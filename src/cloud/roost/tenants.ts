/**
 * Keeps this cluster's vdcs apart in the other cluster, where all their instances share one vdc and one network. A vdc's firewall denies all
 * traffic to and from the vdcs that had instances at its last launch. So of any two, the later one's firewall separates them.
 */
import { hash } from "node:crypto";
import type { Vm__Output as RemoteVm } from "../../gen/roost/v1/vm.ts";
import { nullIf, type RemoteCluster } from "./client.ts";
import { LABELS } from "./labels.ts";

/** The value of the label, and the name of the firewall. The other cluster need not learn the names of the vdcs. */
export function getTenantName(clusterId: string, vdc: string): string {
  return `burst-${hash("sha256", `${clusterId} ${vdc}`).slice(0, 16)}`;
}

export function findTenant(vm: RemoteVm): string | undefined {
  return vm.desired === "deleted" ? undefined : vm.definition?.labels[LABELS.tenant];
}

/** @param instances all of this cluster's @param vdc of the other cluster */
export async function separateTenant(remote: RemoteCluster, tenant: string, instances: readonly RemoteVm[], vdc: string): Promise<void> {
  const others = new Set(instances.flatMap((vm) => findTenant(vm) ?? [])).difference(new Set([tenant]));
  if (others.size === 0) return;
  const deny = [...others].toSorted().map((other) => `any@${LABELS.tenant}=${other}`);
  const rules = { name: tenant, deny, denyOutbound: deny };
  const firewall = { ...rules, vdc, labels: { [LABELS.tenant]: tenant }, defaultInbound: "allow", defaultOutbound: "allow" } as const;
  if ((await remote.call("ResourceService", "CreateFirewall", firewall).catch(nullIf("exists"))) === null)
    await remote.call("ResourceService", "SetFirewall", rules);
}

/** Deletes the firewall of a vdc that has no instances left. */
export async function releaseTenant(remote: RemoteCluster, tenant: string, listInstances: () => Promise<RemoteVm[]>): Promise<void> {
  const isOwn = (vm: RemoteVm): boolean => findTenant(vm) === tenant;
  if ((await listInstances()).some(isOwn)) return;
  if ((await remote.call("ResourceService", "DeleteFirewall", { name: tenant }).catch(nullIf("not-found"))) === null) return;
  // The vdc may have launched another meanwhile.
  const instances = await listInstances();
  const launched = instances.find(isOwn);
  if (launched !== undefined) await separateTenant(remote, tenant, instances, launched.definition!.vdc);
}
