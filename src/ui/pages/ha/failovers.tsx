/** What happened after a node died: each VM's way back, against the time that the settings promise. It draws itself while it happens. */
import { Table } from "../../components/table.tsx";
import type { JSX } from "preact";
import type { ListFailoversResponse__Output } from "../../../gen/roost/v1/cluster.ts";
import {
  recoveredAfterMs,
  type Failover,
  type NodeFailure,
  groupFailovers,
  describeRecovery,
  runningAfterMs,
  listSteps,
} from "../../view-models/failovers.ts";
import { singleNodeScenarios, useForecasts } from "../../view-models/forecasts.ts";
import { Skeleton, NodeName, ErrorMessage, Since, StatusBadge } from "../../components/basics.tsx";
import { type Lane, Lanes } from "../../components/charts/failover-timeline.tsx";
import { type Node, nodes, useQuery, vmsByNode } from "../../client/store.ts";
import { byName, formatTime, formatNames, formatSeconds } from "../../format/text.ts";
import { ProofSection } from "./proof.tsx";

const PROOFS: Readonly<Record<string, string>> = {
  expiry: "its time ran out",
  release: "the node said that it ended",
  fence: "it was switched off",
  operator: "a person said that it is off",
};

export function Failovers({ name }: { name: string }): JSX.Element {
  const { value, error } = useQuery<ListFailoversResponse__Output>("/failovers", ["vm", "node"]).value;
  if (value === null) return error === null ? <PendingFailovers /> : <ErrorMessage what="The failovers could not be read." error={error} />;
  const losses = groupFailovers(value.failovers);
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
            {formatNames(others)} {others.length === 1 ? "is" : "are"} silent.
          </b>{" "}
          VMs start elsewhere as soon as it is proven that they do not run there any more.
        </p>
      )}
      {drawn !== undefined ? (
        <UnreachableNode node={drawn} />
      ) : shown !== undefined ? (
        <FailureDetails loss={shown} />
      ) : (
        <EmptyState isGone={name !== ""} />
      )}
      <PastFailures losses={losses.filter((loss) => loss !== shown)} />
      {name === "" && drawn === undefined && shown === undefined && <ProofSection />}
    </>
  );
}

function PendingFailovers(): JSX.Element {
  return (
    <div class="stack">
      <h1>Failovers</h1>
      <Skeleton />
    </div>
  );
}

function EmptyState({ isGone }: { isGone: boolean }): JSX.Element {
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
function UnreachableNode({ node }: { node: Node }): JSX.Element {
  const forecast = useForecasts(singleNodeScenarios(node.name)).value?.[0];
  const fates = new Map(forecast?.vms.map((fate) => [fate.vm, fate]));
  const lanes = (vmsByNode.value.get(node.name) ?? []).toSorted(byName).map(({ name }) => {
    const { to = "", reason = "" } = fates.get(name) ?? {};
    return {
      name,
      runningMs: null,
      state: <StatusBadge shape="wait">{to === "" ? reason || "waits" : `would start on ${to}`}</StatusBadge>,
    };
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

function FailureDetails({ loss }: { loss: NodeFailure }): JSX.Element {
  const done = recoveredAfterMs(loss);
  const [first] = loss.vms;
  return (
    <>
      <div>
        <h1 aria-live="polite">{describeRecovery(loss)}</h1>
        <p class="soft">
          {formatTime(loss.atMs)}
          {done === null ? "" : `, all were running ${formatSeconds(done)} after the last sign of life`}
          {loss.budgetMs > 0 ? `; the budget for requesting the starts is ${formatSeconds(loss.budgetMs)}.` : "."}{" "}
          <a href={`/failovers/${encodeURIComponent(loss.key)}`}>Link to this one</a>
        </p>
      </div>
      <Lanes
        {...loss}
        silentMs={first === undefined || first.proofKind === "release" ? 0 : first.suspectMs - loss.atMs}
        isProven
        lanes={loss.vms.map(toLane)}
      />
      <div class="two">
        <section class="stack">
          <h2>Why no VM ran twice</h2>
          <p>{describeSafety(loss)}</p>
          <dl>
            <dt>Proof</dt>
            <dd>{first?.proof}</dd>
            <dt>Last sign of life</dt>
            <dd>{formatClock(loss.atMs)}</dd>
            <dt>Proven</dt>
            <dd>{formatClock(loss.atMs + loss.proofMs)}</dd>
          </dl>
        </section>
        <section class="stack">
          <h2>Step by step</h2>
          <ol class="steps">
            {listSteps(loss).map(({ afterMs, text }, i) => (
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
function formatClock(ms: number): string {
  const at = new Date(ms);
  return `${at.toLocaleTimeString("en-GB")}.${String(at.getMilliseconds()).padStart(3, "0")}`;
}

function describeSafety({ node, vms }: NodeFailure): string {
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

function toLane(vm: Failover): Lane {
  const runningMs = runningAfterMs(vm);
  const state =
    runningMs !== null ? (
      <StatusBadge shape="run">
        runs on {vm.toNode} <span class="soft lo">after {formatSeconds(runningMs)}</span>
      </StatusBadge>
    ) : vm.toNode === "" ? (
      <a class="st wait" href={`/vms/${encodeURIComponent(vm.vmName)}?tab=where`}>
        waits for a place
      </a>
    ) : (
      <StatusBadge shape="go">starts on {vm.toNode}</StatusBadge>
    );
  return { name: vm.vmName, runningMs, state };
}

function PastFailures({ losses }: { losses: readonly NodeFailure[] }): JSX.Element | null {
  if (losses.length === 0) return null;
  const whatOf = ({ node, vms: [first] }: NodeFailure): string =>
    first?.proofKind === "release" ? `${first.vmName} ended on ${node}` : `${node} died`;
  const tookOf = (ms: number | null): string => (ms === null ? "–" : formatSeconds(ms));
  return (
    <section class="stack">
      <h2>Others</h2>
      <Table
        rows={losses}
        rowKey={(loss) => loss.key}
        columns={[
          ["When", (loss) => formatTime(loss.atMs)],
          ["What", (loss) => <a href={`/failovers/${encodeURIComponent(loss.key)}`}>{whatOf(loss)}</a>, "text"],
          ["Proof", (loss) => PROOFS[loss.vms[0]?.proofKind ?? ""], "lo text"],
          ["VMs", (loss) => loss.vms.length, "n"],
          ["All running after", (loss) => tookOf(recoveredAfterMs(loss)), "n"],
        ]}
      />
    </section>
  );
}
