/** The Placement tab: how a VM fits on each node, why it was placed where it is, and the smallest change that would make it fit. */
import { capitalize, formatCount } from "../../../base/text/words.ts";
import { Table } from "../table.tsx";
import type { JSX } from "preact";
import type { ExplainVmResponse__Output, NodeVerdict__Output, WhyNot__Output } from "../../../gen/roost/v1/scheduler.ts";
import { nodeBadge } from "../../view-models/node-state.ts";
import { type Node, nodes, useQuery, type VmRow, type Vm } from "../../client/store.ts";
import { formatNumber, formatShortfall, formatTime, formatFree } from "../../format/text.ts";
import { isPending } from "../../view-models/vm-state.ts";
import { Skeleton, ErrorMessage, Prose } from "../basics.tsx";
import { RemedyButton } from "../remedy.tsx";
import { capacityMib, freeMemoryMib, vmMemoryMib, sizeStyle } from "../../view-models/sizes.ts";

/** In a larger cluster, only the best candidates are shown. */
const MAX_NODES = 12;

export function PlacementTab({ vm }: { vm: Vm }): JSX.Element {
  const { value, error } = useQuery<ExplainVmResponse__Output>(`/vms/${vm.id}/explain?whyNot=all`, [
    "node",
    "vm",
    "policy",
    "cluster.setting",
  ]).value;
  if (value === null) return error === null ? <Skeleton /> : <ErrorMessage what="Could not load the placement details." error={error} />;
  const clouds = value.clouds.map((text) => <p key={text}>{capitalize(text)}.</p>);
  if (vm.instance !== null) return <div class="stack">{clouds}</div>;
  const answers = value.whyNot;
  const easiest = answers.find((answer) => !answer.fits && answer.possible);
  const verdicts = isPending(vm) ? value.verdictsNow : value.verdicts;
  return (
    <div class="stack gap">
      <section class="stack">
        <h2>{isPending(vm) || vm.state === "unknown" ? "Where it could run" : "Where it could migrate"}</h2>
        <PlacementChart vm={vm} answers={answers} verdicts={value.verdictsNow} />
        {clouds}
      </section>
      <div class="two">
        {verdicts.length > 0 && <Decision isOpen={isPending(vm)} answer={value} verdicts={verdicts} />}
        {easiest !== undefined && (isPending(vm) || answers.every((answer) => !answer.fits || answer.node === vm.node)) && (
          <SuggestedChange answer={easiest} />
        )}
      </div>
    </div>
  );
}

/** The decision that a task carries out. Nothing is shown once the VM is deleted, or the decision has left the history. */
export function PastDecision({ vmId, revision }: { vmId: string; revision: number }): JSX.Element | null {
  const { value } = useQuery<ExplainVmResponse__Output>(`/vms/${vmId}/explain?revision=${revision}`, []).value;
  return value === null || value.verdicts.length === 0 ? null : <Decision isOpen={false} answer={value} verdicts={value.verdicts} />;
}

function PlacementChart({
  vm,
  answers,
  verdicts,
}: {
  vm: VmRow;
  answers: readonly WhyNot__Output[];
  verdicts: readonly NodeVerdict__Output[];
}): JSX.Element {
  const byName = new Map(nodes.value.map((node) => [node.name, node]));
  const all = answers.flatMap((answer) => {
    const node = byName.get(answer.node);
    return node === undefined || node.witness ? [] : [{ answer, node }];
  });
  const fitting = all
    .filter(({ answer, node }) => answer.fits && node.name !== vm.node)
    .sort((a, b) => freeMemoryMib(b.node) - freeMemoryMib(a.node));
  const here = all.filter(({ node }) => node.name === vm.node);
  const rows = [...here, ...fitting, ...all.filter(({ answer }) => !answer.fits)].slice(0, MAX_NODES);
  const largest = Math.max(1, ...rows.map(({ node }) => capacityMib(node)));
  // Shorten the bars so that a VM that does not fit can overhang them.
  const longest = Math.max(largest, ...rows.map(({ node }) => otherVmsMib(node, vm) + vmMemoryMib(vm)));
  return (
    <>
      <ul class="map over" style={sizeStyle({ "--max": largest, "--fit": `${Math.floor((largest / longest) * 98)}%` })}>
        {rows.map(({ answer, node }) => (
          <NodeFit key={node.id} vm={vm} node={node} answer={answer} verdict={verdicts.find((verdict) => verdict.nodeId === node.id)} />
        ))}
      </ul>
      {all.length > MAX_NODES && (
        <p class="soft">
          {fitting.length < MAX_NODES
            ? `Showing the ${MAX_NODES} best candidates out of ${all.length} nodes.`
            : `The VM fits on ${fitting.length} of ${all.length} nodes. Showing the nodes with the most free memory.`}
        </p>
      )}
    </>
  );
}

