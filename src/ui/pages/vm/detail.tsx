/** One VM: its state in a sentence, what a failure would do to it, why it is where it is, its definition and its history. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { ListTasksResponse__Output } from "../../../gen/roost/v1/task.ts";
import type { GetVmResponse__Output } from "../../../gen/roost/v1/vm.ts";
import { singleNodeScenarios, HA_EVENTS, useForecasts } from "../../view-models/forecasts.ts";
import { FormButton } from "../../components/form/button.tsx";
import { Action, Skeleton, NodeName, activeTab, DetailRow, ErrorMessage, Since, StatusBadge, Tabs } from "../../components/basics.tsx";
import { DefinitionTab } from "../../components/vm/definition-tab.tsx";
import { useSubmit } from "../../components/form/fields.tsx";
import { LastOutput } from "../../components/vm/console-preview.tsx";
import { TaskLine } from "../../components/tasks.tsx";
import { UsageCharts } from "../../components/charts/usage.tsx";
import { PlacementTab } from "../../components/charts/placement.tsx";
import { navigate } from "../../router.ts";
import {
  eventVmId,
  hasQuorum,
  hasRole,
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
import { formatMemory, formatTime, formatNames, formatSeconds, toSentence } from "../../format/text.ts";
import {
  disabledReason,
  isPending,
  pendingReason,
  runVmAction,
  VM_ACTIONS,
  type VmActionSpec,
  vmAddresses,
  vmBadge,
} from "../../view-models/vm-state.ts";

const TABS = { summary: "Summary", where: "Where", definition: "Definition", history: "History" };

export function VmPage({ name }: { name: string }): JSX.Element {
  const shownId = useRef("");
  const row = vmsByName.value.get(name) ?? vms.value.get(name) ?? vms.value.get(shownId.current);
  shownId.current = row?.id ?? "";
  // The address follows a VM that gets another name.
  useEffect(() => {
    if (row !== undefined && row.name !== name) navigate(`/vms/${encodeURIComponent(row.name)}${location.search}`, true);
  }, [row?.name]);
  if (row === undefined)
    return (
      <div class="stack">
        <h1>There is no VM {name}.</h1>
        <p>
          It may be in <a href="/trash">the trash</a>, or have another name among <a href="/vms">all VMs</a>.
        </p>
      </div>
    );
  return <VmDetails row={row} />;
}

function VmDetails({ row }: { row: VmRow }): JSX.Element {
  const { value: vm, error } = useLoader(row.id, ["policy", (event) => eventVmId(event) === row.id], () => fetchVm(row)).value;
  if (vm === null) return error === null ? <Skeleton /> : <ErrorMessage what={`${row.name} could not be read.`} error={error} />;
  // Only who sees the nodes may be told where else a VM could run.
  const { where: _, ...others } = TABS;
  const tabs = canViewCluster() ? TABS : others;
  const tab = activeTab(tabs);
  return (
    <>
      <div class="stack">
        <Header vm={vm} />
        <Tabs label={vm.name} tabs={tabs} />
      </div>
      {tab === "summary" && <Summary vm={vm} />}
      {tab === "where" && <PlacementTab vm={vm} />}
      {tab === "definition" && <DefinitionTab vm={vm} />}
      {tab === "history" && <History vm={vm} />}
    </>
  );
}

function Header({ vm }: { vm: Vm }): JSX.Element {
  const { run, refused } = useSubmit();
  const hasMore = useSignal(false);
  const { shape, word } = vmBadge(vm);
  const button = (verb: VmActionSpec, kind?: "main"): JSX.Element => (
    <Action
      kind={kind}
      vdc={getVdcName(vm)}
      blocked={disabledReason(vm, verb)}
      onClick={() => void run(`${vm.name} is not ${verb.done}.`, () => runVmAction(vm, verb))}
    >
      {verb.name}
    </Action>
  );
  const isOn = vm.desired === "on" && vm.state !== "failed";
  return (
    <>
      <div class="head">
        <div>
          <h1>{vm.name}</h1>
          <p aria-live="polite">
            {!hasQuorum.value && "Last known: "}
            <StatusBadge shape={shape}>{word}</StatusBadge>
            {vm.node !== "" && (
              <>
                {" "}
                on <NodeName name={vm.node} />
              </>
            )}
            {vmAddresses(vm)[0] !== undefined && `, ${vmAddresses(vm)[0]}`}, for <Since ms={vm.stateSinceMs} />
          </p>
        </div>
        <div class="acts">
          {!isOn && button(VM_ACTIONS.start, "main")}
          {vm.state === "paused" && button(VM_ACTIONS.unpause, "main")}
          <Action kind={isOn && vm.state === "running" ? "main" : undefined} vdc={getVdcName(vm)} onClick={() => openConsole(vm)}>
            Console
          </Action>
          {isOn && button(VM_ACTIONS.restart)}
          {isOn && button(VM_ACTIONS.stop)}
          {vm.state === "migrating" ? (
            <FormButton form={(forms) => forms.abortMigration(vm)}>Give up the move</FormButton>
          ) : (
            <FormButton
              blocked={["running", "paused", "stopped"].includes(vm.state) ? null : `it ${word}`}
              form={(forms) => forms.migrateVm(vm)}
            >
              Move
            </FormButton>
          )}
          <FormButton vdc={getVdcName(vm)} form={(forms) => forms.changeVm(vm)}>
            Change
          </FormButton>
          {hasRole("operator", getVdcName(vm)) && (
            <button type="button" aria-expanded={hasMore.value} onClick={() => (hasMore.value = !hasMore.value)}>
              More
            </button>
          )}
        </div>
      </div>
      {hasMore.value && <MoreActions vm={vm} button={button} />}
      {isPending(vm) && (
        <p class="note">
          <b class="st wait">No node takes it now.</b> {pendingReason(vm)}
        </p>
      )}
      {shape === "bad" && (
        <p class="note bad">
          <b class="st bad">
            {vm.state === "failed" ? "It has failed, and is not tried again by itself." : "Nobody knows whether it runs."}
          </b>{" "}
          {toSentence(vm.reason)} {vm.state === "unknown" && canViewCluster() && <a href="/failovers">Follow the failover</a>}
        </p>
      )}
      {vm.restartPendingFields.length > 0 && <p class="soft">Changed from its next start on: {formatNames(vm.restartPendingFields, 9)}.</p>}
      {refused}
    </>
  );
}

/** A window of its own, and the same one when it is open already. */
function openConsole({ id, name }: Vm): void {
  open(`/console.html?vm=${encodeURIComponent(name)}`, `console-${id}`, "popup,width=980,height=640")?.focus();
}

