/** The start page: health, resource usage, failover capacity, problems and recent activity, on one screen. */
import { computed } from "@preact/signals";
import type { JSX } from "preact";
import { formatCount } from "../../base/text/words.ts";
import type { ListAlertsResponse__Output } from "../../gen/roost/v1/alert.ts";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { isNodeDown, isVoter, nodeBadge } from "../view-models/node-state.ts";
import { CapacityPanel } from "../components/charts/headroom.tsx";
import { ClusterUsage } from "../components/charts/cluster-usage.tsx";
import { FormButton } from "../components/form/button.tsx";
import { Skeleton, NodeName, Prose, StatusBadge } from "../components/basics.tsx";
import { findingKey, FindingLine, mergeProblems, useDoctor } from "../components/finding.tsx";
import { ResourceProblem, useResourceStatus } from "../components/resource-status.tsx";
import {
  cluster,
  hasQuorum,
  type Node,
  nodes,
  canViewCluster,
  PERIODIC,
  useLoader,
  useQuery,
  getVdcName,
  type VmRow,
  vms,
  vmsByNode,
  fetchVm,
} from "../client/store.ts";
import { formatNumber, formatNames } from "../format/text.ts";
import { isPending, vmBadge, needsAttention, pendingReason } from "../view-models/vm-state.ts";
import { GettingStarted } from "./getting-started.tsx";
import { DAY_MS } from "../../base/units.ts";
import { formatHeadline } from "../../model/health/activity.ts";
import { HistoryGaps, useActivitySummary } from "../components/activity.tsx";

const MAX_FINDINGS = 3;
const MAX_TASKS = 2;
const MAX_OPEN_TASKS = 20;
const NEEDS_ATTENTION = "/vms?q=needs:attention";

const isEmpty = computed(() => vms.value.size === 0);
/** Nodes that are down and still have VMs. Each counts as one problem, however many VMs it has. */
const unreachableNodes = computed(() => nodes.value.filter((node) => isNodeDown(node) && node.vms > 0));
const unhealthyVms = computed(() => {
  const explained = new Set(unreachableNodes.value.map(({ name }) => name));
  return [...vms.value.values()].filter((vm) => needsAttention(vm) && !explained.has(vm.node));
});

export function Overview(): JSX.Element {
  if (isEmpty.value)
    return (
      <>
        <GettingStarted />
        {canViewCluster() && <NeedsAttention hidesIfEmpty />}
      </>
    );
  return (
    <>
      <Headline />
      {canViewCluster() && <ClusterUsage />}
      {canViewCluster() && <CapacityPanel />}
      <div class="two">
        <NeedsAttention />
        <SinceYesterday />
      </div>
    </>
  );
}

function describeVms(): string {
  const all = [...vms.value.values()];
  const running = all.filter((vm) => vm.state === "running" || vm.state === "migrating").length;
  const off = all.filter((vm) => vm.desired !== "on" && vmBadge(vm).shape === "off").length;
  const be = (count: number): string => (count === 1 ? "is" : "are");
  if (!hasQuorum.value) return `${formatCount(running, "VM")} ${running === 1 ? "was" : "were"} running at the last update.`;
  if (running === all.length) return running === 1 ? "1 VM is running." : `All ${formatNumber(running)} VMs are running.`;
  if (running + off === all.length)
    return `${formatCount(running, "VM")} ${be(running)} running and ${formatNumber(off)} ${be(off)} stopped.`;
  return `${formatNumber(running)} of ${formatCount(all.length, "VM")} ${be(running === 1 ? 1 : all.length)} running.`;
}

function Headline(): JSX.Element {
  const [first] = unhealthyVms.value;
  const broken = useResourceStatus({ problemsOnly: "true" }).value?.resources.filter(({ health }) => health === "error") ?? [];
  return (
    <div>
      <h1 aria-live="polite">
        {describeVms()} <DownNodes /> {first !== undefined && <VmProblem vm={first} more={unhealthyVms.value.length - 1} />}{" "}
        <ResourceProblem resources={broken} />
      </h1>
      {canViewCluster() && hasQuorum.value && <p class="soft">{describeNodes()}</p>}
    </div>
  );
}

