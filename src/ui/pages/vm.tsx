/** One VM: its state in a sentence, what a failure would do to it, why it is where it is, its definition and its history. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import type { GetVmResponse__Output } from "../../gen/roost/v1/vm.ts";
import { eachOf, HA_EVENTS, useForecasts } from "../losses.ts";
import { Ask } from "../parts/ask.tsx";
import { Action, Ghost, NodeName, openTab, Pair, Refused, Since, State, Tabs } from "../parts/basics.tsx";
import { DefinitionTab } from "../parts/definition-tab.tsx";
import { useSending } from "../parts/forms.tsx";
import { LastOutput } from "../parts/last-output.tsx";
import { TaskLine } from "../parts/tasks.tsx";
import { UsageCharts } from "../parts/usage-charts.tsx";
import { Where } from "../parts/where.tsx";
import { go } from "../place.ts";
import {
  concernsVm,
  hasQuorum,
  may,
  seesCluster,
  TIME,
  useLoading,
  useReading,
  type Vm,
  type VmRow,
  vdcOf,
  vms,
  vmsByName,
  wholeVm,
} from "../store.ts";
import { memory, moment, names, seconds, sentence } from "../text.ts";
import { act, blockedBy, VERBS, type VmVerb } from "../vm-actions.ts";
import { addressesOf, isWaiting, lookOf, whyWaiting } from "../vm-state.ts";

const TABS = { summary: "Summary", where: "Where", definition: "Definition", history: "History" };

export function VmPage({ name }: { name: string }): JSX.Element {
  const shownId = useRef("");
  const row = vmsByName.value.get(name) ?? vms.value.get(name) ?? vms.value.get(shownId.current);
  shownId.current = row?.id ?? "";
  // The address follows a VM that gets another name.
  useEffect(() => {
    if (row !== undefined && row.name !== name) go(`/vms/${encodeURIComponent(row.name)}${location.search}`, true);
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
  return <Whole row={row} />;
}

function Whole({ row }: { row: VmRow }): JSX.Element {
  const { value: vm, refusal } = useLoading(row.id, ["policy", (event) => concernsVm(event) === row.id], () => wholeVm(row)).value;
  if (vm === null) return refusal === null ? <Ghost /> : <Refused what={`${row.name} could not be read.`} refusal={refusal} />;
  // Only who sees the nodes may be told where else a VM could run.
  const { where: _, ...others } = TABS;
  const tabs = seesCluster() ? TABS : others;
  const tab = openTab(tabs);
  return (
    <>
      <div class="stack">
        <Head vm={vm} />
        <Tabs label={vm.name} tabs={tabs} />
      </div>
      {tab === "summary" && <Summary vm={vm} />}
      {tab === "where" && <Where vm={vm} />}
      {tab === "definition" && <DefinitionTab vm={vm} />}
      {tab === "history" && <History vm={vm} />}
    </>
  );
}

function Head({ vm }: { vm: Vm }): JSX.Element {
  const { trying, refused } = useSending();
  const hasMore = useSignal(false);
  const { shape, word } = lookOf(vm);
  const button = (verb: VmVerb, kind?: "main"): JSX.Element => (
    <Action
      kind={kind}
      vdc={vdcOf(vm)}
      blocked={blockedBy(vm, verb)}
      onClick={() => void trying(`${vm.name} is not ${verb.done}.`, () => act(vm, verb))}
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
            <State shape={shape}>{word}</State>
            {vm.node !== "" && (
              <>
                {" "}
                on <NodeName name={vm.node} />
              </>
            )}
            {addressesOf(vm)[0] !== undefined && `, ${addressesOf(vm)[0]}`}, for <Since ms={vm.stateSinceMs} />
          </p>
        </div>
        <div class="acts">
          {!isOn && button(VERBS.start, "main")}
          {vm.state === "paused" && button(VERBS.unpause, "main")}
          <Action kind={isOn && vm.state === "running" ? "main" : undefined} vdc={vdcOf(vm)} onClick={() => openConsole(vm)}>
            Console
          </Action>
          {isOn && button(VERBS.restart)}
          {isOn && button(VERBS.stop)}
          {vm.state === "migrating" ? (
            <Ask form={(forms) => forms.abortMove(vm)}>Give up the move</Ask>
          ) : (
            <Ask blocked={["running", "paused", "stopped"].includes(vm.state) ? null : `it ${word}`} form={(forms) => forms.moveVm(vm)}>
              Move
            </Ask>
          )}
          <Ask vdc={vdcOf(vm)} form={(forms) => forms.changeVm(vm)}>
            Change
          </Ask>
          {may("operator", vdcOf(vm)) && (
            <button type="button" aria-expanded={hasMore.value} onClick={() => (hasMore.value = !hasMore.value)}>
              More
            </button>
          )}
        </div>
      </div>
      {hasMore.value && <More vm={vm} button={button} />}
      {isWaiting(vm) && (
        <p class="note">
          <b class="st wait">No node takes it now.</b> {whyWaiting(vm)}
        </p>
      )}
      {shape === "bad" && (
        <p class="note bad">
          <b class="st bad">
            {vm.state === "failed" ? "It has failed, and is not tried again by itself." : "Nobody knows whether it runs."}
          </b>{" "}
          {sentence(vm.reason)} {vm.state === "unknown" && seesCluster() && <a href="/failovers">Follow the failover</a>}
        </p>
      )}
      {vm.restartPendingFields.length > 0 && <p class="soft">Changed from its next start on: {names(vm.restartPendingFields, 9)}.</p>}
      {refused}
    </>
  );
}

/** A window of its own, and the same one when it is open already. */
function openConsole({ id, name }: Vm): void {
  open(`/console.html?vm=${encodeURIComponent(name)}`, `console-${id}`, "popup,width=980,height=640")?.focus();
}

