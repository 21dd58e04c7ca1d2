/** One node: what it holds, and side by side what its death and what a drain would do to the same VMs. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { DrainNodeResponse__Output, DrainStep__Output, GetNodeResponse__Output } from "../../gen/roost/v1/node.ts";
import { eachOf, type Forecast, useForecasts } from "../losses.ts";
import { isGone, lookOfNode, roleOf } from "../node-state.ts";
import { Ask } from "../parts/ask.tsx";
import { Action, Ghost, Pair, Refused, SameAsCommand, Since, State } from "../parts/basics.tsx";
import { CapacityMap } from "../parts/capacity.tsx";
import { useSending } from "../parts/forms.tsx";
import { Table } from "../parts/table.tsx";
import { UsageCharts } from "../parts/usage-charts.tsx";
import { curl, roost } from "../shell.ts";
import { capacityOf, memoryOf } from "../sizes.ts";
import { hasQuorum, may, type Node, nodes, TIME, useReading, type VmRow, vmsByName, vmsByNode } from "../store.ts";
import { bytes, count, duration, inGib, inOrder, memory, names, seconds } from "../text.ts";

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
      <Head node={node} />
      <CapacityMap nodes={[node]} vmsOf={vmsByNode.value} kept={new Map()} loss={null} />
      {!isGone(node) && (
        <div class="two">
          <Death node={node} />
          {may("admin", null) && <DrainPlan node={node} />}
        </div>
      )}
      <UsageCharts of={{ node: node.name }} memoryMib={node.memoryMib} />
      <Foreign node={node} />
      <Machine node={node} />
    </>
  );
}

type Verb = "disable" | "enable" | "drain" | "undrain";
const FAILED: Readonly<Record<Verb, string>> = {
  disable: "It still takes new VMs.",
  enable: "It still takes no new VMs.",
  drain: "It is not drained.",
  undrain: "The drain goes on.",
};

function useVerbs(node: Node): { run: (verb: Verb, body?: object) => void; refused: JSX.Element | null } {
  const { sending, refused } = useSending();
  return { run: (verb, body = {}) => void sending(FAILED[verb], "POST", `/nodes/${node.id}/${verb}`, body), refused };
}

function Head({ node }: { node: Node }): JSX.Element {
  const { run, refused } = useVerbs(node);
  const { shape, word } = lookOfNode(node);
  return (
    <div class="stack">
      <div class="head">
        <div>
          <h1>{node.name}</h1>
          <p aria-live="polite">
            <State shape={shape}>{word}</State> for <Since ms={node.stateSinceMs} />
            {node.stateReason !== "" && node.state !== "ready" && `: ${node.stateReason}`}
            {!isGone(node) && `; ${memory(node.memoryUsedMib)} of ${memory(capacityOf(node))} in ${count(node.vms, "VM")}`}
          </p>
        </div>
        <div class="acts">
          {(node.state === "unreachable" || (isGone(node) && node.vms > 0)) && (
            <Ask role="admin" form={(forms) => forms.fenceNode(node)}>
              Fence
            </Ask>
          )}
          {(isGone(node) || node.state === "maintenance") && (
            <Ask role="admin" form={(forms) => forms.removeNode(node)}>
              Remove
            </Ask>
          )}
          <Ask role="admin" form={(forms) => forms.changeNode(node)}>
            Zone and labels
          </Ask>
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
      <Waits node={node} />
      {refused}
    </div>
  );
}

/** The list of nodes does not have it, because it changes with the time. */
function Waits({ node }: { node: Node }): JSX.Element | null {
  const path = node.state === "ready" && node.parkedUntilMs === 0 ? "" : `/nodes/${node.id}?fields=node.waitingFor`;
  const waits = useReading<GetNodeResponse__Output>(path, [TIME, "node", "fence"]).value.value?.node?.waitingFor ?? "";
  if (waits === "") return null;
  return (
    <p class="note">
      <b class="st wait">What is waited for:</b> {waits}. {isGone(node) && <a href="/failovers">The failover</a>}
    </p>
  );
}

