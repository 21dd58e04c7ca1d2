/** What happened after a node died: each VM's way back, against the time that the settings promise. It draws itself while it happens. */
import { Table } from "../parts/table.tsx";
import type { JSX } from "preact";
import type { ListFailoversResponse__Output } from "../../gen/roost/v1/cluster.ts";
import { doneAfter, type Failover, type Loss, lossesOf, lossText, runningAfter, stepsOf } from "../failovers.ts";
import { eachOf, useForecasts } from "../losses.ts";
import { Ghost, NodeName, Refused, Since, State } from "../parts/basics.tsx";
import { type Lane, Lanes } from "../parts/lanes.tsx";
import { type Node, nodes, useReading, vmsByNode } from "../store.ts";
import { byName, moment, names, seconds } from "../text.ts";
import { ProofSection } from "./proof.tsx";

const PROOFS: Readonly<Record<string, string>> = {
  expiry: "its time ran out",
  release: "the node said that it ended",
  fence: "it was switched off",
  operator: "a person said that it is off",
};

export function Failovers({ name }: { name: string }): JSX.Element {
  const { value, refusal } = useReading<ListFailoversResponse__Output>("/failovers", ["vm", "node"]).value;
  if (value === null) return refusal === null ? <Waiting /> : <Refused what="The failovers could not be read." refusal={refusal} />;
  const losses = lossesOf(value.failovers);
  const isProven = (node: Node): boolean => losses.some((loss) => loss.node === node.name && loss.atMs + loss.proofMs >= node.stateSinceMs);
  const silent = nodes.value
    .filter((node) => node.state === "unreachable" && !isProven(node))
    .toSorted((a, b) => b.stateSinceMs - a.stateSinceMs);
  const drawn = name === "" ? silent.find((node) => node.vms > 0 && node.stateSinceMs > (losses[0]?.atMs ?? 0)) : undefined;
  const others = silent.filter((node) => node !== drawn).map((node) => node.name);
  const shown = drawn !== undefined ? undefined : name === "" ? losses[0] : losses.find(({ key }) => key === name);
  return (
    <>
      {others.length > 0 && (
        <p class="note" role="status">
          <b class="st wait">
            {names(others)} {others.length === 1 ? "is" : "are"} silent.
          </b>{" "}
          VMs start elsewhere as soon as it is proven that they do not run there any more.
        </p>
      )}
      {drawn !== undefined ? <Silence node={drawn} /> : shown !== undefined ? <OneLoss loss={shown} /> : <Nothing isGone={name !== ""} />}
      <Earlier losses={losses.filter((loss) => loss !== shown)} />
      {name === "" && drawn === undefined && shown === undefined && <ProofSection />}
    </>
  );
}

function Waiting(): JSX.Element {
  return (
    <div class="stack">
      <h1>Failovers</h1>
      <Ghost />
    </div>
  );
}

function Nothing({ isGone }: { isGone: boolean }): JSX.Element {
  return (
    <div>
      <h1>{isGone ? "This failover is no longer known." : "No node has died."}</h1>
      <p class="soft">
        {isGone
          ? "A VM remembers its last failover only."
          : "If one does, its VMs start elsewhere by themselves, and this page shows each step with its time. "}
        {!isGone && <a href="/what-if">What would happen</a>}
      </p>
    </div>
  );
}

/** A node does not answer, and nothing proves yet that it is dead. The forecast says how it would go on. */
function Silence({ node }: { node: Node }): JSX.Element {
  const forecast = useForecasts(eachOf(node.name)).value?.[0];
  const fates = new Map(forecast?.vms.map((fate) => [fate.vm, fate]));
  const lanes = (vmsByNode.value.get(node.name) ?? []).toSorted(byName).map(({ name }) => {
    const { to = "", reason: why = "" } = fates.get(name) ?? {};
    return { name, runningMs: null, state: <State shape="wait">{to === "" ? why || "waits" : `would start on ${to}`}</State> };
  });
  const atMs = node.unreachableSinceMs || node.stateSinceMs;
  return (
    <>
      <div>
        <h1 aria-live="polite">
          <NodeName name={node.name} /> is silent. Its {lanes.length === 1 ? "VM waits" : `${lanes.length} VMs wait`} for the proof that it
          is off.
        </h1>
        <p class="soft">
          Its last sign of life was <Since ms={atMs} /> ago. If it answers in time, nothing moves.
        </p>
      </div>
      {forecast !== undefined && (
        <Lanes
          atMs={atMs}
          silentMs={node.stateSinceMs - atMs}
          proofMs={forecast.proofMs}
          isProven={false}
          budgetMs={forecast.budgetMs}
          lanes={lanes}
        />
      )}
    </>
  );
}

