/** What the faults have left behind, and whom that concerns. */
import { isMessage, type Text } from "../../src/model/messages/message.ts";
import { parseCaptureSource } from "../../src/model/volume/volume.ts";
import { getSpaceLevel } from "../../src/model/pool/pool.ts";
import type { Task } from "../../src/model/task/task.ts";
import type { View } from "../../src/model/view.ts";
import { listDefinitions } from "../../src/model/vm/vm.ts";

/** By name, as the nodes have last reported. They notice the end of a fault only at their next check. */
export function listBrokenPools({ nodes, pools }: View): string[] {
  const reports = [...nodes.values()].flatMap(({ state, info }) => (state === "removed" ? [] : (info?.pools ?? [])));
  return reports.flatMap((report) => (report.available && getSpaceLevel(report) !== "full" ? [] : (pools.get(report.poolId)?.name ?? "")));
}

/** The IDs and references of the volumes whose files a fault has destroyed, and the IDs of the VMs, snapshots and services that have them. */
export function listLostFileUsers({ volumes, vms, trash }: View, lostFiles: ReadonlySet<string>): string[] {
  const isLost = (name: string): boolean => [...lostFiles].some((path) => path.includes(name));
  const lost = [...volumes.values()].filter(({ file }) => isLost(file));
  const owners = lost.flatMap(({ id, vmId, role }) => [id, vmId ?? [], "ownerId" in role ? role.ownerId : []].flat());
  const references = lost.map(({ pool, file }) => `${pool}/${file}`);
  const users = [...vms.values(), ...[...trash.values()].map(({ vm }) => vm)].filter(
    // UEFI and TPM state may have no row, and is named after its VM.
    (vm) => isLost(vm.id) || listDefinitions(vm).some(({ disks }) => disks.some(({ source }) => references.includes(source ?? ""))),
  );
  const ids = [...owners, ...users.map(({ id }) => id)];
  return [...references, ...ids, ...ids.flatMap((id) => vms.get(id)?.member?.serviceId ?? [])];
}

/** The IDs of what the task changes or reads. */
export function listNeededIds({ object, uses = [], copy, cause }: Task): string[] {
  // A failed import has given up its uses.
  const source = isMessage(cause, "copy-of-source") ? (parseCaptureSource(cause.values.source as Text)?.reference ?? []) : [];
  const origin = copy?.origin.kind === "vm" ? [copy.origin.vmId] : [];
  return [object.id, ...uses.map(({ id }) => id), ...origin, ...(copy?.disks.map(({ from }) => from) ?? []), source].flat();
}
