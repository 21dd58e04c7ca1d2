/** Simulates failures, drains and new VMs on a copy of the cluster, and shows before and after side by side. */
import { computed, useComputed } from "@preact/signals";
import type { JSX } from "preact";
import { formatMib } from "../../../base/units.ts";
import { formatCount } from "../../../base/text/words.ts";
import type { WhatIfMove__Output, WhatIfResponse__Output } from "../../../gen/roost/v1/scheduler.ts";
import { Code, Skeleton, DocsLink, hrefWith, ErrorMessage, Prose, StatusBadge } from "../../components/basics.tsx";
import { NamePicker } from "../../components/form/name-picker.tsx";
import { Table } from "../../components/table.tsx";
import { query, updateQuery } from "../../router.ts";
import { formatCommand } from "../../format/shell-commands.ts";
import { isNodeDown } from "../../view-models/node-state.ts";
import { capacityMib, freeMemoryMib, vmMemoryMib, sizeStyle } from "../../view-models/sizes.ts";
import { hasQuorum, nodes, useQuery, type VmRow, vms, vmsByName, vmsByNode } from "../../client/store.ts";
import { formatTime, formatNames, formatFree } from "../../format/text.ts";
import { isPending, formatReasons } from "../../view-models/vm-state.ts";

interface Tile {
  name: string;
  mib: number;
  isNew: boolean;
}

function toTile(vm: VmRow): Tile {
  return { name: vm.name, mib: vmMemoryMib(vm), isNew: false };
}

const currentTiles = computed(() => new Map([...vmsByNode.value].map(([node, here]) => [node, here.map(toTile)])));

export function WhatIf(): JSX.Element {
  const statements = useComputed(() =>
    (query.value.get("do") ?? "")
      .split(";")
      .map((text) => text.trim())
      .filter((text) => text !== ""),
  );
  const script = statements.value.join("; ");
  const reading = useQuery<WhatIfResponse__Output>(script === "" ? "" : "/what-if", ["node", "vm", "policy", "cluster.setting"], {
    script,
    consistency: "stale",
  }).value;
  const ask = (all: readonly string[]): void => updateQuery({ do: all.join("; ") });
  return (
    <>
      <div>
        <h1 aria-live="polite">{reading.value === null ? "What if?" : summarize(reading.value)}</h1>
        <p class="soft">
          This simulation runs on a copy of the cluster{reading.value === null ? "" : ` as of ${formatTime(Date.now())}`} and changes
          nothing. <DocsLink page="explanation/scheduler">How scheduling works</DocsLink>
        </p>
      </div>
      <ScenarioEditor statements={statements.value} ask={ask} />
      <ErrorMessage what="Could not run the simulation." error={reading.error} />
      {script !== "" && reading.value === null && reading.error === null && <Skeleton />}
      {script === "" && (
        <Snapshot
          title="Current"
          shown={nodes.value.slice(0, MANY_NODES).map(({ name }) => name)}
          tilesByNode={currentTiles.value}
          lost={new Set()}
          waiting={[]}
        />
      )}
      {reading.value !== null && <ScenarioResult answer={reading.value} script={script} />}
    </>
  );
}

function summarize({ losesQuorum, stranded, steps, nodes: after }: WhatIfResponse__Output): string {
  if (losesQuorum) return "The cluster would lose quorum, so no VM would fail over.";
  const full = after.filter((node) => node.stateAfter === "draining" && node.vmsAfter > 0).map(({ node }) => node);
  if (full.length > 0) return `${formatNames(full)} would not drain completely.`;
  const before = new Set([...vms.value.values()].filter(isPending).map((vm) => vm.name));
  const more = stranded.filter(({ vm }) => !before.has(vm));
  const moved = new Set(steps.flatMap(({ moves }) => moves.filter(({ to }) => to !== "").map(({ vm }) => vm)));
  const moves = moved.size === 0 ? "No VMs would move." : `${formatCount(moved.size, "VM")} would start or move.`;
  if (more.length === 0) return `${moves} ${before.size > 0 ? "No other VMs" : "None"} would be left pending.`;
  return `${formatNames(more.map(({ vm }) => vm))} would ${before.size > 0 ? "also " : ""}be left pending.`;
}

