/** `roost scheduler plan --cluster FILE --request FILE`: runs the real scheduler on a cluster from a file. Pure. */
import { invalid } from "../../base/errors.ts";
import { formatCount } from "../../base/text/words.ts";
import { whatIf, type WhatIf } from "../../controllers/placement/what-if.ts";
import { parseWhatIf } from "../../controllers/placement/what-if-script.ts";
import { type ChangeKind, explainWhyNot } from "../../controllers/placement/why-not.ts";
import { explainPlacement, type Verdict } from "../../scheduler/explain/explain.ts";
import { planPlacements } from "../../scheduler/plan.ts";
import type { Plan, PlanRequest } from "../../scheduler/types.ts";
import type { PendingReason } from "../../model/vm/vm.ts";
import type { State } from "../../state/state.ts";
import { parseJson } from "./text-format.ts";
import { readCluster, readRequest } from "./read.ts";
import { buildPlanState } from "./to-state.ts";

/** The JSON output. */
export interface PlanOutput {
  placements: { vm: string; node: string }[];
  rejections: { vm: string; reasons: PendingReason[] }[];
  /** True if no plan places more. */
  proven: boolean;
  method: Plan["method"];
}

/** What the CLI prints: `json` for programs, `table` for people. */
export interface CommandOutput<T> {
  json: T;
  table: { head: string[]; rows: string[][] };
}

/** Both inputs may be JSON or the text format. Throws `invalid` with every violation. */
export function runSchedulerPlan(clusterText: string, requestText: string): CommandOutput<PlanOutput> {
  const { view, request, seed } = readPlanFiles(clusterText, requestText);
  const found = planPlacements(view, request, seed);
  const json: PlanOutput = {
    placements: found.placements.map(({ vmId, nodeId }) => ({ vm: vmId, node: nodeId })),
    rejections: found.rejections.map(({ vmId, reasons }) => ({ vm: vmId, reasons })),
    proven: found.proven,
    method: found.method,
  };
  return {
    json,
    table: {
      head: ["VM", "NODE", "WHY"],
      rows: [
        ...json.placements.map(({ vm, node }) => [vm, node, ""]),
        ...json.rejections.map(({ vm, reasons }) => [
          vm,
          "-",
          reasons.map((reason) => `${reason.code} on ${formatCount(reason.nodes, "node")}: ${reason.detail}`).join("; "),
        ]),
      ],
    },
  };
}

/** One of the changes after which the VM would fit. */
export interface ChangeOutput {
  kind: ChangeKind;
  text: string;
}

export interface WhyNotOutput {
  node: string;
  fits: boolean;
  /** False if no known change helps. */
  possible: boolean;
  changes: ChangeOutput[];
  alternatives: ChangeOutput[][];
}

/** The reasons of a VM's decision, and with `whyNotNode` ("all" or a name) what would have to change. */
export interface ExplainOutput {
  vm: string;
  node: string | null;
  /** Position among the plan's decisions, from 0; null if the VM was not planned. */
  position: number | null;
  refused: PendingReason[] | null;
  verdicts: Verdict[];
  whyNot: WhyNotOutput[];
}

/** `roost scheduler explain --vm VM --cluster FILE --request FILE [--why-not NODE|all]`. Throws `invalid` for unknown names. */
export function runSchedulerExplain(
  clusterText: string,
  requestText: string,
  vm: string,
  whyNotNode: string | null,
): CommandOutput<ExplainOutput> {
  const { view, request, seed } = readPlanFiles(clusterText, requestText);
  if (!request.vms.includes(vm))
    throw invalid("vm", `VM ${JSON.stringify(vm)} not found in the request`, `choose from ${request.vms.slice(0, 10).join(", ")}`);
  if (whyNotNode !== null && whyNotNode !== "all" && !view.nodes.has(whyNotNode))
    throw invalid("why-not", `node ${JSON.stringify(whyNotNode)} not found`);
  const { nodeId, position, refused, verdicts } = explainPlacement(view, request, seed, vm);
  const changes = whyNotNode === null ? [] : explainWhyNot(view, vm, whyNotNode === "all" ? null : whyNotNode);
  const toOutputs = (list: readonly ChangeOutput[]): ChangeOutput[] => list.map(({ kind, text }) => ({ kind, text }));
  const json: ExplainOutput = {
    vm,
    node: nodeId,
    position,
    refused,
    verdicts,
    whyNot: changes.map((one) => ({
      node: one.nodeName,
      fits: one.fits,
      possible: one.possible,
      changes: toOutputs(one.changes),
      alternatives: one.alternatives.map(toOutputs),
    })),
  };
  const head = whyNotNode === null ? ["NODE", "", "SCORE", "CPU", "MEMORY", "WHY NOT"] : ["NODE", "FITS", "WHAT WOULD HAVE TO CHANGE"];
  const share = (value: number | undefined | null): string => (value === undefined || value === null ? "-" : value.toFixed(4));
  const rows =
    whyNotNode === null
      ? verdicts.map((one) => [
          one.nodeName,
          one.chosen ? "chosen" : "",
          share(one.score),
          share(one.parts?.cpu),
          share(one.parts?.memory),
          one.refusals.map(({ detail }) => detail).join("; "),
        ])
      : json.whyNot.map((one) => [
          one.node,
          one.fits ? "yes" : "no",
          one.fits ? "" : one.possible ? formatChanges(one) : "no change would help",
        ]);
  return { json, table: { head, rows } };
}

