/** A VM's page: its state, its actions and its tabs. */
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { formatPairs } from "../../../base/text/option-values.ts";
import { formatBytes, formatMib, formatOptionalBytes } from "../../../base/units.ts";
import type { ListRelationsResponse__Output } from "../../../gen/roost/v1/status.ts";
import type { ListTasksResponse__Output } from "../../../gen/roost/v1/task.ts";
import type { GetVmResponse__Output } from "../../../gen/roost/v1/vm.ts";
import { singleNodeScenarios, HA_EVENTS, useForecasts } from "../../view-models/forecasts.ts";
import { FormButton } from "../../components/form/button.tsx";
import { Prose, Skeleton, NodeName, activeTab, DetailRow, ErrorMessage, Since, StatusBadge, Tabs } from "../../components/basics.tsx";
import { VmActions } from "../../components/vm/actions.tsx";
import { HardwareTab } from "../../components/vm/hardware-tab.tsx";
import { NetworkTab } from "../../components/vm/network-tab.tsx";
import { Performance } from "../../components/vm/performance.tsx";
import { DefinitionTab } from "../../components/vm/definition-tab.tsx";
import { useSubmit } from "../../components/form/use-submit.tsx";
import { LastOutput } from "../../components/vm/console-preview.tsx";
import { RelationRows } from "../../components/resource-status.tsx";
import { TaskLine } from "../../components/tasks.tsx";
import { ObjectHistory } from "../../components/timeline.tsx";
import { UsageCharts } from "../../components/charts/usage.tsx";
import { PlacementTab } from "../../components/charts/placement.tsx";
import { RecoveryTimeline } from "../protection/recovery.tsx";
import { navigate } from "../../router.ts";
import {
  eventVmId,
  hasQuorum,
  hasRole,
  hasRoleAnywhere,
  canViewCluster,
  PERIODIC,
  useLoader,
  useQuery,
  type Vm,
  type VmRow,
  getVdcName,
  vms,
  vmsByName,
  fetchVm,
} from "../../client/store.ts";
import { formatTime, formatNames, formatSeconds } from "../../format/text.ts";
import { isCd, RESTART_POLICIES } from "../../view-models/vm-hardware.ts";
import { isPending, pendingReason, vmAddresses, vmBadge } from "../../view-models/vm-state.ts";
import { formatVmState } from "../../../model/vm/lifecycle.ts";
import { formatReplica } from "../../../model/replica/status.ts";
import { formatStartOrder } from "../../../model/vm/start-order.ts";
import { CLOUD_TRAITS } from "../../../model/cloud/cloud.ts";
import { formatInstance } from "../../../model/cloud/format.ts";
import { formatCpuCount } from "../../../model/vm/cpu-share.ts";

const TABS = {
  summary: "Summary",
  hardware: "Hardware",
  network: "Network",
  recovery: "Recovery",
  where: "Placement",
  definition: "Definition",
  history: "History",
};

export function VmPage({ name }: { name: string }): JSX.Element {
  const shownId = useRef("");
  const row = vmsByName.value.get(name) ?? vms.value.get(name) ?? vms.value.get(shownId.current);
  shownId.current = row?.id ?? "";
  // Keep the URL current when the VM is renamed.
  useEffect(() => {
    if (row !== undefined && row.name !== name) navigate(`/vms/${encodeURIComponent(row.name)}${location.search}`, true);
  }, [row?.name]);
  if (row === undefined)
    return (
      <div class="stack">
        <h1>VM {name} was not found.</h1>
        {hasRoleAnywhere("viewer") ? (
          <>
            <p>
              It may have been deleted or renamed. Check the <a href="/trash">trash</a> or the <a href="/vms">VM list</a>.
            </p>
            <RecoveryTimeline name={name} />
          </>
        ) : (
          <p>
            It may have been deleted or renamed, or you may no longer have access. Check the <a href="/vms">VM list</a>.
          </p>
        )}
      </div>
    );
  return <VmDetails row={row} />;
}

function VmDetails({ row }: { row: VmRow }): JSX.Element {
  const { value: vm, error } = useLoader(row.id, ["policy", (event) => eventVmId(event) === row.id], () => fetchVm(row)).value;
  if (vm === null) return error === null ? <Skeleton /> : <ErrorMessage what={`Could not load ${row.name}.`} error={error} />;
  // The Placement tab reveals nodes, which tenants may not see.
  const hidden = [
    ...(canViewCluster() ? [] : ["where"]),
    ...(hasRole("viewer", getVdcName(vm)) ? [] : ["hardware", "network", "recovery", "definition"]),
    ...(vm.instance === null || CLOUD_TRAITS[vm.instance.driver].hypervisor ? [] : ["recovery"]),
  ];
  const tabs = Object.fromEntries(Object.entries(TABS).filter(([key]) => !hidden.includes(key)));
  const tab = activeTab(tabs);
  return (
    <>
      <div class="stack">
        <Header vm={vm} />
        <Tabs label={vm.name} tabs={tabs} />
      </div>
      {tab === "summary" && <Summary vm={vm} />}
      {tab === "hardware" && <HardwareTab vm={vm} />}
      {tab === "network" && <NetworkTab vm={vm} />}
      {tab === "recovery" && <RecoveryTimeline name={vm.name} vm={vm} />}
      {tab === "where" && <PlacementTab vm={vm} />}
      {tab === "definition" && <DefinitionTab vm={vm} />}
      {tab === "history" && <History vm={vm} />}
    </>
  );
}

