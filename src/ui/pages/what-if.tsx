/** Questions to a copy of the cluster: nodes die or are drained, VMs come. Before and after stand side by side, and nothing changes. */
import { computed, useComputed } from "@preact/signals";
import type { JSX } from "preact";
import type { WhatIfMove__Output, WhatIfResponse__Output } from "../../gen/roost/v1/scheduler.ts";
import { Code, Ghost, hrefWith, Refused, State } from "../parts/basics.tsx";
import { NamePick } from "../parts/name-pick.tsx";
import { Table } from "../parts/table.tsx";
import { query, refine } from "../place.ts";
import { roost } from "../shell.ts";
import { isGone } from "../node-state.ts";
import { capacityOf, freeOf, memoryOf, sizes } from "../sizes.ts";
import { hasQuorum, nodes, useReading, type VmRow, vms, vmsByName, vmsByNode } from "../store.ts";
import { count, memory, moment, names, room } from "../text.ts";
import { isWaiting, reasonsText } from "../vm-state.ts";

/** A VM with its size, MiB, as it is drawn. */
interface Tile {
  name: string;
  mib: number;
  isNew: boolean;
}

function tileOf(vm: VmRow): Tile {
  return { name: vm.name, mib: memoryOf(vm), isNew: false };
}

/** What is on each node now. */
const tilesNow = computed(() => new Map([...vmsByNode.value].map(([node, here]) => [node, here.map(tileOf)])));

export function WhatIf(): JSX.Element {
  const statements = useComputed(() =>
    (query.value.get("do") ?? "")
      .split(";")
      .map((text) => text.trim())
      .filter((text) => text !== ""),
  );
  const script = statements.value.join("; ");
  const reading = useReading<WhatIfResponse__Output>(script === "" ? "" : "/what-if", ["node", "vm", "policy", "cluster.setting"], {
    script,
    consistency: "stale",
  }).value;
  const ask = (all: readonly string[]): void => refine({ do: all.join("; ") });
  return (
    <>
      <div>
        <h1 aria-live="polite">{reading.value === null ? "What if?" : sentence(reading.value)}</h1>
        <p class="soft">
          This is a copy of the cluster{reading.value === null ? "" : ` as of ${moment(Date.now())}`}. Nothing here changes the real one.
        </p>
      </div>
      <Question statements={statements.value} ask={ask} />
      <Refused what="This cannot be played." refusal={reading.refusal} />
      {script !== "" && reading.value === null && reading.refusal === null && <Ghost />}
      {script === "" && (
        <Side
          title="Now"
          shown={nodes.value.slice(0, MANY_NODES).map(({ name }) => name)}
          vmsOf={tilesNow.value}
          lost={new Set()}
          waiting={[]}
        />
      )}
      {reading.value !== null && <Answer answer={reading.value} script={script} />}
    </>
  );
}

function sentence({ stranded, steps, nodes: after }: WhatIfResponse__Output): string {
  const full = after.filter((node) => node.stateAfter === "draining" && node.vmsAfter > 0).map(({ node }) => node);
  if (full.length > 0) return `${names(full)} would not get empty.`;
  const before = new Set([...vms.value.values()].filter(isWaiting).map((vm) => vm.name));
  const more = stranded.filter(({ vm }) => !before.has(vm));
  const moved = new Set(steps.flatMap(({ moves }) => moves.filter(({ to }) => to !== "").map(({ vm }) => vm)));
  const runs = moved.size === 0 ? "Nothing moves." : `${count(moved.size, "VM")} would start or run elsewhere.`;
  if (more.length === 0) return `${runs} ${before.size > 0 ? "No other VM would wait." : "No VM would wait."}`;
  return `${names(more.map(({ vm }) => vm))} would wait${before.size > 0 ? ", too" : ""}.`;
}

/** The statements, each of which can be taken away, and what can be added. */
function Question({ statements, ask }: { statements: readonly string[]; ask: (all: readonly string[]) => void }): JSX.Element {
  const add = (text: string): void => ask([...statements, text]);
  const living = nodes.value.filter((node) => !isGone(node)).map(({ name }) => name);
  const zones = [...new Set(nodes.value.map(({ zone }) => zone))].filter(Boolean).sort();
  const pick = (label: string, of: readonly string[], picked: (name: string) => void): JSX.Element => (
    <NamePick label={`What if ${label}`} empty={`${label}…`} names={of} pick={(name) => name === "" || picked(name)} />
  );
  return (
    <section class="acts gap" aria-label="The question">
      {statements.length > 0 && (
        <div class="acts">
          {statements.map((text, i) => (
            <span key={i} class="chip">
              {text}
              <a href={hrefWith("do", statements.filter((_, at) => at !== i).join("; ") || null)} aria-label={`Take away: ${text}`}>
                ×
              </a>
            </span>
          ))}
        </div>
      )}
      <div class="acts">
        <span class="small">What if {statements.length > 0 && "also"}</span>
        {pick("a node dies", living, (name) => add(`fail ${name}`))}
        {pick("a zone dies", zones, (name) => add(`fail zone ${name}`))}
        {pick("a node is drained", living, (name) => add(`drain ${name}`))}
        {pick("one more VM comes, like", [...vmsByName.value.keys()], (name) => ask(oneMore(statements, name)))}
      </div>
    </section>
  );
}

