/** One node: what it holds, and side by side what its death and what a drain would do to the same VMs. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { DrainNodeResponse__Output, DrainStep__Output, GetNodeResponse__Output } from "../../../gen/roost/v1/node.ts";
import { singleNodeScenarios, type Forecast, useForecasts } from "../../view-models/forecasts.ts";
import { isNodeDown, nodeBadge, formatRole } from "../../view-models/node-state.ts";
import { FormButton } from "../../components/form/button.tsx";
import { Action, Skeleton, DetailRow, ErrorMessage, EquivalentCommand, Since, StatusBadge } from "../../components/basics.tsx";
import { CapacityMap } from "../../components/charts/capacity-map.tsx";
import { useSubmit } from "../../components/form/fields.tsx";
import { Table } from "../../components/table.tsx";
import { UsageCharts } from "../../components/charts/usage.tsx";
import { formatCurl, formatCommand } from "../../format/shell-commands.ts";
import { capacityMib, vmMemoryMib } from "../../view-models/sizes.ts";
import { hasQuorum, hasRole, type Node, nodes, PERIODIC, useQuery, type VmRow, vmsByName, vmsByNode } from "../../client/store.ts";
import {
  formatSize,
  pluralize,
  formatAge,
  convertToGib,
  compareNames,
  formatMemory,
  formatNames,
  formatSeconds,
} from "../../format/text.ts";

export function NodePage({ name }: { name: string }): JSX.Element {
  const node = nodes.value.find((one) => one.name === name || one.id === name);
  if (node === undefined)
    return (
      <div class="stack">
        <h1>There is no node {name}.</h1>
        <p>
          It may have been removed: <a href="/nodes">all nodes</a>.
        </p>
      </div>
    );
  return (
    <>
      <Header node={node} />
      <CapacityMap nodes={[node]} getVms={vmsByNode.value} reserved={new Map()} scenario={null} />
      {!isNodeDown(node) && (
        <div class="two">
          <FailureForecast node={node} />
          {hasRole("admin", null) && <DrainPlan node={node} />}
        </div>
      )}
      <UsageCharts of={{ node: node.name }} memoryMib={node.memoryMib} />
      <UnmanagedVms node={node} />
      <Hardware node={node} />
    </>
  );
}

type NodeAction = "disable" | "enable" | "drain" | "undrain";
const FAILED: Readonly<Record<NodeAction, string>> = {
  disable: "It still takes new VMs.",
  enable: "It still takes no new VMs.",
  drain: "It is not drained.",
  undrain: "The drain goes on.",
};

function useNodeActions(node: Node): { run: (verb: NodeAction, body?: object) => void; refused: JSX.Element | null } {
  const { submit, refused } = useSubmit();
  return { run: (verb, body = {}) => void submit(FAILED[verb], "POST", `/nodes/${node.id}/${verb}`, body), refused };
}

function Header({ node }: { node: Node }): JSX.Element {
  const { run, refused } = useNodeActions(node);
  const { shape, word } = nodeBadge(node);
  return (
    <div class="stack">
      <div class="head">
        <div>
          <h1>{node.name}</h1>
          <p aria-live="polite">
            <StatusBadge shape={shape}>{word}</StatusBadge> for <Since ms={node.stateSinceMs} />
            {node.stateReason !== "" && node.state !== "ready" && `: ${node.stateReason}`}
            {!isNodeDown(node) &&
              `; ${formatMemory(node.memoryUsedMib)} of ${formatMemory(capacityMib(node))} in ${pluralize(node.vms, "VM")}`}
          </p>
        </div>
        <div class="acts">
          {(node.state === "unreachable" || (isNodeDown(node) && node.vms > 0)) && (
            <FormButton role="admin" form={(forms) => forms.fenceNode(node)}>
              Fence
            </FormButton>
          )}
          {(isNodeDown(node) || node.state === "maintenance") && (
            <FormButton role="admin" form={(forms) => forms.removeNode(node)}>
              Remove
            </FormButton>
          )}
          <FormButton role="admin" form={(forms) => forms.changeNode(node)}>
            Zone and labels
          </FormButton>
          {node.state === "disabled" ? (
            <Action role="admin" onClick={() => run("enable")}>
              Take new VMs
            </Action>
          ) : (
            node.state === "ready" && (
              <Action role="admin" onClick={() => run("disable")}>
                Take no new VMs
              </Action>
            )
          )}
        </div>
      </div>
      {node.problems.map((problem) => (
        <p key={problem} class="note">
          <b class="st wait">{problem}</b>
        </p>
      ))}
      <WaitNotice node={node} />
      {refused}
    </div>
  );
}

/** The list of nodes does not have it, because it changes with the time. */
function WaitNotice({ node }: { node: Node }): JSX.Element | null {
  const path = node.state === "ready" && node.parkedUntilMs === 0 ? "" : `/nodes/${node.id}?fields=node.waitingFor`;
  const waits = useQuery<GetNodeResponse__Output>(path, [PERIODIC, "node", "fence"]).value.value?.node?.waitingFor ?? "";
  if (waits === "") return null;
  return (
    <p class="note">
      <b class="st wait">What is waited for:</b> {waits}. {isNodeDown(node) && <a href="/failovers">The failover</a>}
    </p>
  );
}

