/** The VM list. VMs that need attention come first; the filter and sort order are in the URL. */
import { computed, signal, useComputed } from "@preact/signals";
import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import { formatMib, formatOptionalBytes } from "../../../base/units.ts";
import type { ListUsageResponse__Output } from "../../../gen/roost/v1/usage.ts";
import type { DiskReplica__Output, HaVerdict__Output, ListVmsResponse__Output } from "../../../gen/roost/v1/vm.ts";
import { HA_EVENTS } from "../../view-models/forecasts.ts";
import { Filter, filter } from "../../components/filter.tsx";
import { SortHeader } from "../../components/sort-header.tsx";
import { VirtualRows } from "../../components/virtual-table.tsx";
import { Since, StatusBadge } from "../../components/basics.tsx";
import { BulkActions } from "../../components/vm/bulk-actions.tsx";
import { query } from "../../router.ts";
import { hasRoleAnywhere, nodes, canViewCluster, PERIODIC, readAll, useLoader, useQuery, type VmRow, vms } from "../../client/store.ts";
import { formatNumber } from "../../format/text.ts";
import { parseFilter, sortVms, parseSortOrder } from "../../view-models/vm-list.ts";
import { vmAddresses, isPending, vmBadge, pendingReason } from "../../view-models/vm-state.ts";
import { formatReplicaAge } from "../../../model/replica/status.ts";
import { formatCpuCount } from "../../../model/vm/cpu-share.ts";

/** Preset filters, shown if they match any VMs. */
const CHIPS = { "": "All", "state:running": "Running", "needs:attention": "Needs attention", "state:stopped": "Stopped" } as const;

const chips = computed(() => {
  const all = [...vms.value.values()];
  return Object.entries(CHIPS).map(([text, name]) => ({ text, name, count: all.filter(parseFilter(text)).length }));
});

/** Ids of the selected VMs. The selection survives navigation. */
const selected = signal<ReadonlySet<string>>(new Set());

/** A VM's row, or the row below it that says why it is pending or has failed. */
type Line = { vm: VmRow; isReason: boolean };

/** CPU usage takes a request to every node, so larger clusters omit the column. */
const MAX_MEASURED_NODES = 16;
/** HA verdicts are recomputed after most events, so longer lists only show whether HA is enabled. */
const MAX_HA_VERDICTS = 500;
/** Longer lists load the used space only once. */
const MAX_POLLED_VMS = 200;

function useHaVerdicts(): ReadonlyMap<string, HaVerdict__Output | null> | null {
  const path = vms.value.size > MAX_HA_VERDICTS ? "" : "/vms?withHa=true&fields=vms.id,vms.ha,nextPageToken,read";
  return useLoader(path, HA_EVENTS, async () => {
    const { rows } = await readAll(path, (page: ListVmsResponse__Output) => page.vms);
    return new Map(rows.map(({ id, ha }) => [id, ha]));
  }).value.value;
}

/** Used space in bytes, by VM id. */
function useUsedSpace(): ReadonlyMap<string, number | undefined> | null {
  const path = "/vms?brief=true&withSpace=true&fields=vms.id,vms.usedBytes,nextPageToken,read";
  return useLoader(path, vms.value.size > MAX_POLLED_VMS ? [] : [PERIODIC], async () => {
    const { rows } = await readAll(path, (page: ListVmsResponse__Output) => page.vms);
    return new Map(rows.map(({ id, usedBytes }) => [id, usedBytes]));
  }).value.value;
}

function formatHa({ haEnabled }: VmRow, verdict: HaVerdict__Output | null): string {
  if (verdict === null || verdict.code === "not-running") return haEnabled ? "enabled" : "off";
  return verdict.code === "protected" ? "protected" : verdict.code === "ha-off" ? "off" : "unprotected";
}

/** CPU usage in percent, by VM id. */
function cpuLoadByVm(usage: ListUsageResponse__Output | null): Map<string, number> {
  return new Map(usage?.vms.flatMap(({ vmId, usage }) => (usage === null ? [] : [[vmId, usage.cpuPercent]])));
}

function toLines(shown: readonly VmRow[]): Line[] {
  const lines: Line[] = [];
  for (const vm of shown) {
    lines.push({ vm, isReason: false });
    if (isPending(vm) || vm.state === "failed") lines.push({ vm, isReason: true });
  }
  return lines;
}