function formatChanges({ changes, alternatives }: WhyNotOutput): string {
  return [changes, ...alternatives].map((set) => set.map(({ text }) => text).join(" and ")).join("; or ");
}

/** Whether an earlier plan is the same as the one that is made now. */
export interface ReplayOutput {
  same: boolean;
  /** VMs that were decided differently; `null` for no node. */
  differences: { vm: string; before: string | null; after: string | null; reasons: PendingReason[] }[];
  answer: PlanOutput;
}

/** `roost scheduler replay --cluster FILE --request FILE [--answer FILE]`: without an answer, the plan is compared with itself, made twice. */
export function runSchedulerReplay(clusterText: string, requestText: string, answerText: string | null): CommandOutput<ReplayOutput> {
  const answer = runSchedulerPlan(clusterText, requestText).json;
  const before = answerText === null ? runSchedulerPlan(clusterText, requestText).json : parsePlanOutput(answerText);
  const nodeOf = (one: PlanOutput): Map<string, string | null> =>
    new Map([
      ...one.rejections.map(({ vm }): [string, null] => [vm, null]),
      ...one.placements.map(({ vm, node }): [string, string] => [vm, node]),
    ]);
  const then = nodeOf(before);
  const now = nodeOf(answer);
  const reasons = new Map(answer.rejections.map((one) => [one.vm, one.reasons]));
  const differences = [...new Set([...then.keys(), ...now.keys()])]
    .map((vm) => ({ vm, before: then.get(vm) ?? null, after: now.get(vm) ?? null, reasons: reasons.get(vm) ?? [] }))
    .filter((one) => one.before !== one.after);
  const same = JSON.stringify(before) === JSON.stringify(answer);
  return {
    json: { same, differences, answer },
    table: {
      head: ["VM", "BEFORE", "NOW", "WHY NOT"],
      rows: differences.map((one) => [one.vm, one.before ?? "-", one.after ?? "-", one.reasons.map(({ detail }) => detail).join("; ")]),
    },
  };
}

function parsePlanOutput(text: string): PlanOutput {
  const value = parseJson(text, "answer") as Partial<PlanOutput> | null;
  if (value === null || !Array.isArray(value.placements) || !Array.isArray(value.rejections))
    throw invalid("--answer", "expected the output of `roost scheduler plan -o json`");
  return value as PlanOutput;
}

/** `roost scheduler what-if 'fail n1; …' --cluster FILE`. */
export function runWhatIf(clusterText: string, script: string): CommandOutput<WhatIf> {
  const cluster = readCluster(clusterText);
  const { state } = buildPlanState(cluster, null);
  const json = whatIf(state, parseWhatIf(script), [], { assumesQuorum: !cluster.nodes.some(({ voter }) => voter === true) });
  const rows = [
    ...json.steps.flatMap(({ text, moves, notes }) => [
      ...moves.map((move) => [text, move.vmName, move.from ?? "-", move.to ?? "-", ""]),
      ...notes.map((note) => [text, "", "", "", note]),
    ]),
    ...json.stranded.map((one) => ["", one.vmName, one.from ?? "-", "-", one.reasons.map(({ detail }) => detail).join("; ")]),
  ];
  return { json, table: { head: ["STATEMENT", "VM", "FROM", "TO", "WHY"], rows } };
}

/** Files → state and request. */
export function readPlanFiles(clusterText: string, requestText: string): { view: State; request: PlanRequest; seed: string } {
  const cluster = readCluster(clusterText);
  const parsedRequest = readRequest(requestText);
  const { state, request } = buildPlanState(cluster, parsedRequest);
  if (request === null) throw new TypeError("buildPlanState dropped the request");
  return { view: state, request, seed: parsedRequest.seed };
}