function FailureForecast({ node }: { node: Node }): JSX.Element {
  const { value, error } = useForecasts(singleNodeScenarios(node.name));
  const forecast = value?.[0];
  return (
    <section class="stack">
      <div>
        <h2>If it died now</h2>
        {forecast !== undefined && hasQuorum.value && <p class="soft">{describeForecast(node, forecast)}</p>}
        {!hasQuorum.value && <p class="soft">Nothing is recovered without a majority.</p>}
      </div>
      <ErrorMessage what="Nobody can say." error={error} />
      {value === null && error === null && <Skeleton />}
      <VmOutcomes all={forecast?.vms ?? []} isBad={({ outcome }) => outcome !== "recovers"}>
        {({ outcome, to, reason }) =>
          outcome === "recovers" ? (
            <StatusBadge shape="go">starts on {to}</StatusBadge>
          ) : (
            <StatusBadge shape="wait">{reason || "stays down"}</StatusBadge>
          )
        }
      </VmOutcomes>
      {forecast !== undefined && forecast.recoveredCount > 0 && (
        <p class="soft">
          No VM starts elsewhere before it is certain that it does not run here any more. That takes {formatSeconds(forecast.proofMs)}.{" "}
          <a href="/proof">The proof</a>
        </p>
      )}
    </section>
  );
}

function describeForecast(node: Node, { quorum, vms: all, recoveredCount, budgetMs }: Forecast): string {
  if (!quorum) return `Without ${node.name} there is no majority, and nothing would be recovered.`;
  if (all.length === 0) return "Nothing runs here.";
  if (recoveredCount === 0) return "Its VMs would stop, and not run again by themselves.";
  const again = `run again within ${formatSeconds(budgetMs)}.`;
  if (recoveredCount < all.length) return `All ${all.length} VMs would stop, and ${recoveredCount} of them would ${again}`;
  return `${all.length === 1 ? "Its VM" : `All ${all.length} VMs`} would stop, and ${again}`;
}

const MAX_OUTCOMES = 16;

