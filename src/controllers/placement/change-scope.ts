/** Which VMs a change can concern, so that comparing the states before and after it costs what it has changed. In doubt, all do. Pure. */
import { differsOnlyIn } from "../../base/pick.ts";
import { listScheduledVms } from "../../model/backup/schedule.ts";
import { listSelectedVms } from "../../model/vm/selector.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { View } from "../../model/view.ts";
import type { Vm, VmDefinition } from "../../model/vm/vm.ts";
import { RECORD_TABLES } from "../../state/scratch.ts";
import type { TableName } from "../../state/tables.ts";

/** The keys of the rows that have been written. */
export type WrittenKeys = ReadonlyMap<TableName, ReadonlySet<string>>;

export interface StateChange {
  before: View;
  /** Shares the rows that are unchanged. */
  after: View;
  /** The only VMs that it concerns, other than by the capacity that they take. Absent: all. */
  vmIds?: ReadonlySet<string> | undefined;
}

type ListConcerned = (key: string, change: StateChange) => Iterable<string> | null;

const ownVm: ListConcerned = (vmId) => [vmId];
const noVm: ListConcerned = () => [];

/** The VMs that a row names or selects, before or after the change. A VM that the change itself renames or relabels is concerned by its own row. */
function byRow<Row>(getRows: (view: View) => ReadonlyMap<string, Row>, listVmIds: (row: Row, view: View) => string[]): ListConcerned {
  return (key, { before, after }) =>
    [before, after].flatMap((view) => {
      const row = getRows(view).get(key);
      return row === undefined ? [] : listVmIds(row, view);
    });
}

/** The comparisons of VMs do not read these. The limits that schedules and snapshots run into are compared for the whole cluster anyway. */
export const UNCOMPARED_TABLES: readonly TableName[] = [
  "users",
  "endedSessions",
  "provider",
  "tokens",
  "receivers",
  "subscriptions",
  "certificates",
  "backups",
  "backupTrash",
  "snapshots",
  "schedules",
  "scheduleRuns",
  "loadBalancers",
  "floatingIps",
  "natGateways",
  "peerings",
  "vpns",
  "vpnPeers",
  "clusterAddresses",
  "edges",
];

/** A row of any other table, or one for which the answer is null, concerns all VMs. */
const CONCERNED: Readonly<Partial<Record<TableName, ListConcerned>>> = {
  ...Object.fromEntries(UNCOMPARED_TABLES.map((table) => [table, noVm])),
  vms: ownVm,
  vmBackupStatus: ownVm,
  trash: noVm,
  trashTimers: noVm,
  tasks: noVm,
  leases: noVm,
  userData: noVm,
  vmBackups: byRow(
    (view) => view.vmBackups,
    ({ vmId }) => [vmId],
  ),
  portForwards: byRow(
    (view) => view.portForwards,
    ({ vmId }) => [vmId],
  ),
  firewalls: byRow(
    (view) => view.firewalls,
    (firewall, { vms }) => listSelectedVms(vms, firewall).map(({ id }) => id),
  ),
  backupSchedules: byRow(
    (view) => view.backupSchedules,
    (schedule, view) => listScheduledVms(view, schedule).map(({ id }) => id),
  ),
  volumes: (id, { before, after }) => {
    const rows = [before, after].flatMap(({ volumes }) => volumes.get(id) ?? []);
    const owners = rows.flatMap(({ vmId }) => vmId ?? []);
    // Any VM may use an image, or a volume that is no VM's.
    return owners.length === 0 || rows.some(({ image }) => image !== undefined) ? null : owners;
  },
  nodes: (id, { before, after }) =>
    differsOnlyIn(before.nodes.get(id), after.nodes.get(id), ["revision", "claimRevision"]) ? (before.claimsByNode.get(id) ?? []) : null,
  cluster: (_key, { before, after }) => (differsOnlyIn(before.cluster, after.cluster, ["nextVmNumber", "nextTaskNumber"]) ? [] : null),
};

export function scopeChange<Views extends StateChange>(views: Views, written: WrittenKeys): Views & StateChange {
  const vmIds = new Set<string>();
  for (const [table, keys] of written) {
    if (RECORD_TABLES.has(table)) continue;
    for (const key of keys) {
      const concerned = CONCERNED[table]?.(key, views) ?? null;
      if (concerned === null) return views;
      for (const id of concerned) vmIds.add(id);
    }
  }
  return { ...views, vmIds };
}

/** The rows of the concerned VMs in one of the change's views. */
export function listConcernedVms({ vms }: View, { vmIds }: Pick<StateChange, "vmIds">): Vm[] {
  return [...(vmIds ?? vms.keys())].toSorted().flatMap((id) => vms.get(id) ?? []);
}

/** Whether the concerned VMs need anything of the nodes, now or after a failure, that they did not need before. */
export function takesCapacity({ before, after, vmIds }: StateChange): boolean {
  if (vmIds === undefined) return true;
  const toPlaced = ({ definition }: Vm): VmDefinition => ({
    ...definition,
    protected: true,
    ...(after.policies.size === 0 && { labels: {} }),
  });
  return vmIds.values().some((id) => {
    const was = before.vms.get(id);
    const is = after.vms.get(id);
    if (is === undefined || is === was) return false;
    const isOff = is.desired.power === "off" || is.desired.deleted;
    if (isOff && is.claim === null && is.booking === undefined && is.migration === undefined) return false;
    if (was === undefined || was.claim !== is.claim || was.booking !== is.booking || was.migration !== is.migration) return true;
    if (was.plugging !== is.plugging || !isDeepEqual(toPlaced(was), toPlaced(is))) return true;
    return !isOff && (was.state !== is.state || was.underHa !== is.underHa || !isDeepEqual(was.desired, is.desired));
  });
}
