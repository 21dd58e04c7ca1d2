/** The first page. It answers without scrolling: is all well, what if a node dies now, is there room, what needs a hand, what is going on. */
import { computed } from "@preact/signals";
import type { JSX } from "preact";
import type { ListAlertsResponse__Output } from "../../gen/roost/v1/alert.ts";
import type { ListFailoversResponse__Output } from "../../gen/roost/v1/cluster.ts";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { isNodeDown, nodeBadge } from "../view-models/node-state.ts";
import { groupFailovers, describeRecovery } from "../view-models/failovers.ts";
import { CapacityPanel } from "../components/charts/headroom.tsx";
import { FormButton } from "../components/form/button.tsx";
import { Skeleton, NodeName, StatusBadge } from "../components/basics.tsx";
import { findingKey, FindingLine, mergeProblems, useDoctor } from "../components/finding.tsx";
import { FINISHED_QUERY, TaskLine } from "../components/tasks.tsx";
import {
  cluster,
  hasQuorum,
  type Node,
  nodes,
  canViewCluster,
  PERIODIC,
  useQuery,
  getVdcName,
  type VmRow,
  vms,
  vmsByNode,
  fetchVm,
} from "../client/store.ts";
import { pluralize, formatNumber, formatTime, formatNames } from "../format/text.ts";
import { isPending, vmBadge, needsAttention, pendingReason } from "../view-models/vm-state.ts";
import { GettingStarted } from "./getting-started.tsx";

/** Findings that are shown before the rest is only counted. */
const MAX_FINDINGS = 3;
const MAX_TASKS = 4;
const MAX_OPEN_TASKS = 20;

const isEmpty = computed(() => vms.value.size === 0);
/** Nodes that do not answer and still have VMs. Each is one thing that needs a hand, however many VMs it has. */
const unreachableNodes = computed(() => nodes.value.filter((node) => isNodeDown(node) && node.vms > 0));
const unhealthyVms = computed(() => {
  const explained = new Set(unreachableNodes.value.map(({ name }) => name));
  return [...vms.value.values()].filter((vm) => needsAttention(vm) && !explained.has(vm.node));
});

export function Overview(): JSX.Element {
  if (isEmpty.value) return <GettingStarted />;
  return (
    <>
      <Headline />
      {canViewCluster() && <CapacityPanel />}
      <div class="two">
        <NeedsAttention />
        <RecentActivity />
      </div>
    </>
  );
}

/** One sentence made from the state. */
function Headline(): JSX.Element {
  const all = [...vms.value.values()];
  const running = all.filter((vm) => vm.state === "running" || vm.state === "migrating").length;
  const off = all.filter((vm) => vm.desired !== "on" && vmBadge(vm).shape === "off").length;
  const [first] = unhealthyVms.value;
  const sum = hasQuorum.value
    ? running + off === all.length && off > 0
      ? `${pluralize(running, "VM")} run${running === 1 ? "s" : ""}, ${formatNumber(off)} ${off === 1 ? "is" : "are"} off.`
      : running === all.length
        ? all.length === 1
          ? "The VM runs."
          : `All ${formatNumber(all.length)} VMs run.`
        : `${formatNumber(running)} of ${pluralize(all.length, "VM")} run${running === 1 ? "s" : ""}.`
    : `${pluralize(running, "VM")} ran when this was last known.`;
  return (
    <div>
      <h1 aria-live="polite">
        {sum} <DownNodes /> {first !== undefined && <VmProblem vm={first} more={unhealthyVms.value.length - 1} />}
      </h1>
      {canViewCluster() && hasQuorum.value && <p class="soft">{describeNodes()}</p>}
    </div>
  );
}

function describeNodes(): string {
  const all = nodes.value;
  const others = all.filter((node) => node.state !== "ready");
  const voters = all.filter((node) => node.role === "voter" || node.role === "witness");
  const answering = voters.filter((node) => !isNodeDown(node)).length;
  const ready = `${others.length > 0 ? `${formatNumber(all.length - others.length)} of ` : ""}${pluralize(all.length, "node")} ready`;
  const votes =
    answering < voters.length
      ? `${formatNumber(answering)} of ${formatNumber(voters.length)} voters answer`
      : voters.length === all.length && all.length > 1
        ? "all vote"
        : `${voters.length} ${voters.length === 1 ? "votes" : "vote"}`;
  const rest = others.length === 0 ? "" : ` Not ready: ${formatNames(others.map((node) => `${node.name} (${nodeBadge(node).word})`))}.`;
  return `${ready}, ${votes}.${rest}`;
}

function DownNodes(): JSX.Element | null {
  const [node, ...others] = nodes.value.filter(isNodeDown);
  if (node === undefined) return null;
  if (others.length > 0)
    return (
      <>
        <a href="/nodes">{others.length + 1} nodes</a> do not answer.
      </>
    );
  return (
    <>
      Node <NodeName name={node.name} /> is {nodeBadge(node).word}.
    </>
  );
}

function VmProblem({ vm, more }: { vm: VmRow; more: number }): JSX.Element {
  const isMemory = vm.pendingReasons.some(({ code }) => code === "memory");
  return (
    <>
      <a href={`/vms/${encodeURIComponent(vm.name)}?tab=where`}>{vm.name}</a> {vm.state === "unknown" && "is "}
      {vmBadge(vm).word}
      {isPending(vm) && isMemory ? " for memory" : ""}
      {more > 0 && (
        <>
          , and <a href="/vms?q=needs:someone">{formatNumber(more)} more</a>
        </>
      )}
      .
    </>
  );
}