function Header({ vm }: { vm: Vm }): JSX.Element {
  const { run, refused } = useSubmit();
  const { shape, word } = vmBadge(vm);
  return (
    <>
      <div class="head">
        <div>
          <h1>{vm.name}</h1>
          <p aria-live="polite">
            {!hasQuorum.value && "Last known state: "}
            <StatusBadge shape={shape}>{word}</StatusBadge>
            {vm.instance !== null && ` in cloud ${vm.instance.cloud}`}
            {vm.nodeId !== "" && (
              <>
                {" "}
                on <NodeName name={vm.node} />
              </>
            )}{" "}
            for <Since ms={(vm.state === "running" && vm.startedAtMs) || vm.stateSinceMs} />
            {vmAddresses(vm)[0] !== undefined && ` · ${vmAddresses(vm)[0]}`}
          </p>
        </div>
        <VmActions vm={vm} run={run} />
      </div>
      {isPending(vm) && (
        <p class="note">
          <b class="st wait">No node can run this VM right now.</b> <Prose text={pendingReason(vm).trim()} />
        </p>
      )}
      {shape === "bad" && (
        <p class="note bad">
          <b class="st bad">
            {vm.state === "failed"
              ? "This VM failed and will not restart automatically."
              : vm.holdReason === ""
                ? "The state of this VM is unknown."
                : `This VM is waiting for ${vm.node}.`}
          </b>{" "}
          <Prose text={vm.reason} /> {vm.state === "unknown" && canViewCluster() && <a href="/failovers">View failover</a>}
        </p>
      )}
      {vm.restartPendingFields.length > 0 && (
        <p>
          <StatusBadge shape="wait">Restart pending:</StatusBadge> changes to {formatNames(vm.restartPendingFields, 9)} take effect when you
          restart or stop the VM.
        </p>
      )}
      {vm.bookedNode !== "" && <p>Capacity for its next start is booked on {vm.bookedNode}.</p>}
      {refused}
    </>
  );
}

function Summary({ vm }: { vm: Vm }): JSX.Element {
  const { memoryMib, disks, labels, ha, restart, description, backup, quiesceTimeout, protected: isProtected } = vm.definition!;
  const startOrder = formatStartOrder(vm.definition!);
  const diskSizes = disks
    .filter((disk) => !isCd(disk))
    .map(({ target, sizeBytes }) => (sizeBytes > 0 ? `${target} (${formatBytes(sizeBytes)})` : target));
  return (
    <div class="stack gap">
      <CurrentTask vm={vm} />
      {vm.warnings.map((warning) => (
        <p key={warning} class="note">
          <b class="st wait">Warning:</b> <Prose text={warning} />
        </p>
      ))}
      {vm.state !== "unknown" && <FailoverForecast vm={vm} />}
      <div class="two">
        <section class="stack">
          <h2>Details</h2>
          <dl>
            <DetailRow name="CPUs" value={formatCpuCount(vm.definition)} />
            {vm.runningCpuModel !== "" && <DetailRow name="CPU model" value={vm.runningCpuModel} />}
            <DetailRow name="Memory" value={formatMib(memoryMib)} />
            <DetailRow name="Disks" value={diskSizes.join(", ") || "–"} />
            {diskSizes.length > 0 && <UsedSpaceRow vm={vm} />}
            <DetailRow name="IP addresses" value={vmAddresses(vm).join(", ") || "–"} />
            {vm.instance !== null && <DetailRow name="Instance" value={formatInstance(vm.instance)} />}
            <DetailRow
              name="HA"
              value={
                vm.haOffPending
                  ? "Turning off: a network outage can still stop it"
                  : vm.haEnabled
                    ? `Enabled, restart priority ${ha?.priority ?? 0}`
                    : "Off"
              }
            />
            {vm.replica !== null && <ReplicaRow vm={vm} />}
            <DetailRow name="Last backup" value={vm.lastBackupAtMs === 0 ? "None" : formatTime(vm.lastBackupAtMs)} />
            {backup === "off" && <DetailRow name="Scheduled backups" value="Off, on purpose" />}
            {quiesceTimeout !== "" && <DetailRow name="Quiesce timeout" value={quiesceTimeout} />}
            <DetailRow name="Automatic restart" value={RESTART_POLICIES[restart || "on-failure"]} />
            {startOrder !== "" && <DetailRow name="Start order" value={startOrder} />}
            {isProtected && <DetailRow name="Deletion protection" value="Enabled" />}
            {hasRole("viewer", getVdcName(vm)) && <Relations vm={vm} />}
            {!canViewCluster() && vm.policies.length > 0 && <DetailRow name="Policies" value={formatNames(vm.policies, 9)} />}
            <DetailRow name="Labels" value={formatPairs(labels, ", ") || "–"} />
            {description !== "" && <DetailRow name="Description" value={description} />}
          </dl>
          <div class="acts">
            <FormButton vdc={getVdcName(vm)} form={(forms) => forms.changeVm(vm)}>
              Edit details
            </FormButton>
          </div>
        </section>
        {vm.instance === null && <LastOutput vm={vm} />}
      </div>
      {vm.nodeId !== "" && <Performance vm={vm} />}
      {vm.nodeId !== "" && <UsageCharts of={{ vm: vm.name }} memoryMib={memoryMib} />}
    </div>
  );
}