/** Memory allocated to the other VMs on a node. */
function otherVmsMib(node: Node, vm: VmRow): number {
  return Math.max(0, node.memoryUsedMib - (vm.node === node.name ? vmMemoryMib(vm) : 0));
}

interface NodeFitProps {
  vm: VmRow;
  node: Node;
  answer: WhyNot__Output;
  verdict: NodeVerdict__Output | undefined;
}

function NodeFit({ vm, node, answer, verdict }: NodeFitProps): JSX.Element {
  const size = vmMemoryMib(vm);
  const isHere = vm.node === node.name;
  const busy = otherVmsMib(node, vm);
  const free = capacityMib(node) - busy;
  const kind = isHere ? "old" : answer.fits ? "new" : "need";
  const shortMib = size - free;
  const reason =
    verdict?.refusals[0]?.detail ??
    answer.changes[0]?.text ??
    (answer.exact ? "no known change would help" : "excluded by a placement policy");
  const [word, detail] = isHere
    ? ["current node", ""]
    : answer.fits
      ? ["fits", `${formatFree(free)} free`]
      : node.state !== "ready"
        ? [nodeBadge(node).word, ""]
        : shortMib > 0
          ? ["low on memory:", `${formatFree(free)} free, ${formatShortfall(shortMib)} short`]
          : ["ruled out:", reason];
  return (
    <li>
      <a class="clip" href={`/nodes/${encodeURIComponent(node.name)}`} title={node.name}>
        {node.name}
      </a>
      <div class="bar" style={sizeStyle({ "--of": Math.max(1, capacityMib(node)) })}>
        <span class="busy" style={sizeStyle({ "--m": busy })} />
        <span class={kind} style={sizeStyle({ "--m": size })}>
          {vm.name}
        </span>
      </div>
      <span class="verdict">
        <b>{word}</b> <span class="soft">{detail}</span>
      </span>
    </li>
  );
}

function Decision({
  isOpen,
  answer,
  verdicts,
}: {
  /** The VM is still pending. */
  isOpen: boolean;
  answer: ExplainVmResponse__Output;
  verdicts: readonly NodeVerdict__Output[];
}): JSX.Element {
  const eligible = verdicts.filter((verdict) => verdict.refusals.length === 0).length;
  const hasScores = verdicts.some((verdict) => typeof verdict.score === "number" && verdict.refusals.length === 0);
  type Verdict = (typeof verdicts)[number];
  const renderVerdict = ({ chosen, refusals }: Verdict): JSX.Element | string =>
    chosen ? <b>Selected</b> : <Prose text={refusals.map(({ detail }) => detail).join("; ") || "Eligible"} period={false} />;
  const score = ["Score", (verdict: Verdict) => (verdict.refusals.length === 0 ? verdict.score?.toFixed(2) : "–"), "n"] as const;
  return (
    <section class="stack">
      <div>
        <h2>{isOpen ? "Why it is pending" : `Why it was placed on ${answer.decision?.node || answer.node}`}</h2>
        <p class="soft">
          {formatNumber(eligible)} of {formatCount(verdicts.length, "node")} {isOpen ? "can run it" : "could run it"}
          {isOpen || answer.decision === null ? "" : ` at ${formatTime(answer.decision.atMs)}`}.{hasScores && " The lowest score wins."}
        </p>
      </div>
      <Table
        rows={verdicts.slice(0, MAX_NODES)}
        rowKey={(verdict) => verdict.nodeId}
        columns={[["Node", (verdict) => verdict.node], ["Result", renderVerdict, "text"], ...(hasScores ? [score] : [])]}
      />
    </section>
  );
}

function SuggestedChange({ answer }: { answer: WhyNot__Output }): JSX.Element {
  return (
    <section class="stack">
      <div>
        <h2>How to make it fit on {answer.node}</h2>
        <p class="soft">{answer.exact ? "This is the smallest change that works." : "A smaller change might also work."}</p>
      </div>
      <ul class="list">
        {[answer, ...answer.alternatives].flatMap(({ changes }, i) =>
          changes.map(({ text, remedy }, k) => (
            <li key={`${i} ${text}`} class="head">
              <span class={i === 0 ? undefined : "soft"}>
                <Prose text={`${k > 0 ? "and " : i > 0 ? "or " : ""}${text}`} period={false} />
              </span>
              <RemedyButton remedy={remedy} />
            </li>
          )),
        )}
      </ul>
    </section>
  );
}
