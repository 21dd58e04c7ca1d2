/** The capacity map: width is memory. A VM has the same width wherever it is drawn, so one sees whether it fits, and where it would go. */
import type { ComponentChildren, JSX } from "preact";
import { useRef } from "preact/hooks";
import { isGone, lookOfNode } from "../node-state.ts";
import { capacityOf, freeOf, memoryOf, memoryOfAll, sizes } from "../sizes.ts";
import type { Node, VmRow } from "../store.ts";
import { count, inOrder, memory, names, room } from "../text.ts";
import { useArrows } from "./arrows.ts";

interface CapacityMapProps {
  nodes: readonly Node[];
  /** VMs that hold memory, by name of their node. */
  vmsOf: ReadonlyMap<string, readonly VmRow[]>;
  kept: ReadonlyMap<string, number>;
  /** The loss that is shown: its nodes, and the VMs that would come to each other node. null: none. */
  loss: { lost: readonly string[]; to: ReadonlyMap<string, readonly VmRow[]> } | null;
  /** Further rows. */
  children?: ComponentChildren;
}

/** From this number of nodes on they stand in columns, zone after zone, without names of VMs. */
const DENSE_FROM = 13;
/** Up to this number all nodes are drawn. Of more only a few are, so that what needs a hand stays in the window. */
const MOST_NODES = 48;
const FEW_NODES = 30;

export function CapacityMap({ nodes, vmsOf, kept, loss, children }: CapacityMapProps): JSX.Element {
  const largest = Math.max(1, ...nodes.map(capacityOf));
  const isDense = nodes.length >= DENSE_FROM;
  const shown = drawn(nodes, loss);
  const scale = sizes({ "--max": largest, "--name": Math.max(5, ...shown.map(({ name }) => name.length)) });
  const list = useRef<HTMLUListElement>(null);
  useArrows(list);
  return (
    <>
      <ul ref={list} aria-label="Memory of each node. Arrow keys move in it" class={isDense ? "map dense" : "map"} style={scale}>
        {shown.map((node) => {
          const free = Math.max(0, freeOf(node));
          const here = vmsOf.get(node.name) ?? [];
          const coming = loss?.to.get(node.name) ?? [];
          const isLost = loss?.lost.includes(node.name) === true || isGone(node);
          const { shape, word } = lookOfNode(node);
          return (
            <li key={node.id} class={isLost ? "gone" : undefined}>
              <a
                href={`/nodes/${encodeURIComponent(node.name)}`}
                class={shape === "run" ? "clip" : `clip st ${shape}`}
                title={`${node.name}: ${word}`}
              >
                {node.name}
              </a>
              <div class="bar" style={sizes({ "--of": Math.max(1, capacityOf(node)) })}>
                <Tiles vms={here} smallest={largest / (isDense ? 64 : 100)} hasNames={!isDense} />
                {loss === null && !isLost && <Kept mib={Math.min(free, kept.get(node.name) ?? 0)} />}
                {coming.map((vm) => (
                  <b key={vm.id} class="new" style={sizes({ "--m": memoryOf(vm) })} title={titleOf(vm)}>
                    {isDense ? "" : vm.name}
                  </b>
                ))}
              </div>
              <span class="n soft">
                {isLost ? "–" : room(free - memoryOfAll(coming))}
                <span class="lo">{isLost ? "" : " free"}</span>
              </span>
            </li>
          );
        })}
        {!isDense && children}
      </ul>
      {isDense && (
        <ul class="map dense" style={scale}>
          {children}
        </ul>
      )}
      {shown.length < nodes.length && (
        <p class="soft">
          {shown.length} of <a href="/nodes">{count(nodes.length, "node")}</a>: those{" "}
          {loss === null ? "that are not ready" : "that the loss concerns"}, and the fullest.
        </p>
      )}
    </>
  );
}

/** @param nodes in the order of their names */
function drawn(nodes: readonly Node[], loss: CapacityMapProps["loss"]): Node[] {
  const rank = ({ name, state }: Node): number => (loss?.lost.includes(name) ? 0 : loss?.to.has(name) ? 1 : state === "ready" ? 3 : 2);
  const first = new Set(
    nodes.toSorted((a, b) => rank(a) - rank(b) || freeOf(a) - freeOf(b)).slice(0, nodes.length > MOST_NODES ? FEW_NODES : MOST_NODES),
  );
  return nodes.filter((node) => first.has(node)).sort((a, b) => inOrder(a.zone, b.zone));
}

function titleOf(vm: VmRow): string {
  return `${vm.name}, ${memory(memoryOf(vm))}`;
}

/** The VMs of one bar. Those under `smallest` MiB would be a line only: several of them are drawn as one. */
function Tiles({ vms, smallest, hasNames }: { vms: readonly VmRow[]; smallest: number; hasNames: boolean }): JSX.Element {
  const small = vms.filter((vm) => memoryOf(vm) < smallest);
  const joined = new Set(small.length > 1 ? small : []);
  return (
    <>
      {vms.map((vm) => {
        if (joined.has(vm)) return null;
        const props = { style: sizes({ "--m": memoryOf(vm) }), title: titleOf(vm) };
        return hasNames ? (
          <a key={vm.id} href={`/vms/${encodeURIComponent(vm.name)}`} {...props}>
            {vm.name}
          </a>
        ) : (
          <span key={vm.id} class="old" {...props} />
        );
      })}
      {joined.size > 0 && (
        <span
          class="old"
          title={names(
            small.map(({ name }) => name),
            9,
          )}
          style={sizes({ "--m": memoryOfAll(small) })}
        >
          {hasNames && `${small.length} small VMs`}
        </span>
      )}
    </>
  );
}

function Kept({ mib }: { mib: number }): JSX.Element | null {
  return mib > 0 ? <span class="kept" title={`${room(mib)} reserved for failover`} style={sizes({ "--m": mib })} /> : null;
}

/** A VM that waits, in its true size. */
export function WaitingRow({ vm, largest }: { vm: VmRow; largest: number }): JSX.Element {
  return (
    <li>
      <span class="wait">waits</span>
      <div class="bar blank" style={sizes({ "--of": Math.max(1, largest) })}>
        <a class="need" style={sizes({ "--m": Math.min(memoryOf(vm), largest) })} href={`/vms/${encodeURIComponent(vm.name)}?tab=where`}>
          {vm.name}, {memory(memoryOf(vm))}
        </a>
      </div>
      <span class="n soft">
        <span class="lo">{memoryOf(vm) > largest ? "too large" : "fits nowhere"}</span>
      </span>
    </li>
  );
}