function OneLoss({ loss }: { loss: Loss }): JSX.Element {
  const done = doneAfter(loss);
  const [first] = loss.vms;
  return (
    <>
      <div>
        <h1 aria-live="polite">{lossText(loss)}</h1>
        <p class="soft">
          {moment(loss.atMs)}
          {done === null ? "" : `, all were running ${seconds(done)} after the last sign of life`}
          {loss.budgetMs > 0 ? `; the budget for requesting the starts is ${seconds(loss.budgetMs)}.` : "."}{" "}
          <a href={`/failovers/${encodeURIComponent(loss.key)}`}>Link to this one</a>
        </p>
      </div>
      <Lanes
        {...loss}
        silentMs={first === undefined || first.proofKind === "release" ? 0 : first.suspectMs - loss.atMs}
        isProven
        lanes={loss.vms.map(laneOf)}
      />
      <div class="two">
        <section class="stack">
          <h2>Why no VM ran twice</h2>
          <p>{safety(loss)}</p>
          <dl>
            <dt>Proof</dt>
            <dd>{first?.proof}</dd>
            <dt>Last sign of life</dt>
            <dd>{clock(loss.atMs)}</dd>
            <dt>Proven</dt>
            <dd>{clock(loss.atMs + loss.proofMs)}</dd>
          </dl>
        </section>
        <section class="stack">
          <h2>Step by step</h2>
          <ol class="steps">
            {stepsOf(loss).map(({ afterMs, text }, i) => (
              <li key={i}>
                <span class="n soft">{(afterMs / 1000).toFixed(2)} s</span>
                <span>{text}</span>
              </li>
            ))}
          </ol>
        </section>
      </div>
    </>
  );
}

/** The clock with milliseconds, as the logs have it. */
function clock(ms: number): string {
  const at = new Date(ms);
  return `${at.toLocaleTimeString("en-GB")}.${String(at.getMilliseconds()).padStart(3, "0")}`;
}

function safety({ node, vms }: Loss): string {
  switch (vms[0]?.proofKind) {
    case "expiry":
      return `${node} may run VMs only for a short time after an answer of the leader. Then it stops them by itself. The others waited until that time was over.`;
    case "release":
      return `${node} itself has seen that the VM's process is gone, before it was started again.`;
    case "fence":
      return `${node} was seen switched off by its power device, before its VMs were started elsewhere.`;
    default:
      return `A person has said that ${node} is off. Nothing else proves it.`;
  }
}

function laneOf(vm: Failover): Lane {
  const runningMs = runningAfter(vm);
  const state =
    runningMs !== null ? (
      <State shape="run">
        runs on {vm.toNode} <span class="soft lo">after {seconds(runningMs)}</span>
      </State>
    ) : vm.toNode === "" ? (
      <a class="st wait" href={`/vms/${encodeURIComponent(vm.vmName)}?tab=where`}>
        waits for a place
      </a>
    ) : (
      <State shape="go">starts on {vm.toNode}</State>
    );
  return { name: vm.vmName, runningMs, state };
}

function Earlier({ losses }: { losses: readonly Loss[] }): JSX.Element | null {
  if (losses.length === 0) return null;
  const whatOf = ({ node, vms: [first] }: Loss): string =>
    first?.proofKind === "release" ? `${first.vmName} ended on ${node}` : `${node} died`;
  const tookOf = (ms: number | null): string => (ms === null ? "–" : seconds(ms));
  return (
    <section class="stack">
      <h2>Others</h2>
      <Table
        rows={losses}
        keyOf={(loss) => loss.key}
        columns={[
          ["When", (loss) => moment(loss.atMs)],
          ["What", (loss) => <a href={`/failovers/${encodeURIComponent(loss.key)}`}>{whatOf(loss)}</a>, "text"],
          ["Proof", (loss) => PROOFS[loss.vms[0]?.proofKind ?? ""], "lo text"],
          ["VMs", (loss) => loss.vms.length, "n"],
          ["All running after", (loss) => tookOf(doneAfter(loss)), "n"],
        ]}
      />
    </section>
  );
}