/** What is seldom needed, or cannot be taken back in a moment. It has a line of its own, so that the other buttons stay where they are. */
function More({ vm, button }: { vm: Vm; button: (verb: VmVerb) => JSX.Element }): JSX.Element {
  const notRunning = vm.state === "running" ? null : "it does not run";
  return (
    <div class="acts more">
      {button(VERBS.pause)}
      <Ask vdc={vdcOf(vm)} blocked={blockedBy(vm, { action: "force-shutdown" })} form={(forms) => forms.turnOffVm(vm)}>
        Turn off at once
      </Ask>
      <Ask vdc={vdcOf(vm)} blocked={blockedBy(vm, { action: "force-restart" })} form={(forms) => forms.resetVm(vm)}>
        Reset
      </Ask>
      <Ask vdc={vdcOf(vm)} blocked={notRunning} form={(forms) => forms.setGuestPassword(vm)}>
        Set a password
      </Ask>
      <Ask vdc={vdcOf(vm)} blocked={notRunning} form={(forms) => forms.changeGuestKey(vm)}>
        SSH key
      </Ask>
      <Ask vdc={vdcOf(vm)} form={(forms) => forms.captureImage(vm)}>
        Make an image
      </Ask>
      <Ask vdc={vdcOf(vm)} blocked={vm.desired === "on" ? "it must be off" : null} form={(forms) => forms.moveDisks(vm)}>
        Move the disks
      </Ask>
      {button(vm.definition?.protected === true ? VERBS.unprotect : VERBS.protect)}
      <Ask vdc={vdcOf(vm)} blocked={blockedBy(vm, { action: "delete" })} form={(forms) => forms.deleteVm(vm)}>
        Delete
      </Ask>
    </div>
  );
}

function Summary({ vm }: { vm: Vm }): JSX.Element {
  const { definition } = vm;
  return (
    <div class="stack gap">
      <Going vm={vm} />
      {vm.state !== "unknown" && <IfItsNodeDied vm={vm} />}
      <div class="two">
        <section class="stack">
          <h2>Details</h2>
          <dl>
            <dt>CPUs</dt>
            <dd>{definition?.cpus}</dd>
            <dt>Memory</dt>
            <dd>{memory(definition?.memoryMib ?? 0)}</dd>
            {definition?.disks.map((disk, i) => (
              <Pair
                key={i}
                name={`${disk.device === "cdrom" ? "CD" : "Disk"} ${disk.target || i + 1}`}
                value={`${disk.sizeBytes > 0 ? `${memory(disk.sizeBytes / 2 ** 20)} ` : ""}in pool ${disk.pool}${disk.source && `, from ${disk.source}`}`}
              />
            ))}
            {definition?.nics.map((nic, i) => (
              <Pair key={i} name="Network" value={[nic.network || nic.bridge || "default", nic.ip, nic.mac].filter(Boolean).join(", ")} />
            ))}
            {vm.haEnabled && <Pair name="Restart priority" value={String(definition?.ha?.priority ?? 0)} />}
            {vm.policies.length > 0 && <Pair name="Policies" value={names(vm.policies, 9)} />}
            {Object.keys(definition?.labels ?? {}).length > 0 && (
              <Pair
                name="Labels"
                value={Object.entries(definition?.labels ?? {})
                  .map(([key, value]) => `${key}=${value}`)
                  .join(", ")}
              />
            )}
            {definition?.description && <Pair name="Description" value={definition.description} />}
            {vm.warnings.length > 0 && <Pair name="Warnings" value={vm.warnings.join("; ")} />}
          </dl>
          <div class="acts">
            <Ask vdc={vdcOf(vm)} form={(forms) => forms.changeDevices(vm)}>
              Change disks and network cards
            </Ask>
          </div>
        </section>
        <LastOutput vm={vm} />
      </div>
      {vm.node !== "" && <UsageCharts of={{ vm: vm.name }} memoryMib={definition?.memoryMib ?? 0} />}
    </div>
  );
}

/** What is being done with it, and how far that is. Why it waits for a node is said above. */
function Going({ vm }: { vm: Vm }): JSX.Element | null {
  const path = vm.tasks.length === 0 || isWaiting(vm) ? "" : `/tasks?vm=${vm.id}&states=open`;
  const tasks = useReading<ListTasksResponse__Output>(path, [TIME, (event) => concernsVm(event) === vm.id]).value.value?.tasks ?? [];
  if (tasks.length === 0) return null;
  return (
    <ul class="list">
      {tasks.map((task) => (
        <TaskLine key={task.id} task={task} />
      ))}
    </ul>
  );
}

function IfItsNodeDied({ vm }: { vm: Vm }): JSX.Element | null {
  const path = `/vms/${vm.id}?withHa=true`;
  const verdict = useReading<GetVmResponse__Output>(path, HA_EVENTS).value.value?.vm?.ha ?? null;
  const forecast = useForecasts(verdict?.code === "protected" && vm.node !== "" && seesCluster() ? eachOf(vm.node) : null).value?.[0];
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
      {forecast === undefined || target === "" ? "another node" : `${target} within ${seconds(forecast.budgetMs)}`}.
    </p>
  );
}

function History({ vm }: { vm: Vm }): JSX.Element {
  return (
    <ol class="steps">
      {vm.history.toReversed().map((entry, i) => (
        <li key={i}>
          <time class="soft" title={new Date(entry.atMs).toLocaleString()}>
            {moment(entry.atMs, "second")}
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
