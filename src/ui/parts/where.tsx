/** A VM drawn into every node: where it fits, where it sticks out and by how much, why it is where it is, and the smallest change that would do. */
import { Table } from "./table.tsx";
import type { JSX } from "preact";
import type { ExplainVmResponse__Output, NodeVerdict__Output, WhyNot__Output } from "../../gen/roost/v1/scheduler.ts";
import { lookOfNode } from "../node-state.ts";
import { type Node, nodes, useReading, type VmRow } from "../store.ts";
import { count, figure, inGib, lack, moment, room } from "../text.ts";
import { isWaiting } from "../vm-state.ts";
import { Ghost, Refused } from "./basics.tsx";
import { RemedyButton } from "./remedy.tsx";
import { capacityOf, freeOf, memoryOf, sizes } from "../sizes.ts";

/** More than these are not drawn: the ones that are nearest to taking it are. */
const MOST_NODES = 12;

export function Where({ vm }: { vm: VmRow }): JSX.Element {
  const { value, refusal } = useReading<ExplainVmResponse__Output>(`/vms/${vm.id}/explain?whyNot=all`, [
    "node",
    "vm",
    "policy",
    "cluster.setting",
  ]).value;
  if (value === null) return refusal === null ? <Ghost /> : <Refused what="Nobody can say why." refusal={refusal} />;
  const answers = value.whyNot;
  const easiest = answers.find((answer) => !answer.fits && answer.possible);
  const verdicts = isWaiting(vm) ? value.verdictsNow : value.verdicts;
  return (
    <div class="stack gap">
      <section class="stack">
        <h2>{isWaiting(vm) ? "Where it could run" : "If it had to move now"}</h2>
        <Drawn vm={vm} answers={answers} verdicts={value.verdictsNow} />
      </section>
      <div class="two">
        {verdicts.length > 0 && <Decision vm={vm} answer={value} verdicts={verdicts} />}
        {easiest !== undefined && (isWaiting(vm) || answers.every((answer) => !answer.fits || answer.node === vm.node)) && (
          <Change answer={easiest} />
        )}
      </div>
    </div>
  );
}