/** What waits for a person, with the way out. */
function NeedsAttention(): JSX.Element {
  const doctor = useDoctor(canViewCluster());
  const alerts = useQuery<ListAlertsResponse__Output>(canViewCluster() ? "/alerts" : "", ["alert"]).value.value?.alerts;
  const alarms = cluster.value?.alarms ?? [];
  const problems = mergeProblems(alerts, doctor.value.value).filter(({ code }) => code !== "alarm");
  // What has a button comes first. Of findings with the same button one is enough, and it stands for the VMs that it is about.
  const errors = problems.filter(({ severity, remedies }) => severity === "error" && remedies.length > 0);
  const causes = [...new Map(errors.map((one) => [JSON.stringify(one.remedies), one])).values()];
  const named = new Set(causes.map(({ object }) => `${object?.kind} ${object?.name}`));
  const others = unhealthyVms.value.filter(({ name, node }) => !named.has(`vm ${name}`) && !named.has(`node ${node}`));
  const gone = unreachableNodes.value.filter(({ name }) => !named.has(`node ${name}`));
  const alike = [...Map.groupBy(others, (vm) => `${vm.state} ${problemReason(vm)}`).values()];
  const line = (finding: (typeof problems)[number]): JSX.Element => <FindingLine key={findingKey(finding)} finding={finding} />;
  const findings = [
    ...alarms.map((text) => (
      <li key={text}>
        <StatusBadge shape="bad">{text}</StatusBadge>
      </li>
    )),
    ...causes.map(line),
    ...gone.map((node) => <UnreachableNode key={node.id} node={node} />),
    ...alike.map((group) => <UnhealthyVms key={group[0]?.id} group={group} />),
    ...problems.filter((one) => !errors.includes(one)).map(line),
  ];
  const more = findings.length - MAX_FINDINGS;
  return (
    <section>
      <h2>Needs a hand</h2>
      <ul class="list">
        {findings.length === 0 && (
          <li class="soft">
            {doctor.value.error?.message ?? (doctor.value.value === null && canViewCluster() ? "Looking at every node …" : "Nothing.")}
          </li>
        )}
        {findings.slice(0, MAX_FINDINGS)}
        {more > 0 && (
          <li>
            <a href={gone.length + alike.length > MAX_FINDINGS ? "/vms?q=needs:someone" : "/alerts"}>and {more} more</a>
          </li>
        )}
      </ul>
    </section>
  );
}

function UnreachableNode({ node }: { node: Node }): JSX.Element {
  const here = (vmsByNode.value.get(node.name) ?? []).map(({ name }) => name);
  return (
    <li>
      <StatusBadge shape="bad">{`${node.name} is ${nodeBadge(node).word}, with ${pluralize(node.vms, "VM")}`}</StatusBadge>
      <span class="soft">
        Nobody knows whether {formatNames(here)} still {here.length === 1 ? "runs" : "run"}.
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

function problemReason(vm: VmRow): string {
  return isPending(vm) ? pendingReason(vm) : vm.reason;
}

/** @param group VMs in the same state for the same reason */
function UnhealthyVms({ group }: { group: readonly VmRow[] }): JSX.Element | null {
  const [vm] = group;
  if (vm === undefined) return null;
  const { shape, word } = vmBadge(vm);
  const who = formatNames(group.map(({ name }) => name));
  return (
    <li>
      <StatusBadge shape={shape}>
        {isPending(vm) ? `${who} ${group.length === 1 ? "waits" : "wait"} for a node` : `${who}: ${word}`}
      </StatusBadge>
      <span class="soft">{problemReason(vm)}</span>
      <span class="acts">
        <a class="btn" href={`/vms/${encodeURIComponent(vm.name)}?tab=${isPending(vm) ? "where" : "history"}`}>
          Why
        </a>
        {group.length > 1 && (
          <a class="btn" href="/vms?q=needs:someone">
            Show them
          </a>
        )}
        {isPending(vm) && group.length === 1 && (
          <FormButton vdc={getVdcName(vm)} form={async (forms) => forms.changeVm(await fetchVm(vm))}>
            Change it
          </FormButton>
        )}
      </span>
    </li>
  );
}

/** What is open comes first. The last loss of a node stands among what is done. */
function RecentActivity(): JSX.Element {
  const open = useQuery<ListTasksResponse__Output>(`/tasks?states=open&pageSize=${MAX_OPEN_TASKS}`, [PERIODIC, "task", "vm"]).value.value
    ?.tasks;
  const ended = useQuery<ListTasksResponse__Output>(`/tasks?${FINISHED_QUERY}&pageSize=${MAX_TASKS}`, ["task"]).value.value?.tasks;
  const failovers = useQuery<ListFailoversResponse__Output>(canViewCluster() ? "/failovers" : "", ["failover", "task.done"]).value.value
    ?.failovers;
  const [loss] = groupFailovers(failovers ?? []);
  // A VM that waits for a node stands under "Needs a hand".
  const going = open?.filter(({ waits }) => waits[0]?.kind !== "scheduler") ?? [];
  const tasks = open && ended && [...going, ...ended.filter(({ id }) => !open.some((task) => task.id === id))];
  return (
    <section>
      <h2>Going on</h2>
      <ul class="list">
        {tasks === undefined && (
          <li>
            <Skeleton lines={2} />
          </li>
        )}
        {tasks?.length === 0 && <li class="soft">Nothing yet.</li>}
        {tasks?.slice(0, MAX_TASKS - (loss === undefined ? 0 : 1)).map((task) => (
          <TaskLine key={task.id} task={task} />
        ))}
        {loss !== undefined && (
          <li>
            <span class="head line">
              <a href={`/failovers/${encodeURIComponent(loss.key)}`}>{describeRecovery(loss)}</a>
              <time class="soft">{formatTime(loss.atMs)}</time>
            </span>
          </li>
        )}
      </ul>
    </section>
  );
}