/** `add 2 web` in place of a second `add 1 web`. */
function oneMore(statements: readonly string[], name: string): string[] {
  const adds = statements.map((text) => text.split(/\s+/)).map(([verb, many, vm]) => (verb === "add" && vm === name ? Number(many) : 0));
  const at = adds.findIndex((many) => many > 0);
  return at < 0 ? [...statements, `add 1 ${name}`] : statements.with(at, `add ${(adds[at] ?? 0) + 1} ${name}`);
}

const MOST_NOTES = 6;
const MOST_WAITING = 12;
/** Of more nodes only some are drawn on which something changes. */
const MANY_NODES = 10;

function Answer({ answer, script }: { answer: WhatIfResponse__Output; script: string }): JSX.Element {
  const before = tilesNow.value;
  const after = new Map(before);
  for (const { vm, from, to, memoryMib } of answer.steps.flatMap(({ moves }) => moves)) {
    after.set(
      from,
      (after.get(from) ?? []).filter(({ name }) => name !== vm),
    );
    if (to !== "") put(after, to, { name: vm, mib: memoryMib, isNew: true });
  }
  const lost = new Set(
    answer.nodes.filter(({ stateBefore, stateAfter }) => stateBefore !== stateAfter && stateAfter !== "ready").map(({ node }) => node),
  );
  const changed = new Set(answer.steps.flatMap(({ moves }) => moves.flatMap(({ from, to }) => [from, to])).concat([...lost]));
  const concerned = nodes.value.filter(({ name }) => changed.has(name));
  const losing = concerned.filter(({ name }) => lost.has(name)).slice(0, MANY_NODES / 2);
  const shown =
    nodes.value.length <= MANY_NODES ? nodes.value : [...losing, ...concerned.filter(({ name }) => !lost.has(name))].slice(0, MANY_NODES);
  const waitsNow = [...vms.value.values()].filter(isWaiting).map(tileOf);
  const waitsThen = answer.stranded.map(({ vm, memoryMib }) => ({ name: vm, mib: memoryMib, isNew: false }));
  const notes = answer.steps.flatMap((step) => step.notes);
  return (
    <>
      <div class="two">
        <Side title="Now" shown={shown.map(({ name }) => name)} vmsOf={before} lost={new Set()} waiting={waitsNow} />
        <Side title="Then" shown={shown.map(({ name }) => name)} vmsOf={after} lost={lost} waiting={waitsThen} />
      </div>
      {shown.length < nodes.value.length && (
        <p class="soft">
          {shown.length} of {count(nodes.value.length, "node")} are drawn. Something changes on {concerned.length}.
        </p>
      )}
      <div class="two">
        <section class="stack">
          <h2>What would change</h2>
          <table>
            <tbody>
              <Changed
                name="Memory in use"
                before={`${Math.round(answer.balanceBefore!.mean * 100)} %`}
                after={`${Math.round(answer.balanceAfter!.mean * 100)} %`}
              />
              <Changed
                name="The fullest node"
                before={`${Math.round(answer.balanceBefore!.max * 100)} %`}
                after={`${Math.round(answer.balanceAfter!.max * 100)} %`}
              />
              <Changed name="VMs that wait" before={String(waitsNow.length)} after={String(waitsThen.length)} />
              {answer.haFailed > 0 && (
                <Changed name="VMs under HA that run again" before="" after={`${answer.haRecovered} of ${answer.haFailed}`} />
              )}
            </tbody>
          </table>
          {notes.length > 0 && (
            <ul class="soft">
              {notes.slice(0, MOST_NOTES).map((note) => (
                <li key={note}>{note}</li>
              ))}
              {notes.length > MOST_NOTES && <li>and {notes.length - MOST_NOTES} more</li>}
            </ul>
          )}
          <Code text={roost(["what-if", script])} />
        </section>
        <section>
          <h2>What would wait, and why</h2>
          <ul class="list">
            {answer.stranded.length === 0 && <li>Nothing.</li>}
            {answer.stranded.slice(0, MOST_WAITING).map(({ vm, reasons, state }) => (
              <li key={vm}>
                <State shape="wait">{vm}</State>
                <span class="soft">{reasonsText(reasons) || state}</span>
              </li>
            ))}
            {answer.stranded.length > MOST_WAITING && <li class="soft">and {answer.stranded.length - MOST_WAITING} more</li>}
          </ul>
        </section>
      </div>
      <Moves moves={answer.steps.flatMap(({ moves }) => moves)} />
      {!hasQuorum.value && <p class="soft">The copy is of the last known state.</p>}
    </>
  );
}

