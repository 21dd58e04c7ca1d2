/** The capacity map. Width is memory, on one scale for all nodes, so you can see where a VM would fit. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren, JSX, RefObject } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { formatMib } from "../../../base/units.ts";
import { formatCount } from "../../../base/text/words.ts";
import { isNodeDown, nodeBadge } from "../../view-models/node-state.ts";
import { capacityMib, freeMemoryMib, vmMemoryMib, totalMemoryMib, sizeStyle } from "../../view-models/sizes.ts";
import type { Node, VmRow } from "../../client/store.ts";
import { compareNames, formatNames, formatFree } from "../../format/text.ts";
import { useArrowKeys } from "../arrow-keys.ts";

interface CapacityMapProps {
  nodes: readonly Node[];
  /** The VMs that have memory allocated, by node name. */
  vmsByNode: ReadonlyMap<string, readonly VmRow[]>;
  reserved: ReadonlyMap<string, number>;
  /** The previewed failure: the failed nodes, and the VMs that would restart on each of the others. */
  scenario: { lost: readonly string[]; to: ReadonlyMap<string, readonly VmRow[]> } | null;
  /** Extra rows. */
  children?: ComponentChildren;
}

/** From this many nodes, the map uses columns, sorted by zone and without VM names. */
const DENSE_THRESHOLD = 13;
/** A larger cluster shows only FEW_NODES, so that the problems below the map stay in view. */
const MAX_NODES = 48;
const FEW_NODES = 30;
/** Rough widths for estimating whether a name fits on its tile: one character, the tile's padding, and the columns beside the bars. */
const CHARACTER_PX = 7;
const TILE_PADDING_PX = 8;
const SIDE_COLUMNS_PX = 140;
/** A narrower tile would be little more than its border. */
const MIN_TILE_PX = 4;
/** More names than this never fit on one line. */
const MAX_CAPTION_NAMES = 40;

export function CapacityMap({ nodes, vmsByNode, reserved, scenario, children }: CapacityMapProps): JSX.Element {
  const largest = Math.max(1, ...nodes.map(capacityMib));
  const isDense = nodes.length >= DENSE_THRESHOLD;
  const shown = visibleNodes(nodes, scenario);
  const scale = sizeStyle({ "--max": largest, "--name": Math.max(5, ...shown.map(({ name }) => name.length)) });
  const list = useRef<HTMLUListElement>(null);
  useArrowKeys(list);
  const pxPerMib = (useWidth(list) - SIDE_COLUMNS_PX) / largest;
  // Small VMs on large hosts are too narrow for their names, so the names go below the bars instead.
  const hasCaptions =
    !isDense &&
    !mostNamesFit(
      shown.flatMap(({ name }) => vmsByNode.get(name) ?? []),
      pxPerMib,
    );
  return (
    <>
      <ul
        ref={list}
        aria-label="Memory allocation by node. Use the arrow keys to navigate"
        class={isDense ? "map dense" : hasCaptions ? "map captioned" : "map"}
        style={scale}
      >
        {shown.map((node) => {
          const free = Math.max(0, freeMemoryMib(node));
          const here = vmsByNode.get(node.name) ?? [];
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
                <Tiles vms={here} smallest={isDense ? largest / 64 : MIN_TILE_PX / pxPerMib} hasNames={!isDense} />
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
              {hasCaptions && <Caption node={node} vms={here} incoming={coming} />}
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
          Showing {shown.length} of <a href="/nodes">{formatCount(nodes.length, "node")}</a>: the fullest, and those{" "}
          {scenario === null ? "that are not ready" : "affected by the failure"}.
        </p>
      )}
    </>
  );
}

function useWidth(element: RefObject<HTMLElement | null>): number {
  const width = useSignal(innerWidth);
  useLayoutEffect(() => {
    const measure = (): void => void (width.value = element.current?.clientWidth ?? innerWidth);
    measure();
    addEventListener("resize", measure);
    return () => removeEventListener("resize", measure);
  }, []);
  return width.value;
}

function mostNamesFit(vms: readonly VmRow[], pxPerMib: number): boolean {
  const fitting = vms.filter((vm) => vmMemoryMib(vm) * pxPerMib >= vm.name.length * CHARACTER_PX + TILE_PADDING_PX);
  return fitting.length >= vms.length * (2 / 3);
}

/** Names a node's VMs in the order of their tiles. The VMs that a previewed failure would bring come first. */
function Caption({ node, vms, incoming }: { node: Node; vms: readonly VmRow[]; incoming: readonly VmRow[] }): JSX.Element {
  const names = (group: readonly VmRow[]): string =>
    group
      .slice(0, MAX_CAPTION_NAMES)
      .map(({ name }) => name)
      .join(", ");
  return (
    <span class="caption small">
      {vms.length === 0 ? "No VMs" : <a href={`/vms?q=node:${encodeURIComponent(node.name)}`}>{formatCount(vms.length, "VM")}</a>}
      {incoming.length > 0 && <b>+ {names(incoming)}</b>}
      <span>{names(vms)}</span>
    </span>
  );
}

/** @param nodes sorted by name */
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
  return `${vm.name}, ${formatMib(vmMemoryMib(vm))}`;
}

/** The tiles of one bar. VMs under `smallest` MiB are too narrow to see, so they share a tile. */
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

/** A pending VM, drawn to scale. */
export function PendingRow({ vm, largest }: { vm: VmRow; largest: number }): JSX.Element {
  const isNarrow = vmMemoryMib(vm) < largest / 2;
  const isHeld = vm.pendingReasons[0]?.code === "recovery";
  return (
    <li>
      <span class="wait">pending</span>
      <div class="bar blank" style={sizeStyle({ "--of": Math.max(1, largest) })}>
        <a
          class="need"
          style={sizeStyle({ "--m": Math.min(vmMemoryMib(vm), largest) })}
          href={`/vms/${encodeURIComponent(vm.name)}?tab=where`}
        >
          {isNarrow ? <span class="hear">{tileTitle(vm)}</span> : tileTitle(vm)}
        </a>
        {isNarrow && (
          <span class="beside wait" aria-hidden="true">
            {tileTitle(vm)}
          </span>
        )}
      </div>
      <span class="n soft">
        <span class="lo">{isHeld ? "held back" : vmMemoryMib(vm) > largest ? "too large" : "does not fit"}</span>
      </span>
    </li>
  );
}
