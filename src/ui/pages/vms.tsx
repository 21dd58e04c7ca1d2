/** All VMs. Those that need someone come first; filter and order are in the address. */
import { computed, signal, useComputed, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { Rows } from "../parts/rows.tsx";
import { Since, State } from "../parts/basics.tsx";
import { ManyVms } from "../parts/many-vms.tsx";
import { go, query, refine } from "../place.ts";
import { mayAnywhere, seesCluster, type Vm, vms } from "../store.ts";
import { memory } from "../text.ts";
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

/** A VM, or below it the reason why it waits. */
type Line = { vm: Vm; isReason: boolean };

export function VmList(): JSX.Element {
  const filter = useComputed(() => query.value.get("q") ?? "");
  const orderText = useComputed(() => query.value.get("order") ?? "");
  const order = useComputed(() => readOrder(orderText.value));
  // The filter changes with each key, and the order seldom.
  const all = useComputed(() => ordered([...vms.value.values()], order.value));
  const shown = useComputed(() => all.value.filter(filterOf(filter.value)));
  const lines = useComputed<Line[]>(() =>
    shown.value.flatMap((vm) =>
      isWaiting(vm)
        ? [
            { vm, isReason: false },
            { vm, isReason: true },
          ]
        : [{ vm, isReason: false }],
    ),
  );
  const at = useRowKeys(() => shown.value);
  const isAll = shown.value.length > 0 && shown.value.every((vm) => chosen.value.has(vm.id));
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
          <input
            class="filter"
            type="search"
            aria-label="Filter"
            placeholder="Filter: a name, state:runs, node:n4, tier=front"
            value={filter.value}
            onInput={(event) => refine({ q: event.currentTarget.value })}
          />
          <Chips filter={filter.value} />
        </div>
        {shown.value.length === 0 ? (
          <p>
            {vms.value.size === 0 ? "There is no VM yet." : "No VM matches this filter."}{" "}
            {vms.value.size > 0 && <a href="/vms">Show all {vms.value.size}</a>}
          </p>
        ) : (
          <Rows
            label="VMs"
            items={lines.value}
            columns={8}
            head={
              <tr>
                <th class="pickcol">
                  <input
                    type="checkbox"
                    aria-label="All that are listed"
                    checked={isAll}
                    onChange={() => (chosen.value = new Set(isAll ? [] : shown.value.map((vm) => vm.id)))}
                  />
                </th>
                <Head column="name" text="Name" order={order.value} />
                <Head column="state" text="State" order={order.value} />
                <Head column="node" text="Node" order={order.value} />
                <th class="lo">Address</th>
                <Head column="cpus" text="CPUs" order={order.value} kind="n lo" />
                <Head column="memory" text="Memory" order={order.value} kind="n" />
                <Head column="since" text="Since" order={order.value} kind="n lo" />
              </tr>
            }
            row={(line, i) =>
              line.isReason ? (
                <Reason key={`${line.vm.id} why`} vm={line.vm} />
              ) : (
                <Row key={line.vm.id} vm={line.vm} index={i} isAt={at.value === line.vm.id} />
              )
            }
          />
        )}
      </div>
      <ManyVms chosen={chosen} />
    </>
  );
}

function Chips({ filter }: { filter: string }): JSX.Element {
  return (
    <span class="acts">
      {chips.value.map(
        ({ text, name, count }) =>
          (count > 0 || text === "") && (
            <a
              key={text}
              class="chip"
              href={text === "" ? "/vms" : `/vms?q=${encodeURIComponent(text)}`}
              aria-current={text === filter ? "true" : undefined}
            >
              {name} {count}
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

function Head({ column, text, order, kind }: HeadProps): JSX.Element {
  const isThis = order.column === column;
  return (
    <th class={kind} aria-sort={isThis ? (order.down ? "descending" : "ascending") : undefined}>
      <button type="button" onClick={() => refine({ order: isThis && !order.down ? `-${column}` : column })}>
        {text}
        {isThis ? (order.down ? " ↓" : " ↑") : ""}
      </button>
    </th>
  );
}

function Row({ vm, index, isAt }: { vm: Vm; index: number; isAt: boolean }): JSX.Element {
  const { shape, word } = lookOf(vm);
  return (
    <tr class={isAt ? "line at" : "line"} aria-rowindex={index + 1}>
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
      <td class="lo">{addressesOf(vm)[0] ?? "–"}</td>
      <td class="n lo">{vm.definition?.cpus}</td>
      <td class="n">{memory(vm.definition?.memoryMib ?? 0)}</td>
      <td class="n lo">
        <Since ms={vm.stateSinceMs} />
      </td>
    </tr>
  );
}

function Reason({ vm }: { vm: Vm }): JSX.Element {
  return (
    <tr class="why">
      <td />
      <td colSpan={7} class="soft">
        <div class="reason">
          <span title={whyWaiting(vm)}>{whyWaiting(vm)}</span>
          {seesCluster() && (
            <a href={`/vms/${encodeURIComponent(vm.name)}?tab=where`}>
              <u>Each node's reason</u>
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

/** `j` and `k` walk through the rows, `x` chooses one, Enter opens it. Returns the id of the row that they are at. */
function useRowKeys(shown: () => readonly Vm[]): { readonly value: string } {
  const at = useSignal("");
  useEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      if (
        event.ctrlKey ||
        event.metaKey ||
        event.altKey ||
        (event.target instanceof Element && event.target.matches("input[type=search], select, dialog *"))
      )
        return;
      const all = shown();
      const i = all.findIndex((vm) => vm.id === at.value);
      const vm = all[i];
      const step = { j: 1, k: -1 }[event.key];
      if (step !== undefined) {
        const next = all[Math.min(all.length - 1, Math.max(0, i + step))];
        at.value = next?.id ?? "";
        document.querySelector(".line.at")?.scrollIntoView({ block: "nearest" });
      } else if (event.key === "x" && vm !== undefined) choose(vm.id);
      else if (event.key === "Enter" && vm !== undefined && event.target === document.body) go(`/vms/${encodeURIComponent(vm.name)}`);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  return at;
}
