/** What happened after a node failed: each VM's recovery against the failover budget, updated live. */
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
import { Skeleton, DocsLink, NodeName, ErrorMessage, Since, StatusBadge } from "../../components/basics.tsx";
import { type Lane, Lanes } from "../../components/charts/failover-timeline.tsx";
import { type Node, nodes, useQuery, vmsByNode } from "../../client/store.ts";
import { byName, formatTime, formatNames, formatSeconds } from "../../format/text.ts";
import { FormButton } from "../../components/form/button.tsx";
import { WaitNotice } from "../node/wait-notice.tsx";
import { ProofSection } from "./proof.tsx";
import { listStrandedVms, StrandedVms } from "./stranded.tsx";

const PROOFS: Readonly<Record<string, string>> = {
  expiry: "Claim expired",
  release: "Reported by the node",
  fence: "Fenced by a device",
  operator: "Confirmed by an operator",
};

export function Failovers({ name }: { name: string }): JSX.Element {
  const { value, error } = useQuery<ListFailoversResponse__Output>("/failovers", ["vm", "node"]).value;
  if (value === null) return error === null ? <Loading /> : <ErrorMessage what="Could not load the failovers." error={error} />;
  const losses = groupFailovers(value.failovers);
  const isProven = (node: Node): boolean => losses.some((loss) => loss.node === node.name && loss.atMs + loss.proofMs >= node.stateSinceMs);
  const unreachable = nodes.value
    .filter((node) => node.state === "unreachable" && !isProven(node))
    .toSorted((a, b) => b.stateSinceMs - a.stateSinceMs);
  const drawn = name === "" ? unreachable.find((node) => node.vms > 0 && node.stateSinceMs > (losses[0]?.atMs ?? 0)) : undefined;
  const others = unreachable.filter((node) => node !== drawn).map((node) => node.name);
  const shown = drawn !== undefined ? undefined : name === "" ? losses[0] : losses.find(({ key }) => key === name);
  const stranded = name === "" ? listStrandedVms() : [];
  const hasTimeline = drawn !== undefined || shown !== undefined;
  return (
    <>
      {others.length > 0 && (
        <p class="note" role="status">
          <b class="st wait">
            {formatNames(others)} {others.length === 1 ? "is" : "are"} unreachable.
          </b>{" "}
          Affected VMs will restart on other nodes once roost has confirmed that they stopped.
        </p>
      )}
      {drawn !== undefined && <UnreachableNode node={drawn} />}
      {shown !== undefined && <FailureDetails loss={shown} />}
      {stranded.length > 0 ? <StrandedVms vms={stranded} isTitle={!hasTimeline} /> : !hasTimeline && <EmptyState isGone={name !== ""} />}
      <PastFailures losses={losses.filter((loss) => loss !== shown)} />
      {name === "" && !hasTimeline && <ProofSection />}
    </>
  );
}

function Loading(): JSX.Element {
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
      <h1>{isGone ? "Failover not found" : "No failovers so far."}</h1>
      <p class="soft">
        {isGone
          ? "Only the latest failover of each VM is stored."
          : "If a node fails, its HA-protected VMs restart on other nodes automatically, and this page shows the timeline. "}
        {!isGone && <DocsLink page="explanation/high-availability">How failover works</DocsLink>}
      </p>
    </div>
  );
}

