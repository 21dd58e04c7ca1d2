/** Whether a member with a role's definition could run, asked before anything is given up for it. Pure. */
import { getVdcName, listExceededQuotas, ZERO_USAGE } from "../access/vdc.ts";
import { fitsAnyCloud } from "../cloud/offer.ts";
import { findNetworkByName, networkBridgeName } from "../network/network.ts";
import type { Node } from "../node/node.ts";
import { checkPlacement, getSettings, type RejectionCode } from "../placement/constraints.ts";
import { volumeReference } from "../volume/volume.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import type { View } from "../view.ts";
import { countCpus } from "../vm/cpu-share.ts";
import { newVm } from "../vm/new-vm.ts";
import type { VmDefinition } from "../vm/vm.ts";
import type { MemberVm, Role, Service } from "./service.ts";
import { mayHaveData } from "./status.ts";
import { getVmOverheadMib } from "../placement/capacity.ts";
import { formatCauses } from "../../base/text/words.ts";
import { sortedRows } from "../resource.ts";

const MAX_CAUSES = 3;
/** Without the amounts that are free, the text stays the same while other VMs come and go. */
const SHORTAGES: Partial<Record<RejectionCode, string>> = { memory: "not enough memory", cpus: "not enough vCPUs" };

/** Why no new member could take the place of `old` once that is gone, or null. */
export function checkReplacement(view: View, service: Service, role: Role, old: MemberVm): string | null {
  // With its id, the new member inherits the capacity and the policies of the old one.
  return checkQuota(view, service, role, old) ?? checkNodes(view, role, old.id);
}

/** Why no node would take a member of the role even if it were empty and ready, or null. */
export function checkRoleMatches(view: View, role: Role): string | null {
  const nodes = new Map(
    [...view.nodes].map(([id, node]): [string, Node] => [id, node.state === "removed" ? node : { ...node, state: "ready" }]),
  );
  return checkNodes({ ...view, nodes, vms: new Map(), claimsByNode: new Map() }, role, "");
}

function checkNodes(view: View, { definition, policyIds }: Role, id: string): string | null {
  const policies = policyIds.flatMap((policyId) => view.policies.get(policyId) ?? []);
  if (view.cluster === null || fitsAnyCloud(view, definition, policies)) return null;
  const nics = definition.nics.map((nic) => {
    const network = findNetworkByName(view, nic.network ?? "");
    return network === null ? nic : { ...nic, bridge: networkBridgeName(network) };
  });
  const wish = { id, number: 0, definition: { ...definition, nics }, hold: false, nodeId: null, power: "on" } as const;
  const vm = newVm(wish, [], { cluster: view.cluster, overheadMib: getVmOverheadMib(view), atMs: 0, index: 0, actor: "" });
  const causes: { node: string; cause: string }[] = [];
  for (const node of sortedRows(view.nodes)) {
    if (node.state === "removed" || node.witness === true) continue;
    const rejection = checkPlacement(view, vm, node);
    if (rejection === null) return null;
    causes.push({ node: node.name, cause: SHORTAGES[rejection.code] ?? rejection.why });
  }
  return `it fits on no node (${formatCauses(causes, MAX_CAUSES)})`;
}

function checkQuota(view: View, service: Service, { definition }: Role, old: MemberVm): string | null {
  const vdc = view.vdcs.get(getVdcName(definition));
  if (vdc === undefined) return null;
  // Disks in the trash still count.
  const isTrashed = mayHaveData(service, old) && getSettings(view)["trash.keepMs"] > 0;
  const more = {
    ...ZERO_USAGE,
    cpus: countCpus(definition) - countCpus(old.definition),
    memoryMib: definition.memoryMib - old.definition.memoryMib,
    ips: countAddresses(definition) - countAddresses(old.definition),
    diskBytes: sumDiskBytes(view, definition) - (isTrashed ? 0 : sumDiskBytes(view, old.definition)),
  };
  const over = listExceededQuotas(vdc.quota, more, view.vdcUsage(vdc.name));
  return over.length === 0 ? null : `it would exceed the quota of vdc ${vdc.name} (${over.join("; ")})`;
}

export function countAddresses({ nics }: VmDefinition): number {
  return nics.filter(({ network }) => network !== undefined).length;
}

export function sumDiskBytes({ volumes }: View, { disks }: VmDefinition): number {
  const findSourceBytes = (source: string | null): number =>
    source === null ? 0 : ([...volumes.values()].find((volume) => volumeReference(volume) === source)?.sizeBytes ?? 0);
  return disks.filter(isOwnDisk).reduce((sum, { sizeBytes, source }) => sum + (sizeBytes ?? findSourceBytes(source)), 0);
}