/** The name of a small VM does not fit into its tile. */
function Moves({ moves }: { moves: readonly WhatIfMove__Output[] }): JSX.Element | null {
  if (moves.length === 0) return null;
  return (
    <section class="stack">
      <h2>Each move</h2>
      <Table
        rows={moves.map((move, i) => ({ ...move, i }))}
        refusal={null}
        keyOf={({ i }) => String(i)}
        columns={[
          ["VM", ({ vm }) => vm],
          ["From", ({ from }) => from || "–"],
          ["To", ({ to }) => to || "no node"],
          ["Memory", ({ memoryMib }) => memory(memoryMib), "n"],
        ]}
      />
    </section>
  );
}

function put(map: Map<string, Tile[]>, node: string, tile: Tile): void {
  map.set(node, [...(map.get(node) ?? []), tile]);
}

function Changed({ name, before, after }: { name: string; before: string; after: string }): JSX.Element {
  return (
    <tr>
      <td>{name}</td>
      <td class="n">{before}</td>
      <td class="n">{before === after ? after : <b>{after}</b>}</td>
    </tr>
  );
}

interface SideProps {
  title: string;
  /** Names of nodes. */
  shown: readonly string[];
  vmsOf: ReadonlyMap<string, readonly Tile[]>;
  lost: ReadonlySet<string>;
  waiting: readonly Tile[];
}

function Side({ title, shown, vmsOf, lost, waiting }: SideProps): JSX.Element {
  const left = tilesNow.value;
  const byName = new Map(nodes.value.map((node) => [node.name, node]));
  const largest = Math.max(1, ...nodes.value.map(capacityOf));
  return (
    <section class="stack">
      <div class="head">
        <h2>{title}</h2>
        <span class="small">GiB free</span>
      </div>
      <ul class="map" style={sizes({ "--max": largest })}>
        {shown.map((name) => {
          const node = byName.get(name);
          if (node === undefined) return null;
          const isLost = lost.has(name) || isGone(node);
          const tiles = vmsOf.get(name) ?? [];
          // A node that is drained may keep some of its VMs.
          const gone = isLost ? (left.get(name) ?? []).filter((tile) => !tiles.includes(tile)) : [];
          const added = tiles.reduce((sum, { mib }) => sum + mib, 0) - (left.get(name) ?? []).reduce((sum, { mib }) => sum + mib, 0);
          return (
            <li key={name}>
              <span class="clip">{name}</span>
              <div class="bar" style={sizes({ "--of": Math.max(1, capacityOf(node)) })}>
                {tiles.map((tile) => (
                  <Drawn key={tile.name} tile={tile} kind={tile.isNew ? "new" : "old"} />
                ))}
                {gone.map((tile) => (
                  <Drawn key={`${tile.name} left`} tile={tile} kind="left" />
                ))}
              </div>
              <span class="n soft">{isLost ? "–" : room(freeOf(node) - added).replace(" GiB", "")}</span>
            </li>
          );
        })}
        {waiting.length > 0 && (
          <li>
            <span class="wait">wait</span>
            <div class="bar blank" style={sizes({ "--of": largest })}>
              {fitting(waiting, largest).map((tile) => (
                <Drawn key={tile.name} tile={tile} kind="need" />
              ))}
            </div>
            <span />
          </li>
        )}
      </ul>
    </section>
  );
}

/** As many as there is room for in one row. */
function fitting(tiles: readonly Tile[], mib: number): Tile[] {
  let left = mib;
  return tiles.flatMap((tile, i) => {
    const width = Math.min(tile.mib, mib);
    if (width > left && i > 0) return [];
    left -= width;
    return [{ ...tile, mib: width }];
  });
}

function Drawn({ tile: { name, mib }, kind }: { tile: Tile; kind: "old" | "new" | "left" | "need" }): JSX.Element {
  const props = { class: kind, style: sizes({ "--m": mib }), title: `${name}, ${memory(mib)}` };
  return kind === "new" ? <b {...props}>{name}</b> : <span {...props}>{name}</span>;
}