function describeNodes(): string {
  const all = nodes.value;
  const others = all.filter((node) => node.state !== "ready");
  const voters = all.filter(isVoter);
  const online = voters.filter((node) => !isNodeDown(node)).length;
  const ready = `${formatNumber(all.length - others.length)} of ${formatCount(all.length, "node")} ready`;
  // The heading already reports the nodes that are down.
  const unlisted = others.filter((node) => !isNodeDown(node));
  const rest = unlisted.length === 0 ? "" : ` ${formatNames(unlisted.map((node) => `${node.name} is ${nodeBadge(node).word}`))}.`;
  return `${ready}, ${online} of ${formatCount(voters.length, "voter")} online.${rest}`;
}

function DownNodes(): JSX.Element | null {
  const [node, ...others] = nodes.value.filter(isNodeDown);
  if (node === undefined) return null;
  if (others.length > 0)
    return (
      <>
        <a href="/nodes">{others.length + 1} nodes</a> are down.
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
      <a href={`/vms/${encodeURIComponent(vm.name)}?tab=where`}>{vm.name}</a> {describeState([vm])}
      {isPending(vm) && isMemory ? ": not enough memory." : "."}
      {more > 0 && (
        <>
          {" "}
          <a href={NEEDS_ATTENTION}>{formatNumber(more)} more</a> {more === 1 ? "needs" : "need"} attention.
        </>
      )}
    </>
  );
}

/** The predicate for VMs in the same state: "is pending", "have failed". */
function describeState([vm, ...others]: readonly [VmRow, ...VmRow[]]): string {
  const [be, have] = others.length === 0 ? ["is", "has"] : ["are", "have"];
  if (vm.state === "failed") return `${have} failed`;
  return vm.state === "unknown" ? `${be} in an unknown state` : `${be} ${vmBadge(vm).word}`;
}

