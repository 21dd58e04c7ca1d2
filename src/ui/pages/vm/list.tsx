/** All VMs. Those that need someone come first; filter and order are in the address. */
import { computed, signal, useComputed } from "@preact/signals";
import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import type { ListUsageResponse__Output } from "../../../gen/roost/v1/usage.ts";
import { Filter, filter } from "../../components/filter.tsx";
import { VirtualRows } from "../../components/virtual-table.tsx";
import { Since, StatusBadge } from "../../components/basics.tsx";
import { BulkActions } from "../../components/vm/bulk-actions.tsx";
import { query, updateQuery } from "../../router.ts";
import { hasRoleAnywhere, nodes, canViewCluster, PERIODIC, useQuery, type VmRow, vms } from "../../client/store.ts";
import { formatNumber, formatMemory } from "../../format/text.ts";
import { type Column, parseFilter, sortVms, parseSortOrder } from "../../view-models/vm-list.ts";
import { vmAddresses, isPending, vmBadge, pendingReason } from "../../view-models/vm-state.ts";

/** Filters that are offered with their number of VMs, if there are any. */
const CHIPS = { "": "all", "state:runs": "running", "needs:someone": "need someone", "state:stopped": "stopped" } as const;

const chips = computed(() => {
  const all = [...vms.value.values()];
  return Object.entries(CHIPS).map(([text, name]) => ({ text, name, count: all.filter(parseFilter(text)).length }));
});

/** Ids of the chosen VMs. They stay chosen while another page is open. */
const selected = signal<ReadonlySet<string>>(new Set());

/** A VM, or below it the reason why it waits or has failed. */
type Line = { vm: VmRow; isReason: boolean };

/** Each node is asked what its VMs use. So the list shows it only up to this number of nodes. */
const MAX_MEASURED_NODES = 16;

/** How busy the CPUs of each VM are, percent by its id. */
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
  // The filter changes with each key, and the order seldom.
  const all = useMemo(() => sortVms([...vms.value.values()], order.value, loads.value), [vms.value, order.value, loads.value]);
  const shown = all.filter(parseFilter(filter.value));
  const isAll = shown.length > 0 && shown.every((vm) => selected.value.has(vm.id));
  return (
    <>
      <div class="head">
        <h1>VMs</h1>
        {hasRoleAnywhere("operator") && (
          <a class="btn main" href="/create">
            Create a VM
          </a>
        )}
      </div>
      <div class="stack">
        <div class="head">
          <Filter by="a name, state:runs, node:n4, tier=front" />
          <Chips />
        </div>
        {shown.length === 0 ? (
          <p>
            {vms.value.size === 0 ? (
              "There is no VM yet."
            ) : (
              <>
                No VM matches <code>{filter.value}</code>.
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
                  <input
                    type="checkbox"
                    aria-label="All that are listed"
                    checked={isAll}
                    onChange={() => (selected.value = new Set(isAll ? [] : shown.map((vm) => vm.id)))}
                  />
                </th>
                <SortHeader column="name" text="Name" order={order.value} />
                <SortHeader column="state" text="State" order={order.value} />
                <SortHeader column="node" text="Node" order={order.value} />
                <th class="address lo">Address</th>
                <SortHeader column="cpus" text="CPUs" order={order.value} kind="n lo" />
                <SortHeader column="memory" text="Memory" order={order.value} kind="n" />
                {isMeasured && <SortHeader column="load" text="CPU now" order={order.value} kind="n lo" />}
                <SortHeader column="since" text="For" order={order.value} kind="n lo" />
              </tr>
            }
            row={(line, i) =>
              line.isReason ? (
                <Reason key={`${line.vm.id} why`} vm={line.vm} />
              ) : (
                <Row key={line.vm.id} vm={line.vm} index={i} load={loads.value === null ? null : loads.value.get(line.vm.id)} />
              )
            }
          />
        )}
      </div>
      <BulkActions chosen={selected} />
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

interface SortHeaderProps {
  column: Column;
  text: string;
  order: { column: Column; down: boolean };
  kind?: string;
}

const LARGEST_FIRST: readonly Column[] = ["cpus", "memory", "load"];

function SortHeader({ column, text, order, kind = "" }: SortHeaderProps): JSX.Element {
  const isThis = order.column === column;
  return (
    <th class={`${column} ${kind}`} aria-sort={isThis ? (order.down ? "descending" : "ascending") : undefined}>
      <button
        type="button"
        onClick={() => updateQuery({ order: (isThis ? !order.down : LARGEST_FIRST.includes(column)) ? `-${column}` : column })}
      >
        {text}
        {isThis ? (order.down ? " ↓" : " ↑") : ""}
      </button>
    </th>
  );
}

/** @param load undefined: not known of this VM; null: the list has no such column */
function Row({ vm, index, load }: { vm: VmRow; index: number; load: number | undefined | null }): JSX.Element {
  const { shape, word } = vmBadge(vm);
  return (
    <tr class="line" aria-rowindex={index + 1}>
      <td>
        <input type="checkbox" aria-label={vm.name} checked={selected.value.has(vm.id)} onChange={() => toggleSelected(vm.id)} />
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
      <td class="clip lo">{vmAddresses(vm)[0] ?? "–"}</td>
      <td class="n lo">{vm.definition?.cpus}</td>
      <td class="n">{formatMemory(vm.definition?.memoryMib ?? 0)}</td>
      {load !== null && (
        <td class="n lo">
          {load !== undefined && <meter value={load} max={100} aria-hidden="true" />}
          <span class="percent">{load === undefined ? "–" : `${Math.round(load)} %`}</span>
        </td>
      )}
      <td class="n lo">
        <Since ms={vm.stateSinceMs} />
      </td>
    </tr>
  );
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
              <u>
                <span class="lo">Each node's </span>reason
              </u>
            </a>
          )}
        </div>
      </td>
    </tr>
  );
}

function toggleSelected(id: string): void {
  const next = new Set(selected.value);
  if (!next.delete(id)) next.add(id);
  selected.value = next;
}
