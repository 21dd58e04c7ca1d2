/** The capacity map: width is memory. A VM has the same width wherever it is drawn, so one sees whether it fits, and where it would go. */
import type { ComponentChildren, JSX } from "preact";
import { useRef } from "preact/hooks";
import { isNodeDown, nodeBadge } from "../../view-models/node-state.ts";
import { capacityMib, freeMemoryMib, vmMemoryMib, totalMemoryMib, sizeStyle } from "../../view-models/sizes.ts";
import type { Node, VmRow } from "../../client/store.ts";
import { pluralize, compareNames, formatMemory, formatNames, formatFree } from "../../format/text.ts";
import { useArrowKeys } from "../arrow-keys.ts";

interface CapacityMapProps {
  nodes: readonly Node[];
  /** VMs that hold memory, by name of their node. */
  getVms: ReadonlyMap<string, readonly VmRow[]>;
  reserved: ReadonlyMap<string, number>;
  /** The loss that is shown: its nodes, and the VMs that would come to each other node. null: none. */
  scenario: { lost: readonly string[]; to: ReadonlyMap<string, readonly VmRow[]> } | null;
  /** Further rows. */
  children?: ComponentChildren;
}

/** From this number of nodes on they stand in columns, zone after zone, without names of VMs. */
const DENSE_THRESHOLD = 13;
/** Up to this number all nodes are drawn. Of more only a few are, so that what needs a hand stays in the window. */
const MAX_NODES = 48;
const FEW_NODES = 30;

export function CapacityMap({ nodes, getVms, reserved, scenario, children }: CapacityMapProps): JSX.Element {
  const largest = Math.max(1, ...nodes.map(capacityMib));
  const isDense = nodes.length >= DENSE_THRESHOLD;
  const shown = visibleNodes(nodes, scenario);
  const scale = sizeStyle({ "--max": largest, "--name": Math.max(5, ...shown.map(({ name }) => name.length)) });
  const list = useRef<HTMLUListElement>(null);
  useArrowKeys(list);
  return (
    <>
      <ul ref={list} aria-label="Memory of each node. Arrow keys move in it" class={isDense ? "map dense" : "map"} style={scale}>
        {shown.map((node) => {
          const free = Math.max(0, freeMemoryMib(node));
          const here = getVms.get(node.name) ?? [];
          const coming = scenario?.to.get(node.name) ?? [];
          const isLost = scenario?.lost.includes(node.name) === true || isNodeDown(node);
          const { shape, word } = nodeBadge(node);
          return (
            <li key={node.id} class={isLost ? "gone" : undefined}>
              <a
                href={`/nodes/${encodeURIComponent(node.name)}`}
                class={shape === "run" ? "clip" : `clip st ${shape}`}
                title={`${node.name}: ${word}`}
              >
                {node.name}
              </a>
              <div class="bar" style={sizeStyle({ "--of": Math.max(1, capacityMib(node)) })}>
                <Tiles vms={here} smallest={largest / (isDense ? 64 : 100)} hasNames={!isDense} />
                {scenario === null && !isLost && <ReservedTile mib={Math.min(free, reserved.get(node.name) ?? 0)} />}
                {coming.map((vm) => (
                  <b key={vm.id} class="new" style={sizeStyle({ "--m": vmMemoryMib(vm) })} title={tileTitle(vm)}>
                    {isDense ? "" : vm.name}
                  </b>
                ))}
              </div>
              <span class="n soft">
                {isLost ? "–" : formatFree(free - totalMemoryMib(coming))}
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
          {shown.length} of <a href="/nodes">{pluralize(nodes.length, "node")}</a>: those{" "}
          {scenario === null ? "that are not ready" : "that the loss concerns"}, and the fullest.
        </p>
      )}
    </>
  );
}

/** @param nodes in the order of their names */
function visibleNodes(nodes: readonly Node[], loss: CapacityMapProps["scenario"]): Node[] {
  const rank = ({ name, state }: Node): number => (loss?.lost.includes(name) ? 0 : loss?.to.has(name) ? 1 : state === "ready" ? 3 : 2);
  const first = new Set(
    nodes
      .toSorted((a, b) => rank(a) - rank(b) || freeMemoryMib(a) - freeMemoryMib(b))
      .slice(0, nodes.length > MAX_NODES ? FEW_NODES : MAX_NODES),
  );
  return nodes.filter((node) => first.has(node)).sort((a, b) => compareNames(a.zone, b.zone));
}

function tileTitle(vm: VmRow): string {
  return `${vm.name}, ${formatMemory(vmMemoryMib(vm))}`;
}

/** The VMs of one bar. Those under `smallest` MiB would be a line only: several of them are drawn as one. */
function Tiles({ vms, smallest, hasNames }: { vms: readonly VmRow[]; smallest: number; hasNames: boolean }): JSX.Element {
  const small = vms.filter((vm) => vmMemoryMib(vm) < smallest);
  const joined = new Set(small.length > 1 ? small : []);
  return (
    <>
      {vms.map((vm) => {
        if (joined.has(vm)) return null;
        const props = { style: sizeStyle({ "--m": vmMemoryMib(vm) }), title: tileTitle(vm) };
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
          title={formatNames(
            small.map(({ name }) => name),
            9,
          )}
          style={sizeStyle({ "--m": totalMemoryMib(small) })}
        >
          {hasNames && `${small.length} small VMs`}
        </span>
      )}
    </>
  );
}

function ReservedTile({ mib }: { mib: number }): JSX.Element | null {
  return mib > 0 ? <span class="kept" title={`${formatFree(mib)} reserved for failover`} style={sizeStyle({ "--m": mib })} /> : null;
}

/** A VM that waits, in its true size. */
export function PendingRow({ vm, largest }: { vm: VmRow; largest: number }): JSX.Element {
  return (
    <li>
      <span class="wait">waits</span>
      <div class="bar blank" style={sizeStyle({ "--of": Math.max(1, largest) })}>
        <a
          class="need"
          style={sizeStyle({ "--m": Math.min(vmMemoryMib(vm), largest) })}
          href={`/vms/${encodeURIComponent(vm.name)}?tab=where`}
        >
          {vm.name}, {formatMemory(vmMemoryMib(vm))}
        </a>
      </div>
      <span class="n soft">
        <span class="lo">{vmMemoryMib(vm) > largest ? "too large" : "fits nowhere"}</span>
      </span>
    </li>
  );
}