/** Both fates of a VM stand in the same line. Of many VMs, those with a bad fate come first, and the rest is counted. */
function VmOutcomes<T extends { vm: string }>({
  all,
  isBad,
  children,
}: {
  all: readonly T[];
  isBad: (one: T) => boolean;
  children: (one: T) => JSX.Element;
}): JSX.Element | null {
  const isOpen = useSignal(false);
  if (all.length === 0) return null;
  const rank = (one: T): number => Number(all.length > MAX_OUTCOMES && !isBad(one));
  const sorted = all.toSorted((a, b) => rank(a) - rank(b) || compareNames(a.vm, b.vm));
  return (
    <>
      <table>
        <tbody>
          {(isOpen.value ? sorted : sorted.slice(0, MAX_OUTCOMES)).map((one) => (
            <VmOutcome key={one.vm} name={one.vm}>
              {children(one)}
            </VmOutcome>
          ))}
        </tbody>
      </table>
      {all.length > MAX_OUTCOMES && !isOpen.value && (
        <div class="acts">
          <button type="button" onClick={() => (isOpen.value = true)}>
            Show all {all.length}
          </button>
        </div>
      )}
    </>
  );
}

/** A VM, what would become of it, and its size. */
function VmOutcome({ name, children }: { name: string; children: JSX.Element }): JSX.Element {
  const vm: VmRow | undefined = vmsByName.value.get(name);
  return (
    <tr>
      <td class="clip">
        <a href={`/vms/${encodeURIComponent(name)}`} title={name}>
          {name}
        </a>
      </td>
      <td>{children}</td>
      <td class="n soft lo">{formatMemory(vmMemoryMib(vm))}</td>
    </tr>
  );
}

const DRAIN_STATES: readonly string[] = ["draining", "maintenance"];

function DrainPlan({ node }: { node: Node }): JSX.Element {
  const allowRestart = useSignal(false);
  const { run, refused } = useNodeActions(node);
  const isDrained = DRAIN_STATES.includes(node.state);
  const wish = { allowRestart: allowRestart.value };
  const question = { dryRun: true, ...wish };
  const { value, error } = useQuery<DrainNodeResponse__Output>(isDrained ? "" : `/nodes/${node.id}/drain`, ["node", "vm"], question).value;
  if (isDrained)
    return (
      <section class="stack">
        <h2>{node.drain?.done === true ? "It is drained" : "It is being drained"}</h2>
        <p class="soft">{node.vms === 0 ? "Nothing runs here. It can be switched off." : `${pluralize(node.vms, "VM")} still to move.`}</p>
        {node.drain?.blocked.map(({ vm, reasons }) => (
          <p key={vm}>
            <StatusBadge shape="wait">{`${vm} cannot leave: ${reasons.join("; ")}`}</StatusBadge>
          </p>
        ))}
        {refused}
        <div class="acts">
          <Action kind="main" role="admin" onClick={() => run("undrain")}>
            <span class="clip">Use {node.name} again</span>
          </Action>
        </div>
      </section>
    );
  const steps = value?.steps ?? [];
  const inTheWay = steps.filter(({ action }) => action === "blocked" || action === "wait");
  const couldRestart = allowRestart.value || inTheWay.length > 0;
  return (
    <section class="stack">
      <div>
        <h2>If you drain it</h2>
        {value !== null && <p class="soft">{describeDrain(steps, inTheWay)}</p>}
      </div>
      <ErrorMessage what="Nobody can say." error={error} />
      {value === null && error === null && <Skeleton />}
      <VmOutcomes all={steps} isBad={(step) => inTheWay.includes(step)}>
        {(step) => <DrainStepRow step={step} />}
      </VmOutcomes>
      {couldRestart && (
        <label class="acts">
          <input type="checkbox" checked={allowRestart.value} onChange={() => (allowRestart.value = !allowRestart.value)} />
          <span>Restart VMs elsewhere that cannot move while they run</span>
        </label>
      )}
      {refused}
      <div class="acts">
        <Action kind="main" role="admin" blocked={value === null ? "the plan is not there yet" : null} onClick={() => run("drain", wish)}>
          <span class="clip">Drain {node.name}</span>
        </Action>
      </div>
      <EquivalentCommand
        texts={[formatCommand(["node", "drain", node.name], wish), formatCurl("POST", `/nodes/${node.name}/drain`, wish)]}
      />
    </section>
  );
}