/** What is seldom needed, or cannot be taken back in a moment. It has a line of its own, so that the other buttons stay where they are. */
function MoreActions({ vm, button }: { vm: Vm; button: (verb: VmActionSpec) => JSX.Element }): JSX.Element {
  const notRunning = vm.state === "running" ? null : "it does not run";
  return (
    <div class="acts more">
      {button(VM_ACTIONS.pause)}
      <FormButton vdc={getVdcName(vm)} blocked={disabledReason(vm, { action: "force-shutdown" })} form={(forms) => forms.forceStopVm(vm)}>
        Turn off at once
      </FormButton>
      <FormButton vdc={getVdcName(vm)} blocked={disabledReason(vm, { action: "force-restart" })} form={(forms) => forms.resetVm(vm)}>
        Reset
      </FormButton>
      <FormButton vdc={getVdcName(vm)} blocked={notRunning} form={(forms) => forms.setGuestPassword(vm)}>
        Set a password
      </FormButton>
      <FormButton vdc={getVdcName(vm)} blocked={notRunning} form={(forms) => forms.changeGuestKey(vm)}>
        SSH key
      </FormButton>
      <FormButton vdc={getVdcName(vm)} form={(forms) => forms.captureImage(vm)}>
        Make an image
      </FormButton>
      <FormButton vdc={getVdcName(vm)} blocked={vm.desired === "on" ? "it must be off" : null} form={(forms) => forms.moveDisks(vm)}>
        Move the disks
      </FormButton>
      {button(vm.definition?.protected === true ? VM_ACTIONS.unprotect : VM_ACTIONS.protect)}
      <FormButton vdc={getVdcName(vm)} blocked={disabledReason(vm, { action: "delete" })} form={(forms) => forms.deleteVm(vm)}>
        Delete
      </FormButton>
    </div>
  );
}

