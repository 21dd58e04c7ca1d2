/** The first page. It answers without scrolling: is all well, what if a node dies now, is there room, what needs a hand, what is going on. */
import { computed, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { ListAlertsResponse__Output } from "../../gen/roost/v1/alert.ts";
import type { DiagnoseResponse__Output } from "../../gen/roost/v1/doctor.ts";
import type { ForecastHaResponse__Output, HaForecast__Output } from "../../gen/roost/v1/ha.ts";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { isGone, lookOfNode } from "../node-state.ts";
import { CapacityMap, keptRoom, WaitingRow } from "../parts/capacity.tsx";
import { capacityOf, freeOf, memoryOf, memoryOfAll } from "../sizes.ts";
import { Ask } from "../parts/ask.tsx";
import { Ghost, NodeName, State } from "../parts/basics.tsx";
import { findingKey, FindingLine, problemsOf } from "../parts/finding.tsx";
import { TaskLine } from "../parts/tasks.tsx";
import { cluster, hasQuorum, nodes, seesCluster, TIME, useReading, vdcOf, type Vm, vms, vmsByName } from "../store.ts";
import { count, memory, names, room, seconds } from "../text.ts";
import { isWaiting, lookOf, needsSomeone, whyWaiting } from "../vm-state.ts";
import { Begin } from "./begin.tsx";

/** Findings that are shown before the rest is only counted. */
const MOST_FINDINGS = 3;
const MOST_TASKS = 5;

const troubled = computed(() => [...vms.value.values()].filter(needsSomeone));
const waiting = computed(() => troubled.value.filter(isWaiting).toSorted((a, b) => memoryOf(b) - memoryOf(a)));
const byNode = computed(() =>
  Map.groupBy(
    [...vms.value.values()]
      .filter((vm) => vm.node !== "")
      .toSorted((a, b) => memoryOf(b) - memoryOf(a) || a.name.localeCompare(b.name, "en")),
    (vm) => vm.node,
  ),
);

export function Overview(): JSX.Element {
  if (vms.value.size === 0) return <Begin />;
  return (
    <>
      <Answer />
      {seesCluster() && <Room />}
      <div class="two">
        <Hand />
        <GoingOn />
      </div>
    </>
  );
}

/** One sentence made from the state. */
function Answer(): JSX.Element {
  const all = [...vms.value.values()];
  const running = all.filter((vm) => lookOf(vm).shape === "run").length;
  const off = all.filter((vm) => vm.desired !== "on" && lookOf(vm).shape === "off").length;
  const [first] = troubled.value;
  const ready = nodes.value.filter((node) => node.state === "ready");
  const others = nodes.value.filter((node) => node.state !== "ready");
  const voters = nodes.value.filter((node) => node.role === "voter" || node.role === "witness").length;
  const sum = hasQuorum.value
    ? running + off === all.length && off > 0
      ? `${count(running, "VM")} run${running === 1 ? "s" : ""}, ${off} ${off === 1 ? "is" : "are"} off.`
      : running === all.length
        ? all.length === 1
          ? "The VM runs."
          : `All ${all.length} VMs run.`
        : `${running} of ${all.length} VMs run.`
    : `${count(running, "VM")} ran when this was last known.`;
  return (
    <div>
      <h1 aria-live="polite">
        {sum} <GoneNodes /> {first !== undefined && <Trouble vm={first} more={troubled.value.length - 1} />}
      </h1>
      {seesCluster() && hasQuorum.value && (
        <p class="soft">
          {others.length === 0 ? `${count(ready.length, "node")} ready` : `${ready.length} of ${count(nodes.value.length, "node")} ready; `}
          {names(others.map((node) => `${node.name}: ${lookOfNode(node).word}`))},{" "}
          {voters === nodes.value.length ? "all vote" : `${voters} of them vote${voters === 1 ? "s" : ""}`}.
        </p>
      )}
    </div>
  );
}

function GoneNodes(): JSX.Element | null {
  const [node, ...others] = nodes.value.filter(isGone);
  if (node === undefined) return null;
  if (others.length > 0)
    return (
      <>
        <a href="/nodes">{others.length + 1} nodes</a> do not answer.
      </>
    );
  return (
    <>
      Node <NodeName name={node.name} /> is {lookOfNode(node).word}.
    </>
  );
}

function Trouble({ vm, more }: { vm: Vm; more: number }): JSX.Element {
  const isMemory = vm.pendingReasons.some(({ code }) => code === "memory");
  return (
    <>
      <a href={`/vms/${encodeURIComponent(vm.name)}?tab=where`}>{vm.name}</a> {lookOf(vm).word}
      {isWaiting(vm) && isMemory ? " for memory" : ""}
      {more > 0 && (
        <>
          , and <a href="/vms?q=needs:someone">{more} more</a>
        </>
      )}
      .
    </>
  );
}

function Room(): JSX.Element {
  const reading = useReading<ForecastHaResponse__Output>("/ha/forecast", ["node", "vm", "cluster.setting", "policy"]);
  const lost = useSignal("");
  const forecasts = reading.value.value?.forecasts ?? [];
  const place = new Map(nodes.value.map((node, i) => [node.name, i]));
  const placeOf = ({ lost: [name = ""] }: HaForecast__Output): number => place.get(name) ?? 0;
  const single = forecasts.filter((forecast) => forecast.lost.length === 1).toSorted((a, b) => placeOf(a) - placeOf(b));
  const shown = single.find((forecast) => forecast.lost[0] === lost.value);
  const kept = keptRoom(forecasts, vmsByName.value);
  const largest = Math.max(0, ...nodes.value.map(capacityOf));
  const free = nodes.value.map(freeOf);
  const inVms = memoryOfAll([...byNode.value.values()].flat());
  const keptMib = nodes.value.reduce((sum, node) => sum + Math.min(Math.max(0, freeOf(node)), kept.get(node.name) ?? 0), 0);
  return (
    <section class="stack" aria-labelledby="room">
      <div class="head">
        <div>
          <h2 id="room">{verdict(single)}</h2>
          <p aria-live="polite">{shown === undefined ? calm(single) : fates(shown)}</p>
        </div>
        <LossPick
          names={hasQuorum.value ? single.map((forecast) => forecast.lost[0] ?? "") : []}
          lost={lost.value}
          onPick={(name) => (lost.value = name)}
        />
      </div>
      {nodes.value.length === 0 ? (
        <Ghost />
      ) : (
        <CapacityMap
          nodes={nodes.value}
          vmsOf={byNode.value}
          kept={kept}
          loss={shown === undefined ? null : { node: lost.value, to: coming(shown) }}
        >
          {waiting.value.slice(0, MOST_FINDINGS).map((vm) => (
            <WaitingRow key={vm.id} vm={vm} largest={largest} />
          ))}
        </CapacityMap>
      )}
      <ul class="key small">
        <li>
          <i />
          {memory(inVms)} in VMs
        </li>
        <li>
          <i class="kept" />
          {room(keptMib)} kept for a failure
        </li>
        <li>
          <i class="free" />
          {room(free.reduce((sum, mib) => sum + Math.max(0, mib), 0) - keptMib)} free; the most on one node is {room(Math.max(0, ...free))}
        </li>
      </ul>
    </section>
  );
}

/** What a forecast lets down: VMs that would not run again by themselves. */
const failing = (forecast: HaForecast__Output): number => forecast.vms.filter(({ fate }) => fate !== "recovers").length;

function verdict(forecasts: readonly HaForecast__Output[]): string {
  if (!hasQuorum.value) return "Nothing is recovered now";
  if (forecasts.length === 0) return "What if a node dies now?";
  if (forecasts.some((forecast) => !forecast.quorum)) return "The cluster needs every voter";
  return forecasts.some((forecast) => failing(forecast) > 0) ? "Not every node can die" : "Any one node can die";
}

function calm(forecasts: readonly HaForecast__Output[]): string {
  if (!hasQuorum.value) return "VMs of a node that dies run again as soon as there is a majority.";
  const budgetMs = Math.max(0, ...forecasts.filter(({ recovers }) => recovers > 0).map((forecast) => forecast.budgetMs));
  const alone = forecasts.filter((forecast) => !forecast.quorum);
  if (forecasts.length === 0) return "The forecast is being made.";
  if (alone.length > 0)
    return `Without ${alone.length > 1 ? "any one of " : ""}${names(alone.map(({ lost }) => lost[0] ?? ""))} there is no majority, and nothing would be recovered.`;
  const worst = forecasts.toSorted((a, b) => failing(b) - failing(a))[0];
  if (worst !== undefined && failing(worst) > 0) {
    const down = worst.vms.filter(({ fate }) => fate !== "recovers").map(({ vm }) => vm);
    return `If ${worst.lost[0]} died, ${names(down)} would not run again by ${down.length === 1 ? "itself" : "themselves"}.`;
  }
  return budgetMs === 0
    ? "No VM runs under HA."
    : `Every VM would run again within ${seconds(budgetMs)}: computed for each of the ${forecasts.length} nodes.`;
}

/** What would become of each VM of the lost node, in words. */
function fates({ lost, vms: all, quorum, budgetMs }: HaForecast__Output): string {
  if (!quorum) return `If ${lost[0]} died, there would be no majority, and nothing would be recovered.`;
  if (all.length === 0) return `Nothing runs on ${lost[0]}.`;
  const moved = all.filter(({ to }) => to !== "").map(({ vm, to }) => `${vm} to ${to}`);
  const down = all.filter(({ fate }) => fate !== "recovers");
  const rest = down.length === 0 ? "" : ` Not by itself: ${names(down.map(({ vm, why }) => (why === "" ? vm : `${vm} (${why})`)))}.`;
  return `If ${lost[0]} died: ${moved.length === 0 ? "nothing would run again" : `${names(moved, 8)}, within ${seconds(budgetMs)}`}.${rest}`;
}

function coming(forecast: HaForecast__Output): Map<string, Vm[]> {
  const to = new Map<string, Vm[]>();
  for (const fate of forecast.vms) {
    const vm = vmsByName.value.get(fate.vm);
    if (fate.to !== "" && vm !== undefined) to.set(fate.to, [...(to.get(fate.to) ?? []), vm]);
  }
  return to;
}

/** Up to this number of nodes each has its own button. */
const MOST_BUTTONS = 7;

function LossPick({
  names: all,
  lost,
  onPick,
}: {
  names: readonly string[];
  lost: string;
  onPick: (name: string) => void;
}): JSX.Element | null {
  if (all.length < 2) return null;
  if (all.length > MOST_BUTTONS)
    return (
      <div class="acts">
        <label for="loss">Show the loss of</label>
        <select id="loss" value={lost} onChange={(event) => onPick(event.currentTarget.value)}>
          <option value="">none</option>
          {all.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </div>
    );
  return (
    <div class="acts" role="radiogroup" aria-labelledby="loss">
      <span class="small" id="loss">
        Show the loss of
      </span>
      <div class="pick tight">
        {[...all, ""].map((name) => (
          <label key={name}>
            <input type="radio" name="dies" checked={lost === name} onChange={() => onPick(name)} />
            <span>{name || "none"}</span>
          </label>
        ))}
      </div>
    </div>
  );
}

/** What waits for a person, with the way out. */
function Hand(): JSX.Element {
  const doctor = useReading<DiagnoseResponse__Output>(seesCluster() ? "/doctor" : "", ["node.state", "alert"]);
  const alerts = useReading<ListAlertsResponse__Output>(seesCluster() ? "/alerts" : "", ["alert"]).value.value?.alerts;
  const alarms = cluster.value?.alarms ?? [];
  const findings = [
    ...alarms.map((text) => (
      <li key={text}>
        <State shape="bad">{text}</State>
      </li>
    )),
    ...troubled.value.slice(0, MOST_FINDINGS).map((vm) => <TroubledVm key={vm.id} vm={vm} />),
    ...problemsOf(alerts, doctor.value.value?.findings)
      .filter(({ code }) => code !== "alarm")
      .map((finding) => <FindingLine key={findingKey(finding)} finding={finding} />),
  ];
  const more = findings.length + Math.max(0, troubled.value.length - MOST_FINDINGS) - MOST_FINDINGS;
  return (
    <section>
      <h2>Needs a hand</h2>
      <ul class="list">
        {findings.length === 0 && (
          <li class="soft">
            {doctor.value.refusal?.message ?? (doctor.value.value === null && seesCluster() ? "Looking at every node …" : "Nothing.")}
          </li>
        )}
        {findings.slice(0, MOST_FINDINGS)}
        {more > 0 && (
          <li>
            <a href={troubled.value.length > MOST_FINDINGS ? "/vms?q=needs:someone" : "/alerts"}>and {more} more</a>
          </li>
        )}
      </ul>
    </section>
  );
}

function TroubledVm({ vm }: { vm: Vm }): JSX.Element {
  const { shape, word } = lookOf(vm);
  return (
    <li>
      <State shape={shape}>{isWaiting(vm) ? `${vm.name} waits for a node` : `${vm.name}: ${word}`}</State>
      <span class="soft">{isWaiting(vm) ? whyWaiting(vm) : vm.reason}</span>
      <span class="acts">
        <a class="btn" href={`/vms/${encodeURIComponent(vm.name)}?tab=${isWaiting(vm) ? "where" : "history"}`}>
          Why
        </a>
        {isWaiting(vm) && (
          <Ask vdc={vdcOf(vm)} form={(forms) => forms.changeVm(vm)}>
            Change it
          </Ask>
        )}
      </span>
    </li>
  );
}

function GoingOn(): JSX.Element {
  const tasks = useReading<ListTasksResponse__Output>(`/tasks?pageSize=${MOST_TASKS}`, [TIME, "task", "vm"]);
  const all = tasks.value.value?.tasks;
  return (
    <section>
      <h2>Going on</h2>
      <ul class="list">
        {all === undefined && (
          <li>
            <Ghost lines={2} />
          </li>
        )}
        {all?.length === 0 && <li class="soft">Nothing yet.</li>}
        {all?.map((task) => (
          <TaskLine key={task.id} task={task} />
        ))}
      </ul>
    </section>
  );
}