export function VmList(): JSX.Element {
  const orderText = useComputed(() => query.value.get("order") ?? "");
  const order = useComputed(() => parseSortOrder(orderText.value));
  const isMeasured = canViewCluster() && nodes.value.length <= MAX_MEASURED_NODES;
  const usage = useQuery<ListUsageResponse__Output>(isMeasured ? "/usage?fields=vms.vmId,vms.usage.cpuPercent" : "", [PERIODIC]);
  const loads = useMemo(() => computed(() => (isMeasured ? cpuLoadByVm(usage.value.value) : null)), [usage]);
  const usedSpace = useUsedSpace();
  // The filter changes on every keystroke, so sorting is memoized separately.
  const measured = order.value.column === "disk" ? usedSpace : loads.value;
  const all = useMemo(() => sortVms([...vms.value.values()], order.value, measured), [vms.value, order.value, measured]);
  const shown = all.filter(parseFilter(filter.value));
  const verdicts = useHaVerdicts();
  // A sync raises no event, so the replicas are polled.
  const hasReplicas = all.some(({ definition }) => Boolean(definition?.ha?.maxLoss));
  const replicated = useQuery<ListVmsResponse__Output>(hasReplicas ? "/vms?fields=vms.id,vms.replica,nextPageToken" : "", [PERIODIC]).value
    .value;
  const replicas = useMemo(() => new Map(replicated?.vms.map(({ id, replica }) => [id, replica])), [replicated]);
  const hasBackups = all.some(({ lastBackupAtMs }) => lastBackupAtMs !== 0);
  const isAll = shown.length > 0 && shown.every((vm) => selected.value.has(vm.id));
  return (
    <>
      <div class="head">
        <h1>VMs</h1>
        {hasRoleAnywhere("operator") && (
          <a class="btn main" href="/create">
            Create VM
          </a>
        )}
      </div>
      <div class="stack">
        <div class="head">
          <Filter by="name, state:running, node:n4, tier=front" />
          <Chips />
        </div>
        {shown.length === 0 ? (
          <p>
            {vms.value.size === 0 ? (
              "No VMs yet."
            ) : (
              <>
                No VMs match <code>{filter.value}</code>.
              </>
            )}{" "}
            {vms.value.size > 0 && <a href="/vms">Show all {formatNumber(vms.value.size)}</a>}
          </p>
        ) : (
          <VirtualRows
            label="VMs"
            kind="vms"
            items={toLines(shown)}

            head={
              <tr>
                <th class="pickcol">
                  <input type="checkbox" aria-label="Select all" checked={isAll} onChange={() => setSelected(shown, !isAll)} />
                </th>
                <SortHeader column="name" text="Name" order={order.value} />
                <SortHeader column="state" text="State" order={order.value} />
                <SortHeader column="node" text="Node" order={order.value} />
                <th class="address lo">IP address</th>
                <th class="ha lo">HA</th>
                {hasReplicas && <th class="backup lo">Replica age</th>}
                {hasBackups && <th class="backup lo">Backup / test</th>}
                <th class="labels lo">Labels</th>
                <SortHeader column="cpus" text="CPUs" order={order.value} kind="n lo" />
                <SortHeader column="memory" text="Memory" order={order.value} kind="n" />
                <SortHeader column="disk" text="Disk used" order={order.value} kind="n lo" />
                {isMeasured && <SortHeader column="load" text="CPU usage" order={order.value} kind="n lo" />}
                <SortHeader column="uptime" text="Uptime" order={order.value} kind="n lo" />
              </tr>
            }
            row={(line, i) =>
              line.isReason ? (
                <Reason key={`${line.vm.id} why`} vm={line.vm} />
              ) : (
                <Row
                  key={line.vm.id}
                  vm={line.vm}
                  index={i}
                  hasBackups={hasBackups}
                  replica={hasReplicas ? (replicas.get(line.vm.id) ?? null) : undefined}
                  verdict={verdicts?.get(line.vm.id) ?? null}
                  usedBytes={usedSpace?.get(line.vm.id)}
                  load={loads.value === null ? null : loads.value.get(line.vm.id)}
                />
              )
            }
          />
        )}
      </div>
      <BulkActions selected={selected} shown={shown} />
    </>
  );
}