function Death({ node }: { node: Node }): JSX.Element {
  const { value, refusal } = useForecasts(eachOf(node.name));
  const forecast = value?.[0];
  return (
    <section class="stack">
      <div>
        <h2>If it died now</h2>
        {forecast !== undefined && hasQuorum.value && <p class="soft">{deathText(node, forecast)}</p>}
        {!hasQuorum.value && <p class="soft">Nothing is recovered without a majority.</p>}
      </div>
      <Refused what="Nobody can say." refusal={refusal} />
      {value === null && refusal === null && <Ghost />}
      <Fates all={forecast?.vms ?? []} isBad={({ outcome: fate }) => fate !== "recovers"}>
        {({ outcome: fate, to, reason: why }) =>
          fate === "recovers" ? <State shape="go">starts on {to}</State> : <State shape="wait">{why || "stays down"}</State>
        }
      </Fates>
      {forecast !== undefined && forecast.recoveredCount > 0 && (
        <p class="soft">
          No VM starts elsewhere before it is certain that it does not run here any more. That takes {seconds(forecast.proofMs)}.{" "}
          <a href="/proof">The proof</a>
        </p>
      )}
    </section>
  );
}

function deathText(node: Node, { quorum, vms: all, recoveredCount: recovers, budgetMs }: Forecast): string {
  if (!quorum) return `Without ${node.name} there is no majority, and nothing would be recovered.`;
  if (all.length === 0) return "Nothing runs here.";
  if (recovers === 0) return "Its VMs would stop, and not run again by themselves.";
  const again = `run again within ${seconds(budgetMs)}.`;
  if (recovers < all.length) return `All ${all.length} VMs would stop, and ${recovers} of them would ${again}`;
  return `${all.length === 1 ? "Its VM" : `All ${all.length} VMs`} would stop, and ${again}`;
}

const MOST_FATES = 16;

