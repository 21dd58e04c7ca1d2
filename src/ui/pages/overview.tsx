/** The first page. It answers without scrolling: is all well, what if a node dies now, is there room, what needs a hand, what is going on. */
import { computed } from "@preact/signals";
import type { JSX } from "preact";
import type { ListAlertsResponse__Output } from "../../gen/roost/v1/alert.ts";
import type { ListFailoversResponse__Output } from "../../gen/roost/v1/cluster.ts";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { isGone, lookOfNode } from "../node-state.ts";
import { lossesOf, lossText } from "../failovers.ts";
import { Room } from "../parts/room.tsx";
import { Ask } from "../parts/ask.tsx";
import { Ghost, NodeName, State } from "../parts/basics.tsx";
import { findingKey, FindingLine, problemsOf, useDoctor } from "../parts/finding.tsx";
import { ENDED, TaskLine } from "../parts/tasks.tsx";
import {
  cluster,
  hasQuorum,
  type Node,
  nodes,
  seesCluster,
  TIME,
  useReading,
  vdcOf,
  type VmRow,
  vms,
  vmsByNode,
  wholeVm,
} from "../store.ts";
import { count, figure, moment, names } from "../text.ts";
import { isWaiting, lookOf, needsSomeone, whyWaiting } from "../vm-state.ts";
import { Begin } from "./begin.tsx";

/** Findings that are shown before the rest is only counted. */
const MOST_FINDINGS = 3;
const MOST_TASKS = 4;
const MOST_OPEN = 20;

const isEmpty = computed(() => vms.value.size === 0);
/** Nodes that do not answer and still have VMs. Each is one thing that needs a hand, however many VMs it has. */
const silent = computed(() => nodes.value.filter((node) => isGone(node) && node.vms > 0));
const troubled = computed(() => {
  const explained = new Set(silent.value.map(({ name }) => name));
  return [...vms.value.values()].filter((vm) => needsSomeone(vm) && !explained.has(vm.node));
});

export function Overview(): JSX.Element {
  if (isEmpty.value) return <Begin />;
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
  const running = all.filter((vm) => vm.state === "running" || vm.state === "migrating").length;
  const off = all.filter((vm) => vm.desired !== "on" && lookOf(vm).shape === "off").length;
  const [first] = troubled.value;
  const sum = hasQuorum.value
    ? running + off === all.length && off > 0
      ? `${count(running, "VM")} run${running === 1 ? "s" : ""}, ${figure(off)} ${off === 1 ? "is" : "are"} off.`
      : running === all.length
        ? all.length === 1
          ? "The VM runs."
          : `All ${figure(all.length)} VMs run.`
        : `${figure(running)} of ${count(all.length, "VM")} run${running === 1 ? "s" : ""}.`
    : `${count(running, "VM")} ran when this was last known.`;
  return (
    <div>
      <h1 aria-live="polite">
        {sum} <GoneNodes /> {first !== undefined && <Trouble vm={first} more={troubled.value.length - 1} />}
      </h1>
      {seesCluster() && hasQuorum.value && <p class="soft">{nodesText()}</p>}
    </div>
  );
}

function nodesText(): string {
  const all = nodes.value;
  const others = all.filter((node) => node.state !== "ready");
  const voters = all.filter((node) => node.role === "voter" || node.role === "witness");
  const answering = voters.filter((node) => !isGone(node)).length;
  const ready = `${others.length > 0 ? `${figure(all.length - others.length)} of ` : ""}${count(all.length, "node")} ready`;
  const votes =
    answering < voters.length
      ? `${figure(answering)} of ${figure(voters.length)} voters answer`
      : voters.length === all.length && all.length > 1
        ? "all vote"
        : `${voters.length} ${voters.length === 1 ? "votes" : "vote"}`;
  const rest = others.length === 0 ? "" : ` Not ready: ${names(others.map((node) => `${node.name} (${lookOfNode(node).word})`))}.`;
  return `${ready}, ${votes}.${rest}`;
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

function Trouble({ vm, more }: { vm: VmRow; more: number }): JSX.Element {
  const isMemory = vm.pendingReasons.some(({ code }) => code === "memory");
  return (
    <>
      <a href={`/vms/${encodeURIComponent(vm.name)}?tab=where`}>{vm.name}</a> {vm.state === "unknown" && "is "}
      {lookOf(vm).word}
      {isWaiting(vm) && isMemory ? " for memory" : ""}
      {more > 0 && (
        <>
          , and <a href="/vms?q=needs:someone">{figure(more)} more</a>
        </>
      )}
      .
    </>
  );
}

/** What waits for a person, with the way out. */
function Hand(): JSX.Element {
  const doctor = useDoctor(seesCluster());
  const alerts = useReading<ListAlertsResponse__Output>(seesCluster() ? "/alerts" : "", ["alert"]).value.value?.alerts;
  const alarms = cluster.value?.alarms ?? [];
  const problems = problemsOf(alerts, doctor.value.value).filter(({ code }) => code !== "alarm");
  // What has a button comes first. Of findings with the same button one is enough, and it stands for the VMs that it is about.
  const errors = problems.filter(({ severity, remedies }) => severity === "error" && remedies.length > 0);
  const causes = [...new Map(errors.map((one) => [JSON.stringify(one.remedies), one])).values()];
  const named = new Set(causes.map(({ object: about }) => `${about?.kind} ${about?.name}`));
  const others = troubled.value.filter(({ name, node }) => !named.has(`vm ${name}`) && !named.has(`node ${node}`));
  const gone = silent.value.filter(({ name }) => !named.has(`node ${name}`));
  const alike = [...Map.groupBy(others, (vm) => `${vm.state} ${whyOf(vm)}`).values()];
  const line = (finding: (typeof problems)[number]): JSX.Element => <FindingLine key={findingKey(finding)} finding={finding} />;
  const findings = [
    ...alarms.map((text) => (
      <li key={text}>
        <State shape="bad">{text}</State>
      </li>
    )),
    ...causes.map(line),
    ...gone.map((node) => <SilentNode key={node.id} node={node} />),
    ...alike.map((group) => <TroubledVms key={group[0]?.id} group={group} />),
    ...problems.filter((one) => !errors.includes(one)).map(line),
  ];
  const more = findings.length - MOST_FINDINGS;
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
            <a href={gone.length + alike.length > MOST_FINDINGS ? "/vms?q=needs:someone" : "/alerts"}>and {more} more</a>
          </li>
        )}
      </ul>
    </section>
  );
}