function ScenarioEditor({ statements, ask }: { statements: readonly string[]; ask: (all: readonly string[]) => void }): JSX.Element {
  const add = (text: string): void => ask([...statements, text]);
  const up = nodes.value.filter((node) => !isNodeDown(node)).map(({ name }) => name);
  const zones = [...new Set(nodes.value.map(({ zone }) => zone))].filter(Boolean).sort();
  const pick = (label: string, of: readonly string[], picked: (name: string) => void): JSX.Element => (
    <NamePicker label={`What if ${label}`} empty={`${label}…`} names={of} onPick={(name) => name === "" || picked(name)} />
  );
  return (
    <section class="acts gap" aria-label="Scenario">
      {statements.length > 0 && (
        <div class="acts">
          {statements.map((text, i) => (
            <span key={i} class="chip">
              {text}
              <a href={hrefWith("do", statements.filter((_, at) => at !== i).join("; ") || null)} aria-label={`Remove step: ${text}`}>
                ×
              </a>
            </span>
          ))}
        </div>
      )}
      <div class="acts">
        <span class="small">{statements.length > 0 ? "And what if" : "What if"}</span>
        {pick("a node fails", up, (name) => add(`fail ${name}`))}
        {pick("a zone fails", zones, (name) => add(`fail zone ${name}`))}
        {pick("a node is drained", up, (name) => add(`drain ${name}`))}
        {pick("you add a VM like", [...vmsByName.value.keys()], (name) => ask(incrementAdd(statements, name)))}
      </div>
    </section>
  );
}

/** Turns a second `add 1 web` into `add 2 web`. */
function incrementAdd(statements: readonly string[], name: string): string[] {
  const adds = statements.map((text) => text.split(/\s+/)).map(([verb, many, vm]) => (verb === "add" && vm === name ? Number(many) : 0));
  const at = adds.findIndex((many) => many > 0);
  return at < 0 ? [...statements, `add 1 ${name}`] : statements.with(at, `add ${(adds[at] ?? 0) + 1} ${name}`);
}

const MAX_NOTES = 6;
const MAX_PENDING = 12;
/** In a larger cluster, only affected nodes are shown. */
const MANY_NODES = 10;

function ScenarioResult({ answer, script }: { answer: WhatIfResponse__Output; script: string }): JSX.Element {
  const before = currentTiles.value;
  const after = new Map(before);
  for (const { vm, from, to, memoryMib } of answer.steps.flatMap(({ moves }) => moves)) {
    after.set(
      from,
      (after.get(from) ?? []).filter(({ name }) => name !== vm),
    );
    if (to !== "") addTile(after, to, { name: vm, mib: memoryMib, isNew: true });
  }
  const lost = new Set(
    answer.nodes.filter(({ stateBefore, stateAfter }) => stateBefore !== stateAfter && stateAfter !== "ready").map(({ node }) => node),
  );
  const changed = new Set(answer.steps.flatMap(({ moves }) => moves.flatMap(({ from, to }) => [from, to])).concat([...lost]));
  const concerned = nodes.value.filter(({ name }) => changed.has(name));
  const losing = concerned.filter(({ name }) => lost.has(name)).slice(0, MANY_NODES / 2);
  const shown =
    nodes.value.length <= MANY_NODES ? nodes.value : [...losing, ...concerned.filter(({ name }) => !lost.has(name))].slice(0, MANY_NODES);
  const waitsNow = [...vms.value.values()].filter(isPending).map(toTile);
  const waitsThen = answer.stranded.map(({ vm, memoryMib }) => ({ name: vm, mib: memoryMib, isNew: false }));
  const notes = answer.steps.flatMap((step) => step.notes);
  return (
    <>
      <div class="two">
        <Snapshot title="Current" shown={shown.map(({ name }) => name)} tilesByNode={before} lost={new Set()} waiting={waitsNow} />
        <Snapshot title="Simulated" shown={shown.map(({ name }) => name)} tilesByNode={after} lost={lost} waiting={waitsThen} />
      </div>
      {shown.length < nodes.value.length && (
        <p class="soft">
          Showing {shown.length} of {formatCount(nodes.value.length, "node")}. The scenario affects {concerned.length}.
        </p>
      )}
      <div class="two">
        <section class="stack">
          <h2>Impact</h2>
          <table>
            <tbody>
              <NodeChange
                name="Memory allocated"
                before={`${Math.round(answer.balanceBefore!.mean * 100)}%`}
                after={`${Math.round(answer.balanceAfter!.mean * 100)}%`}
              />
              <NodeChange
                name="Fullest node"
                before={`${Math.round(answer.balanceBefore!.max * 100)}%`}
                after={`${Math.round(answer.balanceAfter!.max * 100)}%`}
              />
              <NodeChange name="Pending VMs" before={String(waitsNow.length)} after={String(waitsThen.length)} />
              {answer.haFailed > 0 && (
                <NodeChange name="VMs restarted by HA" before="" after={`${answer.haRecovered} of ${answer.haFailed}`} />
              )}
            </tbody>
          </table>
          {notes.length > 0 && (
            <ul class="soft">
              {notes.slice(0, MAX_NOTES).map((note) => (
                <li key={note}>
                  <Prose text={note} />
                </li>
              ))}
              {notes.length > MAX_NOTES && <li>and {notes.length - MAX_NOTES} more</li>}
            </ul>
          )}
          <Code text={formatCommand(["what-if", script])} />
        </section>
        <section>
          <h2>Pending VMs</h2>
          <ul class="list">
            {answer.stranded.length === 0 && <li class="soft">None.</li>}
            {answer.stranded.slice(0, MAX_PENDING).map(({ vm, reasons, state }) => (
              <li key={vm}>
                <StatusBadge shape="wait">{vm}</StatusBadge>
                <span class="soft">
                  <Prose text={formatReasons(reasons) || `its state would be ${state}`} />
                </span>
              </li>
            ))}
            {answer.stranded.length > MAX_PENDING && <li class="soft">and {answer.stranded.length - MAX_PENDING} more</li>}
          </ul>
        </section>
      </div>
      <Migrations moves={answer.steps.flatMap(({ moves }) => moves)} />
      {!hasQuorum.value && <p class="soft">The simulation is based on the last known state.</p>}
    </>
  );
}