/** Both fates of a VM stand in the same line. Of many VMs, those with a bad fate come first, and the rest is counted. */
function Fates<T extends { vm: string }>({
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
  const rank = (one: T): number => Number(all.length > MOST_FATES && !isBad(one));
  const sorted = all.toSorted((a, b) => rank(a) - rank(b) || inOrder(a.vm, b.vm));
  return (
    <>
      <table>
        <tbody>
          {(isOpen.value ? sorted : sorted.slice(0, MOST_FATES)).map((one) => (
            <Fate key={one.vm} name={one.vm}>
              {children(one)}
            </Fate>
          ))}
        </tbody>
      </table>
      {all.length > MOST_FATES && !isOpen.value && (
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
function Fate({ name, children }: { name: string; children: JSX.Element }): JSX.Element {
  const vm: VmRow | undefined = vmsByName.value.get(name);
  return (
    <tr>
      <td class="clip">
        <a href={`/vms/${encodeURIComponent(name)}`} title={name}>
          {name}
        </a>
      </td>
      <td>{children}</td>
      <td class="n soft lo">{memory(memoryOf(vm))}</td>
    </tr>
  );
}

const ENDS: readonly string[] = ["draining", "maintenance"];

function DrainPlan({ node }: { node: Node }): JSX.Element {
  const allowRestart = useSignal(false);
  const { run, refused } = useVerbs(node);
  const isDrained = ENDS.includes(node.state);
  const wish = { allowRestart: allowRestart.value };
  const question = { dryRun: true, ...wish };
  const { value, refusal } = useReading<DrainNodeResponse__Output>(
    isDrained ? "" : `/nodes/${node.id}/drain`,
    ["node", "vm"],
    question,
  ).value;
  if (isDrained)
    return (
      <section class="stack">
        <h2>{node.drain?.done === true ? "It is drained" : "It is being drained"}</h2>
        <p class="soft">{node.vms === 0 ? "Nothing runs here. It can be switched off." : `${count(node.vms, "VM")} still to move.`}</p>
        {node.drain?.blocked.map(({ vm, reasons }) => (
          <p key={vm}>
            <State shape="wait">{`${vm} cannot leave: ${reasons.join("; ")}`}</State>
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
        {value !== null && <p class="soft">{drainText(steps, inTheWay)}</p>}
      </div>
      <Refused what="Nobody can say." refusal={refusal} />
      {value === null && refusal === null && <Ghost />}
      <Fates all={steps} isBad={(step) => inTheWay.includes(step)}>
        {(step) => <Move step={step} />}
      </Fates>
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
      <SameAsCommand texts={[roost(["node", "drain", node.name], wish), curl("POST", `/nodes/${node.name}/drain`, wish)]} />
    </section>
  );
}

function drainText(steps: readonly DrainStep__Output[], inTheWay: readonly DrainStep__Output[]): string {
  if (steps.length === 0) return "Nothing runs here. It would only take no new VMs.";
  const moves = steps.filter(({ action }) => action === "migrate").length;
  const restarts = steps.filter(({ action }) => action === "restart").length;
  return [
    ...(moves > 0 ? [`${count(moves, "VM")} would move while ${moves === 1 ? "it runs" : "they run"}.`] : []),
    ...(restarts > 0 ? [`${count(restarts, "VM")} would restart elsewhere.`] : []),
    ...(inTheWay.length > 0 ? [`${names(inTheWay.map(({ vm }) => vm))} ${inTheWay.length === 1 ? "is" : "are"} in the way.`] : []),
  ].join(" ");
}

function Move({ step: { action, to, reasons } }: { step: DrainStep__Output }): JSX.Element {
  if (action === "migrate") return <State shape="go">moves to {to}</State>;
  if (action === "restart") return <State shape="go">restarts elsewhere</State>;
  return <State shape="wait">{`stays: ${inGib(reasons.join("; "))}`}</State>;
}

function Foreign({ node }: { node: Node }): JSX.Element | null {
  // No event tells of them.
  const foreign = useReading<GetNodeResponse__Output>(`/nodes/${node.id}`, [TIME, "vm.created"]).value.value?.node?.foreign ?? [];
  if (foreign.length === 0) return null;
  return (
    <section class="stack">
      <div>
        <h2>VMs that roost has not made</h2>
        <p class="soft">roost counts their memory while they run, and leaves them alone.</p>
      </div>
      <Table
        rows={foreign}
        refusal={null}
        keyOf={({ id }) => id}
        columns={[
          ["Name", ({ name }) => name],
          ["State", ({ running }) => <State shape={running ? "run" : "off"}>{running ? "runs" : "stopped"}</State>],
          ["Memory", ({ memoryMib }) => memory(memoryMib), "n"],
        ]}
        actions={({ name }) => (
          <Ask role="admin" form={(forms) => forms.adoptVm(node, name)}>
            Adopt
          </Ask>
        )}
      />
    </section>
  );
}

function Machine({ node }: { node: Node }): JSX.Element {
  const rows: readonly (readonly [string, string])[] = [
    ["CPUs", `${node.cpus}${node.cpuModel === "" ? "" : `, ${node.cpuModel}`}`],
    ["Memory", `${memory(node.memoryMib)}, ${memory(node.reserveMib)} of it for the node itself`],
    ["Role", roleOf(node)],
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
        [`Pool ${pool.name}`, pool.available ? `${bytes(pool.freeBytes)} free of ${bytes(pool.totalBytes)}` : pool.problem] as const,
    ),
    ...(node.certificateExpiresAtMs === 0
      ? []
      : [["Certificate", `${duration(node.certificateExpiresAtMs - Date.now())} left, renews by itself`] as const]),
  ];
  return (
    <section class="stack">
      <h2>The machine</h2>
      <dl>
        {rows.map(([name, value]) => (
          <Pair key={name} name={name} value={value} />
        ))}
      </dl>
    </section>
  );
}