/** Omitted for a pending VM, because the header already explains why it is pending. */
function CurrentTask({ vm }: { vm: Vm }): JSX.Element | null {
  const path = vm.tasks.length === 0 || isPending(vm) ? "" : `/tasks?vm=${vm.id}&states=open`;
  const tasks = useQuery<ListTasksResponse__Output>(path, [PERIODIC, (event) => eventVmId(event) === vm.id]).value.value?.tasks ?? [];
  if (tasks.length === 0) return null;
  return (
    <ul class="list">
      {tasks.map((task) => (
        <TaskLine key={task.id} task={task} />
      ))}
    </ul>
  );
}

function Relations({ vm }: { vm: Vm }): JSX.Element {
  const { value, error } = useQuery<ListRelationsResponse__Output>(`/relations?kind=vm&name=${vm.name}`, [PERIODIC]).value;
  if (error !== null) return <DetailRow name="Related resources" value="Could not be loaded" />;
  return <RelationRows objects={value === null ? [] : [...value.uses, ...value.usedBy]} />;
}

function UsedSpaceRow({ vm }: { vm: Vm }): JSX.Element {
  const { value } = useQuery<GetVmResponse__Output>(`/vms/${vm.id}?withSpace=true&fields=vm.usedBytes`, [PERIODIC]).value;
  return <DetailRow name="Used space" value={formatOptionalBytes(value?.vm?.usedBytes, "–")} />;
}

/** A sync raises no event, so this polls. */
function ReplicaRow({ vm }: { vm: Vm }): JSX.Element {
  const replica = useQuery<GetVmResponse__Output>(`/vms/${vm.id}?fields=vm.replica`, [PERIODIC]).value.value?.vm?.replica ?? vm.replica;
  return <DetailRow name="Replica" value={<Prose text={formatReplica(replica, vm.definition?.ha?.maxLoss ?? "", Date.now())} />} />;
}

function FailoverForecast({ vm }: { vm: Vm }): JSX.Element | null {
  const path = `/vms/${vm.id}?withHa=true&fields=vm.ha`;
  const verdict = useQuery<GetVmResponse__Output>(path, HA_EVENTS).value.value?.vm?.ha ?? null;
  const forecast = useForecasts(verdict?.code === "protected" && vm.node !== "" && canViewCluster() ? singleNodeScenarios(vm.node) : null)
    .value?.[0];
  if (verdict === null || verdict.code === "not-running" || !hasQuorum.value) return null;
  if (verdict.code !== "protected")
    return (
      <p>
        <Prose text={`${vm.name} is not HA-protected: ${verdict.reason}`} />
      </p>
    );
  if (verdict.reason !== "") return <p>{`${vm.name} is HA-protected. If ${vm.node} failed, ${verdict.reason}.`}</p>;
  const target = forecast?.vms.find((one) => one.vm === vm.name)?.to ?? "";
  return (
    <p>
      {vm.name} is HA-protected. If {vm.node} fails, the VM restarts on{" "}
      {forecast === undefined || target === "" ? "another node" : `${target} within ${formatSeconds(forecast.budgetMs)}`}.
    </p>
  );
}

function History({ vm }: { vm: Vm }): JSX.Element {
  return (
    <div class="stack gap">
      {hasRole("viewer", getVdcName(vm)) && <ObjectHistory object={vm.id} triggers={[(event) => eventVmId(event) === vm.id]} />}
      <section class="stack">
        <h2>Recent states</h2>
        <StateHistory vm={vm} />
      </section>
    </div>
  );
}

function StateHistory({ vm }: { vm: Vm }): JSX.Element {
  return (
    <ol class="steps">
      {vm.history.toReversed().map((entry, i) => (
        <li key={i}>
          <time class="soft" title={new Date(entry.atMs).toLocaleString()}>
            {formatTime(entry.atMs, "second")}
          </time>
          <span>
            {formatVmState(entry.state)}
            {entry.node === "" ? "" : ` on ${entry.node}`}
            {entry.reason !== "" && (
              <span class="soft">
                : <Prose text={entry.reason} period={false} />
              </span>
            )}
          </span>
        </li>
      ))}
    </ol>
  );
}
