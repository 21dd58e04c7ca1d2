/** The record of a plan that is kept, so that the plan can be explained and made again (SCH-17). Pure. */
import type { Certificate, CompactDecision } from "../model/placement/certificate.ts";
import { hash32 } from "../model/hash.ts";
import type { Plan, PlanRequest } from "./types.ts";

export function toCertificate(plan: Plan, request: PlanRequest): Certificate {
  const { certificate } = plan;
  const nodes: string[] = [];
  const numberOfNode = new Map<string, number>();
  const node = (id: string): number => {
    let number = numberOfNode.get(id);
    if (number === undefined) {
      number = nodes.push(id) - 1;
      numberOfNode.set(id, number);
    }
    return number;
  };
  const numberOfVm = new Map(request.vms.map((id, k) => [id, k]));
  const decisions = certificate.decisions.map(({ vmId, nodeId, score, refused, top }): CompactDecision => [
    numberOfVm.get(vmId) ?? -1,
    nodeId === null ? -1 : node(nodeId),
    score === null ? null : roundScore(score),
    refused,
    top.map((one) => [node(one.nodeId), roundScore(one.score)] as const),
  ]);
  return {
    viewIndex: certificate.viewIndex,
    seed: certificate.seed,
    kind: request.kind,
    mode: request.mode,
    scoring: request.scoring,
    vms: [...request.vms],
    inFlight: [...(request.inFlight ?? [])].map(([nodeId, { memoryMib, cpus, pinned }]) =>
      (pinned ?? []).length === 0 ? ([nodeId, memoryMib, cpus] as const) : ([nodeId, memoryMib, cpus, pinned] as const),
    ),
    ...(request.reserve === undefined || request.reserve.length === 0
      ? {}
      : { reserve: request.reserve.map(({ vms, nodes: at, why }) => [vms.map((id) => numberOfVm.get(id) ?? -1), at, why] as const) }),
    method: plan.method,
    proven: plan.proven,
    placed: certificate.placed,
    searchSteps: certificate.searchSteps,
    nodes,
    decisions,
    digest: planDigest(plan),
  };
}

/** Sixteen hex digits over everything that the plan answers, with scores in full precision. */
function planDigest({ placements, rejections, method, proven, certificate }: Plan): string {
  const text = JSON.stringify([placements, rejections, method, proven, certificate.decisions]);
  return `${toHex(hash32(text))}${toHex(hash32(`${text.length}/${text}`))}`;
}

function toHex(value: number): string {
  return value.toString(16).padStart(8, "0");
}

function roundScore(score: number): number {
  // A node that reports an absurd size gets a score that JSON cannot store. That would invalidate the plan for every VM.
  if (!Number.isFinite(score)) return Number.MAX_VALUE;
  return Number(score.toPrecision(6));
}