/** A node that is unreachable but not yet proven to be down. The forecast shows what will happen next. */
function UnreachableNode({ node }: { node: Node }): JSX.Element {
  const forecast = useForecasts(singleNodeScenarios(node.name)).value?.[0];
  const outcomes = new Map(forecast?.vms.map((outcome) => [outcome.vm, outcome]));
  const lanes = (vmsByNode.value.get(node.name) ?? []).toSorted(byName).map(({ name }) => {
    const { to = "", reason = "" } = outcomes.get(name) ?? {};
    return {
      name,
      runningMs: null,
      state: <StatusBadge shape="wait">{to === "" ? reason || "pending" : `would restart on ${to}`}</StatusBadge>,
    };
  });
  const atMs = node.unreachableSinceMs || node.stateSinceMs;
  return (
    <>
      <div class="head">
        <div>
          <h1 aria-live="polite">
            <NodeName name={node.name} /> is unreachable. Waiting to confirm that its{" "}
            {lanes.length === 1 ? "VM has" : `${lanes.length} VMs have`} stopped.
          </h1>
          <p class="soft">
            The last heartbeat was <Since ms={atMs} /> ago. If the node responds in time, its VMs stay where they are.
          </p>
        </div>
        <FormButton role="admin" form={(forms) => forms.fenceNode(node)}>
          Fence node
        </FormButton>
      </div>
      <WaitNotice node={node} />
      {forecast !== undefined && (
        <Lanes
          atMs={atMs}
          unreachableMs={node.stateSinceMs - atMs}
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
          Started at {formatTime(loss.atMs)}.{done !== null && ` Failover finished ${formatSeconds(done)} after the last heartbeat.`}
          {loss.budgetMs > 0 && ` The time budget for requesting all restarts is ${formatSeconds(loss.budgetMs)}.`}{" "}
          <a href={`/failovers/${encodeURIComponent(loss.key)}`}>Permalink</a>
        </p>
      </div>
      <Lanes
        {...loss}
        unreachableMs={first === undefined || first.proofKind === "release" ? 0 : first.suspectMs - loss.atMs}
        isProven
        lanes={loss.vms.map(toLane)}
      />
      <div class="two">
        <section class="stack">
          <h2>Why no VM ran twice</h2>
          <p>{describeSafety(loss)}</p>
          <dl>
            <dt>Proof</dt>
            <dd>{PROOFS[first?.proofKind ?? ""]}</dd>
            <dt>Last heartbeat</dt>
            <dd>{formatPreciseTime(loss.atMs)}</dd>
            <dt>Confirmed</dt>
            <dd>{formatPreciseTime(loss.atMs + loss.proofMs)}</dd>
          </dl>
          <details>
            <summary>Technical details</summary>
            <code>{first?.proof}</code>
          </details>
        </section>
        <section class="stack">
          <h2>Timeline</h2>
          <ol class="steps">
            {listSteps(loss).map(({ afterMs, text }, i) => (
              <li key={i}>
                <span class="n soft">{(afterMs / 1000).toFixed(2)}s</span>
                <span>{text}</span>
              </li>
            ))}
          </ol>
        </section>
      </div>
    </>
  );
}

/** With milliseconds, to match the logs. */
function formatPreciseTime(ms: number): string {
  const at = new Date(ms);
  return `${at.toLocaleTimeString("en-GB")}.${String(at.getMilliseconds()).padStart(3, "0")}`;
}

function describeSafety({ node, vms }: NodeFailure): string {
  switch (vms[0]?.proofKind) {
    case "expiry":
      return `A node may run HA-protected VMs only while the leader keeps renewing the node's claim. Otherwise, the node stops them before the claim expires. The cluster waited for ${node}'s claim to expire before restarting the VMs.`;
    case "release":
      return `${node} confirmed that the VM's process had exited before the VM was restarted.`;
    case "fence":
      return `A fence device confirmed that ${node} was powered off or cut off from its disks before its VMs were restarted.`;
    default:
      return `An operator confirmed that ${node} was powered off. roost did not verify this.`;
  }
}

function toLane(vm: Failover): Lane {
  const runningMs = runningAfterMs(vm);
  const state =
    runningMs !== null ? (
      <StatusBadge shape="run">
        running on {vm.toNode} <span class="soft lo">after {formatSeconds(runningMs)}</span>
        {typeof vm.lossMs === "number" && `, lost ${formatSeconds(vm.lossMs)} of writes`}
      </StatusBadge>
    ) : vm.toNode === "" ? (
      <a class="st wait" href={`/vms/${encodeURIComponent(vm.vmName)}?tab=where`}>
        pending
      </a>
    ) : (
      <StatusBadge shape="go">starting on {vm.toNode}</StatusBadge>
    );
  return { name: vm.vmName, runningMs, state };
}

function PastFailures({ losses }: { losses: readonly NodeFailure[] }): JSX.Element | null {
  if (losses.length === 0) return null;
  const describe = ({ node, vms: [first] }: NodeFailure): string =>
    first?.proofKind === "release" ? `${first.vmName} stopped unexpectedly on ${node}` : `${node} failed`;
  const formatDowntime = (ms: number | null): string => (ms === null ? "–" : formatSeconds(ms));
  return (
    <section class="stack">
      <h2>Other failovers</h2>
      <Table
        rows={losses}
        rowKey={(loss) => loss.key}
        columns={[
          ["Time", (loss) => formatTime(loss.atMs)],
          ["Event", (loss) => <a href={`/failovers/${encodeURIComponent(loss.key)}`}>{describe(loss)}</a>, "text"],
          ["Proof", (loss) => PROOFS[loss.vms[0]?.proofKind ?? ""], "lo text"],
          ["VMs", (loss) => loss.vms.length, "n"],
          ["Failover time", (loss) => formatDowntime(recoveredAfterMs(loss)), "n"],
        ]}
      />
    </section>
  );
}