function NeedsAttention({ hidesIfEmpty = false }: { hidesIfEmpty?: boolean }): JSX.Element | null {
  const doctor = useDoctor(canViewCluster());
  const alerts = useQuery<ListAlertsResponse__Output>(canViewCluster() ? "/alerts" : "", ["alert"]).value.value?.alerts;
  const alarms = cluster.value?.alarms ?? [];
  // The doctor runs only after certain events, and not for tenants.
  const status = useResourceStatus({ problemsOnly: "true" });
  const current = status.value?.resources.flatMap(({ findings }) => findings);
  const problems = mergeProblems(alerts, doctor.value.value, current).filter(({ code }) => code !== "alarm");
  // Errors with a remedy come first. Findings with the same remedies are shown once, in place of the VMs that they affect.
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
        <StatusBadge shape="bad">
          <Prose text={text} />
        </StatusBadge>
      </li>
    )),
    ...causes.map(line),
    ...gone.map((node) => <UnreachableNode key={node.id} node={node} />),
    ...alike.map((group) => <UnhealthyVms key={group[0]?.id} group={group} />),
    ...problems.filter((one) => !errors.includes(one)).map(line),
  ];
  if (hidesIfEmpty && findings.length === 0) return null;
  const more = findings.length - MAX_FINDINGS;
  return (
    <section>
      <h2>Needs attention</h2>
      <ul class="list">
        {findings.length === 0 && (
          <li class="soft">
            <Prose
              text={
                (doctor.value.error ?? status.error)?.message ??
                (doctor.value.value === null && canViewCluster() ? "Checking the nodes..." : "No problems found.")
              }
            />
          </li>
        )}
        {findings.slice(0, MAX_FINDINGS)}
        {more > 0 && (
          <li>
            <a href={gone.length + alike.length > MAX_FINDINGS ? NEEDS_ATTENTION : "/alerts"}>View {more} more</a>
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
      <StatusBadge shape="bad">{`Node ${node.name} is ${nodeBadge(node).word}`}</StatusBadge>
      <span class="soft">The state of {formatNames(here)} is unknown.</span>
      <span class="acts">
        <a class="btn" href="/failovers">
          View failover
        </a>
        <a class="btn" href={`/nodes/${encodeURIComponent(node.name)}`}>
          <span class="clip">View {node.name}</span>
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
  const [vm, ...others] = group;
  if (vm === undefined) return null;
  const who = formatNames(group.map(({ name }) => name));
  return (
    <li>
      <StatusBadge shape={vmBadge(vm).shape}>
        {who} {describeState([vm, ...others])}
      </StatusBadge>
      <span class="soft">
        <Prose text={problemReason(vm)} />
      </span>
      <span class="acts">
        <a class="btn" href={`/vms/${encodeURIComponent(vm.name)}?tab=${isPending(vm) ? "where" : "history"}`}>
          View details
        </a>
        {group.length > 1 && (
          <a class="btn" href={NEEDS_ATTENTION}>
            View VMs
          </a>
        )}
        {isPending(vm) && group.length === 1 && <EditPendingVm vm={vm} />}
      </span>
    </li>
  );
}

/** The form that has the field, by the code of the reason why a VM is pending. */
const PENDING_FORMS = {
  memory: ["Edit memory", "changeMemory"],
  cpus: ["Edit CPUs", "changeCpus"],
  cpu: ["Edit CPUs", "changeCpus"],
} as const;

function EditPendingVm({ vm }: { vm: VmRow }): JSX.Element[] {
  const offered = Object.entries(PENDING_FORMS).filter(([code]) => vm.pendingReasons.some((reason) => reason.code === code));
  return [...new Map(offered.map(([, entry]) => entry))].map(([label, form]) => (
    <FormButton key={label} vdc={getVdcName(vm)} form={async (forms) => forms[form](await fetchVm(vm))}>
      {label}
    </FormButton>
  ));
}

/** The filters of the Activity page that list what was counted. */
const COUNT_FILTERS = {
  backups: "q=task.backup",
  failovers: "q=failover",
  "failed-tasks": "type=task&problems=true",
  alerts: "type=alert",
  changes: "type=change",
};

function SinceYesterday(): JSX.Element {
  const { value, error } = useActivitySummary("day", () => ({ sinceMs: String(Date.now() - DAY_MS) }));
  const open = useQuery<ListTasksResponse__Output>(`/tasks?states=open&pageSize=${MAX_OPEN_TASKS}`, [PERIODIC, "task", "vm"]).value.value;
  // The titles of all tasks are too large for the initial download.
  const lazy = useLoader("task lines", [], () => import("../components/tasks.tsx")).value.value;
  // Pending VMs are already listed under "Needs attention".
  const running = open?.tasks.filter(({ waits }) => waits[0]?.kind !== "scheduler").slice(0, MAX_TASKS);
  return (
    <section>
      <h2>Since yesterday</h2>
      {value === null && error === null && <Skeleton lines={2} />}
      <ul class="list">
        {value?.counts.length === 0 && <li class="soft">{formatHeadline([])} in the last 24 hours.</li>}
        {value?.counts.map(({ code, text, affected }) => (
          <li key={code}>
            <span class="head line">
              <a class={affected.length > 0 ? "st wait" : undefined} href={`/activity?${COUNT_FILTERS[code]}`}>
                {text}
              </a>
              {affected.length > 0 && <span class="soft clip">Affected: {formatNames(affected)}</span>}
            </span>
          </li>
        ))}
        {lazy !== null && running?.map((task) => <lazy.TaskLine key={task.id} task={task} />)}
      </ul>
      <HistoryGaps gaps={value?.gaps} />
    </section>
  );
}
