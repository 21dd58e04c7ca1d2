/** All VMs. Those that need someone come first; filter and order are in the address. */
import { computed, signal, useComputed } from "@preact/signals";
import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import type { ListUsageResponse__Output } from "../../gen/roost/v1/usage.ts";
import { Filter, filter } from "../parts/filter.tsx";
import { Rows } from "../parts/rows.tsx";
import { Since, State } from "../parts/basics.tsx";
import { ManyVms } from "../parts/many-vms.tsx";
import { query, refine } from "../place.ts";
import { mayAnywhere, nodes, seesCluster, TIME, useReading, type VmRow, vms } from "../store.ts";
import { figure, memory } from "../text.ts";
import { type Column, filterOf, ordered, readOrder } from "../vm-list.ts";
import { addressesOf, isWaiting, lookOf, whyWaiting } from "../vm-state.ts";

/** Filters that are offered with their number of VMs, if there are any. */
const CHIPS = { "": "all", "state:runs": "running", "needs:someone": "need someone", "state:stopped": "stopped" } as const;

const chips = computed(() => {
  const all = [...vms.value.values()];
  return Object.entries(CHIPS).map(([text, name]) => ({ text, name, count: all.filter(filterOf(text)).length }));
});

/** Ids of the chosen VMs. They stay chosen while another page is open. */
const chosen = signal<ReadonlySet<string>>(new Set());

/** A VM, or below it the reason why it waits or has failed. */
type Line = { vm: VmRow; isReason: boolean };

/** Each node is asked what its VMs use. So the list shows it only up to this number of nodes. */
const MOST_MEASURED = 16;

/** How busy the CPUs of each VM are, percent by its id. */
function loadsOf(usage: ListUsageResponse__Output | null): Map<string, number> {
  return new Map(usage?.vms.flatMap(({ vmId, usage }) => (usage === null ? [] : [[vmId, usage.cpuPercent]])));
}

function linesOf(shown: readonly VmRow[]): Line[] {
  const lines: Line[] = [];
  for (const vm of shown) {
    lines.push({ vm, isReason: false });
    if (isWaiting(vm) || vm.state === "failed") lines.push({ vm, isReason: true });
  }
  return lines;
}

export function VmList(): JSX.Element {
  const orderText = useComputed(() => query.value.get("order") ?? "");
  const order = useComputed(() => readOrder(orderText.value));
  const isMeasured = seesCluster() && nodes.value.length <= MOST_MEASURED;
  const usage = useReading<ListUsageResponse__Output>(isMeasured ? "/usage?fields=vms.vmId,vms.usage.cpuPercent" : "", [TIME]);
  const loads = useMemo(() => computed(() => (isMeasured ? loadsOf(usage.value.value) : null)), [usage]);
  // The filter changes with each key, and the order seldom.
  const all = useMemo(() => ordered([...vms.value.values()], order.value, loads.value), [vms.value, order.value, loads.value]);
  const shown = all.filter(filterOf(filter.value));
  const isAll = shown.length > 0 && shown.every((vm) => chosen.value.has(vm.id));
  return (
    <>
      <div class="head">
        <h1>VMs</h1>
        {mayAnywhere("operator") && (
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
            {vms.value.size > 0 && <a href="/vms">Show all {figure(vms.value.size)}</a>}
          </p>
        ) : (
          <Rows
            label="VMs"
            kind="vms"
            items={linesOf(shown)}

            head={
              <tr>
                <th class="pickcol">
                  <input
                    type="checkbox"
                    aria-label="All that are listed"
                    checked={isAll}
                    onChange={() => (chosen.value = new Set(isAll ? [] : shown.map((vm) => vm.id)))}
                  />
                </th>
                <Head column="name" text="Name" order={order.value} />
                <Head column="state" text="State" order={order.value} />
                <Head column="node" text="Node" order={order.value} />
                <th class="address lo">Address</th>
                <Head column="cpus" text="CPUs" order={order.value} kind="n lo" />
                <Head column="memory" text="Memory" order={order.value} kind="n" />
                {isMeasured && <Head column="load" text="CPU now" order={order.value} kind="n lo" />}
                <Head column="since" text="For" order={order.value} kind="n lo" />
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
      <ManyVms chosen={chosen} />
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
              {name} {figure(count)}
            </a>
          ),
      )}
    </span>
  );
}

interface HeadProps {
  column: Column;
  text: string;
  order: { column: Column; down: boolean };
  kind?: string;
}

const LARGEST_FIRST: readonly Column[] = ["cpus", "memory", "load"];

function Head({ column, text, order, kind = "" }: HeadProps): JSX.Element {
  const isThis = order.column === column;
  return (
    <th class={`${column} ${kind}`} aria-sort={isThis ? (order.down ? "descending" : "ascending") : undefined}>
      <button
        type="button"
        onClick={() => refine({ order: (isThis ? !order.down : LARGEST_FIRST.includes(column)) ? `-${column}` : column })}
      >
        {text}
        {isThis ? (order.down ? " ↓" : " ↑") : ""}
      </button>
    </th>
  );
}

/** @param load undefined: not known of this VM; null: the list has no such column */
function Row({ vm, index, load }: { vm: VmRow; index: number; load: number | undefined | null }): JSX.Element {
  const { shape, word } = lookOf(vm);
  return (
    <tr class="line" aria-rowindex={index + 1}>
      <td>
        <input type="checkbox" aria-label={vm.name} checked={chosen.value.has(vm.id)} onChange={() => choose(vm.id)} />
      </td>
      <td class="clip">
        <a href={`/vms/${encodeURIComponent(vm.name)}`} title={vm.name}>
          {vm.name}
        </a>
      </td>
      <td>
        <State shape={shape}>{word}</State>
      </td>
      <td class="clip">{vm.node || "–"}</td>
      <td class="clip lo">{addressesOf(vm)[0] ?? "–"}</td>
      <td class="n lo">{vm.definition?.cpus}</td>
      <td class="n">{memory(vm.definition?.memoryMib ?? 0)}</td>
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
  const why = isWaiting(vm) ? whyWaiting(vm) : vm.reason;
  return (
    <tr class="why">
      <td />
      <td class="soft">
        <div class="reason">
          <span title={why}>{why}</span>
          {seesCluster() && isWaiting(vm) && (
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

function choose(id: string): void {
  const next = new Set(chosen.value);
  if (!next.delete(id)) next.add(id);
  chosen.value = next;
}