function Summary({ vm }: { vm: Vm }): JSX.Element {
  const { definition } = vm;
  return (
    <div class="stack gap">
      <CurrentTask vm={vm} />
      {vm.state !== "unknown" && <FailoverForecast vm={vm} />}
      <div class="two">
        <section class="stack">
          <h2>Details</h2>
          <dl>
            <dt>CPUs</dt>
            <dd>{definition?.cpus}</dd>
            <dt>Memory</dt>
            <dd>{formatMemory(definition?.memoryMib ?? 0)}</dd>
            {definition?.disks.map((disk, i) => (
              <DetailRow
                key={i}
                name={`${disk.device === "cdrom" ? "CD" : "Disk"} ${disk.target || i + 1}`}
                value={`${disk.sizeBytes > 0 ? `${formatMemory(disk.sizeBytes / 2 ** 20)} ` : ""}in pool ${disk.pool}${disk.source && `, from ${disk.source}`}`}
              />
            ))}
            {definition?.nics.map((nic, i) => (
              <DetailRow
                key={i}
                name="Network"
                value={[nic.network || nic.bridge || "default", nic.ip, nic.mac].filter(Boolean).join(", ")}
              />
            ))}
            {vm.haEnabled && <DetailRow name="Restart priority" value={String(definition?.ha?.priority ?? 0)} />}
            {vm.policies.length > 0 && <DetailRow name="Policies" value={formatNames(vm.policies, 9)} />}
            {Object.keys(definition?.labels ?? {}).length > 0 && (
              <DetailRow
                name="Labels"
                value={Object.entries(definition?.labels ?? {})
                  .map(([key, value]) => `${key}=${value}`)
                  .join(", ")}
              />
            )}
            {definition?.description && <DetailRow name="Description" value={definition.description} />}
            {vm.warnings.length > 0 && <DetailRow name="Warnings" value={vm.warnings.join("; ")} />}
          </dl>
          <div class="acts">
            <FormButton vdc={getVdcName(vm)} form={(forms) => forms.changeDevices(vm)}>
              Change disks and network cards
            </FormButton>
          </div>
        </section>
        <LastOutput vm={vm} />
      </div>
      {vm.node !== "" && <UsageCharts of={{ vm: vm.name }} memoryMib={definition?.memoryMib ?? 0} />}
    </div>
  );
}

/** What is being done with it, and how far that is. Why it waits for a node is said above. */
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

function FailoverForecast({ vm }: { vm: Vm }): JSX.Element | null {
  const path = `/vms/${vm.id}?withHa=true`;
  const verdict = useQuery<GetVmResponse__Output>(path, HA_EVENTS).value.value?.vm?.ha ?? null;
  const forecast = useForecasts(verdict?.code === "protected" && vm.node !== "" && canViewCluster() ? singleNodeScenarios(vm.node) : null)
    .value?.[0];
  if (verdict === null || verdict.code === "not-running" || !hasQuorum.value) return null;
  if (verdict.code !== "protected")
    return (
      <p>
        {vm.name} is not HA-protected: {verdict.reason}.
      </p>
    );
  const target = forecast?.vms.find((one) => one.vm === vm.name)?.to ?? "";
  return (
    <p>
      {vm.name} is HA-protected. If {vm.node} fails, it restarts on{" "}
      {forecast === undefined || target === "" ? "another node" : `${target} within ${formatSeconds(forecast.budgetMs)}`}.
    </p>
  );
}

function History({ vm }: { vm: Vm }): JSX.Element {
  return (
    <ol class="steps">
      {vm.history.toReversed().map((entry, i) => (
        <li key={i}>
          <time class="soft" title={new Date(entry.atMs).toLocaleString()}>
            {formatTime(entry.atMs, "second")}
          </time>
          <span>
            {entry.state}
            {entry.node === "" ? "" : ` on ${entry.node}`}
            {entry.reason !== "" && <span class="soft">: {entry.reason}</span>}
          </span>
        </li>
      ))}
    </ol>
  );
}