/** Also names the VMs whose tiles are too narrow for a label. */
function Migrations({ moves }: { moves: readonly WhatIfMove__Output[] }): JSX.Element | null {
  if (moves.length === 0) return null;
  return (
    <section class="stack">
      <h2>Placement changes</h2>
      <Table
        rows={moves.map((move, i) => ({ ...move, i }))}
        error={null}
        rowKey={({ i }) => String(i)}
        columns={[
          ["VM", ({ vm }) => vm],
          ["From", ({ from }) => from || "–"],
          ["To", ({ to }) => to || "pending"],
          ["Memory", ({ memoryMib }) => formatMib(memoryMib), "n"],
        ]}
      />
    </section>
  );
}

function addTile(map: Map<string, Tile[]>, node: string, tile: Tile): void {
  map.set(node, [...(map.get(node) ?? []), tile]);
}

function NodeChange({ name, before, after }: { name: string; before: string; after: string }): JSX.Element {
  return (
    <tr>
      <td>{name}</td>
      <td class="n">{before}</td>
      <td class="n">{before === after ? after : <b>{after}</b>}</td>
    </tr>
  );
}

interface SnapshotProps {
  title: string;
  /** Node names. */
  shown: readonly string[];
  tilesByNode: ReadonlyMap<string, readonly Tile[]>;
  lost: ReadonlySet<string>;
  waiting: readonly Tile[];
}

function Snapshot({ title, shown, tilesByNode, lost, waiting }: SnapshotProps): JSX.Element {
  const left = currentTiles.value;
  const byName = new Map(nodes.value.map((node) => [node.name, node]));
  const largest = Math.max(1, ...nodes.value.map(capacityMib));
  return (
    <section class="stack">
      <div class="head">
        <h2>{title}</h2>
        <span class="small">GiB free</span>
      </div>
      <ul class="map" style={sizeStyle({ "--max": largest })}>
        {shown.map((name) => {
          const node = byName.get(name);
          if (node === undefined) return null;
          const isLost = lost.has(name) || isNodeDown(node);
          const tiles = tilesByNode.get(name) ?? [];
          // A draining node may keep some of its VMs.
          const gone = isLost ? (left.get(name) ?? []).filter((tile) => !tiles.includes(tile)) : [];
          const added = tiles.reduce((sum, { mib }) => sum + mib, 0) - (left.get(name) ?? []).reduce((sum, { mib }) => sum + mib, 0);
          return (
            <li key={name} class={isNodeDown(node) ? "gone" : undefined}>
              <span class="clip">{name}</span>
              <div class="bar" style={sizeStyle({ "--of": Math.max(1, capacityMib(node)) })}>
                {tiles.map((tile) => (
                  <VmTile key={tile.name} tile={tile} kind={tile.isNew ? "new" : "old"} />
                ))}
                {gone.map((tile) => (
                  <VmTile key={`${tile.name} left`} tile={tile} kind="left" />
                ))}
              </div>
              <span class="n soft">{isLost ? "–" : formatFree(freeMemoryMib(node) - added).replace(" GiB", "")}</span>
            </li>
          );
        })}
        {waiting.length > 0 && (
          <li>
            <span class="wait">pending</span>
            <div class="bar blank" style={sizeStyle({ "--of": largest })}>
              {tilesThatFit(waiting, largest).map((tile) => (
                <VmTile key={tile.name} tile={tile} kind="need" />
              ))}
            </div>
            <span />
          </li>
        )}
      </ul>
    </section>
  );
}

/** The tiles that fit in one row. */
function tilesThatFit(tiles: readonly Tile[], mib: number): Tile[] {
  let left = mib;
  return tiles.flatMap((tile, i) => {
    const width = Math.min(tile.mib, mib);
    if (width > left && i > 0) return [];
    left -= width;
    return [{ ...tile, mib: width }];
  });
}

function VmTile({ tile: { name, mib }, kind }: { tile: Tile; kind: "old" | "new" | "left" | "need" }): JSX.Element {
  const props = { class: kind, style: sizeStyle({ "--m": mib }), title: `${name}, ${formatMib(mib)}` };
  return kind === "new" ? <b {...props}>{name}</b> : <span {...props}>{name}</span>;
}