function Drawn({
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
  const fitting = all.filter(({ answer, node }) => answer.fits && node.name !== vm.node).sort((a, b) => freeOf(b.node) - freeOf(a.node));
  const here = all.filter(({ node }) => node.name === vm.node);
  const rows = [...here, ...fitting, ...all.filter(({ answer }) => !answer.fits)].slice(0, MOST_NODES);
  const largest = Math.max(1, ...rows.map(({ node }) => capacityOf(node)));
  // The bars leave as much room at their end as the VM would stick out.
  const longest = Math.max(largest, ...rows.map(({ node }) => busyOf(node, vm) + memoryOf(vm)));
  return (
    <>
      <ul class="map over" style={sizes({ "--max": largest, "--fit": `${Math.floor((largest / longest) * 98)}%` })}>
        {rows.map(({ answer, node }) => (
          <Place key={node.id} vm={vm} node={node} answer={answer} verdict={verdicts.find((verdict) => verdict.nodeId === node.id)} />
        ))}
      </ul>
      {all.length > MOST_NODES && (
        <p class="soft">
          {MOST_NODES} of {all.length} nodes:{" "}
          {fitting.length < MOST_NODES ? "those nearest to taking it" : `it fits on ${fitting.length}, and these have most room`}.
        </p>
      )}
    </>
  );
}

/** Memory of a node that other VMs have, MiB. */
function busyOf(node: Node, vm: VmRow): number {
  return Math.max(0, node.memoryUsedMib - (vm.node === node.name ? memoryOf(vm) : 0));
}

interface PlaceProps {
  vm: VmRow;
  node: Node;
  answer: WhyNot__Output;
  verdict: NodeVerdict__Output | undefined;
}

function Place({ vm, node, answer, verdict }: PlaceProps): JSX.Element {
  const size = memoryOf(vm);
  const isHere = vm.node === node.name;
  const busy = busyOf(node, vm);
  const free = capacityOf(node) - busy;
  const kind = isHere ? "old" : answer.fits ? "new" : "need";
  const shortMib = size - free;
  const why =
    verdict?.refusals.map(({ detail }) => withoutNode(detail, node.name))[0] ??
    answer.changes[0]?.text ??
    (answer.exact ? "no change that is known would help" : "a rule keeps it away");
  const [word, detail] = isHere
    ? ["here", "now"]
    : answer.fits
      ? ["fits", `${room(free)} free`]
      : node.state !== "ready"
        ? [lookOfNode(node).word, ""]
        : shortMib > 0
          ? ["too full", `${room(free)} free, ${lack(shortMib)} short`]
          : ["refuses:", inGib(why)];
  return (
    <li>
      <a class="clip" href={`/nodes/${encodeURIComponent(node.name)}`} title={node.name}>
        {node.name}
      </a>
      <div class="bar" style={sizes({ "--of": Math.max(1, capacityOf(node)) })}>
        <span class="busy" style={sizes({ "--m": busy })} />
        <span class={kind} style={sizes({ "--m": size })}>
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
  vm,
  answer,
  verdicts,
}: {
  vm: VmRow;
  answer: ExplainVmResponse__Output;
  verdicts: readonly NodeVerdict__Output[];
}): JSX.Element {
  const fitted = verdicts.filter((verdict) => verdict.refusals.length === 0).length;
  const hasScores = verdicts.some((verdict) => typeof verdict.score === "number" && verdict.refusals.length === 0);
  type Verdict = (typeof verdicts)[number];
  const verdictOf = ({ chosen, refusals, node }: Verdict): JSX.Element | string =>
    chosen ? <b>chosen</b> : refusals.map(({ detail }) => withoutNode(detail, node)).join("; ") || "fitted";
  const score = ["Score", (verdict: Verdict) => (verdict.refusals.length === 0 ? verdict.score?.toFixed(2) : "–"), "n"] as const;
  return (
    <section class="stack">
      <div>
        <h2>{isWaiting(vm) ? "Each node's reason" : `Why it came to ${answer.decision?.node || answer.node}`}</h2>
        <p class="soft">
          {figure(fitted)} of {count(verdicts.length, "node")} {isWaiting(vm) ? "fit" : "fitted"}
          {hasScores ? "; the lowest score won" : ""}
          {isWaiting(vm) || answer.decision === null ? "" : `, ${moment(answer.decision.atMs)}`}.
        </p>
      </div>
      <Table
        rows={verdicts.slice(0, MOST_NODES)}
        keyOf={(verdict) => verdict.nodeId}
        columns={[["Node", (verdict) => verdict.node], ["Verdict", verdictOf, "text"], ...(hasScores ? [score] : [])]}
      />
    </section>
  );
}

/** `n1: needs …` in the row of n1. */
function withoutNode(text: string, node: string): string {
  return inGib(text.startsWith(`${node}: `) ? text.slice(node.length + 2) : text);
}

function Change({ answer }: { answer: WhyNot__Output }): JSX.Element {
  return (
    <section class="stack">
      <div>
        <h2>What would make {answer.node} take it</h2>
        <p class="soft">{answer.exact ? "No smaller change does." : "There may be a smaller change."}</p>
      </div>
      <ul class="list">
        {[answer, ...answer.alternatives].flatMap(({ changes }, i) =>
          changes.map(({ text, remedy }, k) => (
            <li key={`${i} ${text}`} class="head">
              <span class={i === 0 ? undefined : "soft"}>
                {k > 0 ? "And: " : i > 0 && "Or: "}
                {inGib(text)}
              </span>
              <RemedyButton remedy={remedy} />
            </li>
          )),
        )}
      </ul>
    </section>
  );
}