function SilentNode({ node }: { node: Node }): JSX.Element {
  const here = (vmsByNode.value.get(node.name) ?? []).map(({ name }) => name);
  return (
    <li>
      <State shape="bad">{`${node.name} is ${lookOfNode(node).word}, with ${count(node.vms, "VM")}`}</State>
      <span class="soft">
        Nobody knows whether {names(here)} still {here.length === 1 ? "runs" : "run"}.
      </span>
      <span class="acts">
        <a class="btn" href="/failovers">
          Follow the failover
        </a>
        <a class="btn" href={`/nodes/${encodeURIComponent(node.name)}`}>
          <span class="clip">Open {node.name}</span>
        </a>
      </span>
    </li>
  );
}

function whyOf(vm: VmRow): string {
  return isWaiting(vm) ? whyWaiting(vm) : vm.reason;
}

/** @param group VMs in the same state for the same reason */
function TroubledVms({ group }: { group: readonly VmRow[] }): JSX.Element | null {
  const [vm] = group;
  if (vm === undefined) return null;
  const { shape, word } = lookOf(vm);
  const who = names(group.map(({ name }) => name));
  return (
    <li>
      <State shape={shape}>{isWaiting(vm) ? `${who} ${group.length === 1 ? "waits" : "wait"} for a node` : `${who}: ${word}`}</State>
      <span class="soft">{whyOf(vm)}</span>
      <span class="acts">
        <a class="btn" href={`/vms/${encodeURIComponent(vm.name)}?tab=${isWaiting(vm) ? "where" : "history"}`}>
          Why
        </a>
        {group.length > 1 && (
          <a class="btn" href="/vms?q=needs:someone">
            Show them
          </a>
        )}
        {isWaiting(vm) && group.length === 1 && (
          <Ask vdc={vdcOf(vm)} form={async (forms) => forms.changeVm(await wholeVm(vm))}>
            Change it
          </Ask>
        )}
      </span>
    </li>
  );
}

/** What is open comes first. The last loss of a node stands among what is done. */
function GoingOn(): JSX.Element {
  const open = useReading<ListTasksResponse__Output>(`/tasks?states=open&pageSize=${MOST_OPEN}`, [TIME, "task", "vm"]).value.value?.tasks;
  const ended = useReading<ListTasksResponse__Output>(`/tasks?${ENDED}&pageSize=${MOST_TASKS}`, ["task"]).value.value?.tasks;
  const failovers = useReading<ListFailoversResponse__Output>(seesCluster() ? "/failovers" : "", ["failover", "task.done"]).value.value
    ?.failovers;
  const [loss] = lossesOf(failovers ?? []);
  // A VM that waits for a node stands under "Needs a hand".
  const going = open?.filter(({ waits }) => waits[0]?.kind !== "scheduler") ?? [];
  const tasks = open && ended && [...going, ...ended.filter(({ id }) => !open.some((task) => task.id === id))];
  return (
    <section>
      <h2>Going on</h2>
      <ul class="list">
        {tasks === undefined && (
          <li>
            <Ghost lines={2} />
          </li>
        )}
        {tasks?.length === 0 && <li class="soft">Nothing yet.</li>}
        {tasks?.slice(0, MOST_TASKS - (loss === undefined ? 0 : 1)).map((task) => (
          <TaskLine key={task.id} task={task} />
        ))}
        {loss !== undefined && (
          <li>
            <span class="head line">
              <a href={`/failovers/${encodeURIComponent(loss.key)}`}>{lossText(loss)}</a>
              <time class="soft">{moment(loss.atMs)}</time>
            </span>
          </li>
        )}
      </ul>
    </section>
  );
}