function Chips(): JSX.Element {
  return (
    <span class="acts">
      {chips.value.map(
        ({ text, name, count }) =>
          (count > 0 || text === "") && (
            <a
              key={text}
              class="chip"
              href={text === "" ? "/vms" : `/vms?q=${encodeURIComponent(text)}`}
              aria-current={text === filter.value ? "true" : undefined}
            >
              {name} {formatNumber(count)}
            </a>
          ),
      )}
    </span>
  );
}

interface RowProps {
  vm: VmRow;
  index: number;
  /** Whether the list has a backup column. */
  hasBackups: boolean;
  /** undefined if the column is omitted. */
  replica: DiskReplica__Output | null | undefined;
  verdict: HaVerdict__Output | null;
  usedBytes: number | undefined;
  /** undefined if unknown for this VM; null if the column is omitted. */
  load: number | undefined | null;
}

function Row({ vm, index, hasBackups, replica, verdict, usedBytes, load }: RowProps): JSX.Element {
  const labels = Object.entries(vm.definition?.labels ?? {})
    .map(([key, value]) => `${key}=${value}`)
    .join(", ");
  const { shape, word } = vmBadge(vm);
  return (
    <tr class="line" aria-rowindex={index + 1}>
      <td>
        <input
          type="checkbox"
          aria-label={vm.name}
          checked={selected.value.has(vm.id)}
          onChange={({ currentTarget }) => setSelected([vm], currentTarget.checked)}
        />
      </td>
      <td class="clip">
        <a href={`/vms/${encodeURIComponent(vm.name)}`} title={vm.name}>
          {vm.name}
        </a>
      </td>
      <td>
        <StatusBadge shape={shape}>{word}</StatusBadge>
      </td>
      <td class="clip">{vm.node || "–"}</td>
      <td class="clip address lo">{vmAddresses(vm)[0] ?? "–"}</td>
      <td class="lo" title={verdict?.reason || undefined}>
        {formatHa(vm, verdict)}
      </td>
      {replica !== undefined && (
        <td class="clip backup lo" title={replica?.problem || undefined}>
          {replica === null ? "–" : formatReplicaAge(replica, Date.now()) || replica.state}
        </td>
      )}
      {hasBackups && (
        <td class="clip backup lo" title="The age of the last backup, and of the last restore test that passed">
          <Age ms={vm.lastBackupAtMs} /> / <Age ms={vm.lastRestoreTestAtMs} />
        </td>
      )}
      <td class="clip labels lo" title={labels || undefined}>
        {labels || "–"}
      </td>
      <td class="n cpus lo">{formatCpuCount(vm.definition)}</td>
      <td class="n">{formatMib(vm.definition?.memoryMib ?? 0)}</td>
      <td class="n disk lo">{formatOptionalBytes(usedBytes, "–")}</td>
      {load !== null && (
        <td class="n load lo">
          {load !== undefined && <meter value={load} max={100} aria-hidden="true" />}
          <span class="percent">{load === undefined ? "–" : `${Math.round(load)}%`}</span>
        </td>
      )}
      <td class="n uptime lo">{vm.startedAtMs === 0 ? "–" : <Since ms={vm.startedAtMs} />}</td>
    </tr>
  );
}

function Age({ ms }: { ms: number }): JSX.Element {
  return ms === 0 ? <>–</> : <Since ms={ms} />;
}

function Reason({ vm }: { vm: VmRow }): JSX.Element {
  const reason = isPending(vm) ? pendingReason(vm) : vm.reason;
  return (
    <tr class="why">
      <td />
      <td class="soft">
        <div class="reason">
          <span title={reason}>{reason}</span>
          {canViewCluster() && isPending(vm) && (
            <a href={`/vms/${encodeURIComponent(vm.name)}?tab=where`}>
              <u>Details</u>
            </a>
          )}
        </div>
      </td>
    </tr>
  );
}

function setSelected(rows: readonly VmRow[], isSelected: boolean): void {
  const next = new Set(selected.value);
  for (const { id } of rows) next[isSelected ? "add" : "delete"](id);
  selected.value = next;
}