function describeDrain(steps: readonly DrainStep__Output[], inTheWay: readonly DrainStep__Output[]): string {
  if (steps.length === 0) return "Nothing runs here. It would only take no new VMs.";
  const moves = steps.filter(({ action }) => action === "migrate").length;
  const restarts = steps.filter(({ action }) => action === "restart").length;
  return [
    ...(moves > 0 ? [`${pluralize(moves, "VM")} would move while ${moves === 1 ? "it runs" : "they run"}.`] : []),
    ...(restarts > 0 ? [`${pluralize(restarts, "VM")} would restart elsewhere.`] : []),
    ...(inTheWay.length > 0 ? [`${formatNames(inTheWay.map(({ vm }) => vm))} ${inTheWay.length === 1 ? "is" : "are"} in the way.`] : []),
  ].join(" ");
}

function DrainStepRow({ step: { action, to, reasons } }: { step: DrainStep__Output }): JSX.Element {
  if (action === "migrate") return <StatusBadge shape="go">moves to {to}</StatusBadge>;
  if (action === "restart") return <StatusBadge shape="go">restarts elsewhere</StatusBadge>;
  return <StatusBadge shape="wait">{`stays: ${convertToGib(reasons.join("; "))}`}</StatusBadge>;
}

function UnmanagedVms({ node }: { node: Node }): JSX.Element | null {
  // No event tells of them.
  const foreign = useQuery<GetNodeResponse__Output>(`/nodes/${node.id}`, [PERIODIC, "vm.created"]).value.value?.node?.foreign ?? [];
  if (foreign.length === 0) return null;
  return (
    <section class="stack">
      <div>
        <h2>VMs that roost has not made</h2>
        <p class="soft">roost counts their memory while they run, and leaves them alone.</p>
      </div>
      <Table
        rows={foreign}
        error={null}
        rowKey={({ id }) => id}
        columns={[
          ["Name", ({ name }) => name],
          ["State", ({ running }) => <StatusBadge shape={running ? "run" : "off"}>{running ? "runs" : "stopped"}</StatusBadge>],
          ["Memory", ({ memoryMib }) => formatMemory(memoryMib), "n"],
        ]}
        actions={({ name }) => (
          <FormButton role="admin" form={(forms) => forms.adoptVm(node, name)}>
            Adopt
          </FormButton>
        )}
      />
    </section>
  );
}

function Hardware({ node }: { node: Node }): JSX.Element {
  const rows: readonly (readonly [string, string])[] = [
    ["CPUs", `${node.cpus}${node.cpuModel === "" ? "" : `, ${node.cpuModel}`}`],
    ["Memory", `${formatMemory(node.memoryMib)}, ${formatMemory(node.reserveMib)} of it for the node itself`],
    ["Role", formatRole(node)],
    ["Watchdog", node.guardian === "" ? "none" : node.guardian],
    ["Address", node.apiAddress],
    ["Version", `${node.version}, ${node.hypervisor}`],
    ...(node.zone === "" ? [] : [["Zone", node.zone] as const]),
    ...(Object.keys(node.labels).length === 0
      ? []
      : [
          [
            "Labels",
            Object.entries(node.labels)
              .map(([key, value]) => `${key}=${value}`)
              .join(", "),
          ] as const,
        ]),
    ...node.pools.map(
      (pool) =>
        [
          `Pool ${pool.name}`,
          pool.available ? `${formatSize(pool.freeBytes)} free of ${formatSize(pool.totalBytes)}` : pool.problem,
        ] as const,
    ),
    ...(node.certificateExpiresAtMs === 0
      ? []
      : [["Certificate", `${formatAge(node.certificateExpiresAtMs - Date.now())} left, renews by itself`] as const]),
  ];
  return (
    <section class="stack">
      <h2>The machine</h2>
      <dl>
        {rows.map(([name, value]) => (
          <DetailRow key={name} name={name} value={value} />
        ))}
      </dl>
    </section>
  );
}
