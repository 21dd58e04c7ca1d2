/** Appliers for the claims of edges. As for a VM, a claim is granted only while there is none, and ends only with a proof about its holder. */
import { assert, invalid, precondition } from "../../base/errors.ts";
import type { Proof } from "../../model/ha/proof.ts";
import { checkEdgeNode } from "../../model/edge/info.ts";
import { type Edge, formatEdge, STATUS_LIMITS } from "../../model/edge/edge.ts";
import { listExcludedNodes } from "../../model/node/node.ts";
import type { Command } from "../commands.ts";
import type { CommandResult, EventKind } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { releaseRetiredLeases } from "../network/leases.ts";
import { listPeers } from "../../model/edge/vpn.ts";
import { type Message, msg, quote } from "../../model/messages/message.ts";

type ClaimRef = Pick<Command<"edge.evict">, "edgeId" | "generation">;

export function place(tx: Transaction, command: Command<"edge.place">): CommandResult {
  const edge = requireGeneration(tx, command);
  const node = tx.requireNode(command.nodeId);
  if (edge.nodeId !== null) throw precondition("edge-placed", `${formatEdge(edge)} is already placed`);
  // They may hold it under a claim that this state does not know (never-twice.md, rule 13).
  if (listExcludedNodes(tx.state).length > 0)
    throw precondition("nodes-excluded", "nothing is placed while nodes are excluded from the cluster");
  const why = checkEdgeNode(tx.state, edge, node);
  if (why !== null) throw precondition("node-unsuitable", `node ${node.name} ${why}`);
  const placed = { ...edge, nodeId: node.id, generation: tx.index, placedAtMs: tx.atMs };
  tx.put("edges", edge.id, placed);
  tx.touchClaims(node.id);
  emit(tx, "edge.placed", placed, msg("placed-on-node", { node: node.name }));
  return { ids: [edge.id] };
}

export function evict(tx: Transaction, command: Command<"edge.evict">): CommandResult {
  const edge = requireGeneration(tx, command);
  if (edge.nodeId !== null) tx.put("edges", edge.id, { ending: command.why, ...edge });
  return { ids: [edge.id] };
}

export function report(tx: Transaction, { status, ...claim }: Command<"edge.report">): CommandResult {
  const edge = requireOwnClaim(tx, claim);
  const problem = requireShortProblem(status.problem);
  const members = Object.entries(status.members);
  if (members.length > STATUS_LIMITS.members || members.flat().some(({ length }) => length > STATUS_LIMITS.memberLength))
    throw invalid("status.members", `expected at most ${STATUS_LIMITS.members} members of ${STATUS_LIMITS.memberLength} characters`);
  tx.put("edges", edge.id, { ...edge, status: { problem, members: status.members } });
  for (const peer of edge.kind === "vpn" ? listPeers(tx.state, edge.id) : [])
    if (status.members[peer.name] === "connected" && peer.provenKey !== peer.publicKey)
      tx.put("vpnPeers", peer.id, { ...peer, provenKey: peer.publicKey });
  if (problem !== edge.status?.problem)
    emit(
      tx,
      problem === "" ? "edge.active" : "edge.failed",
      edge,
      problem !== "" ? quote(problem) : msg("edge-active", { node: tx.requireNode(tx.envelope.origin).name }),
    );
  return { ids: [edge.id] };
}

export function release(tx: Transaction, { run, problem, ...claim }: Command<"edge.release">): CommandResult {
  const edge = requireOwnClaim(tx, claim);
  const { id: nodeId, name, run: currentRun } = tx.requireNode(tx.envelope.origin);
  // A later run of the agent may have started this generation again (never-twice.md, rule 32).
  if (run !== currentRun) throw precondition("stale-agent", `this report is not from the current agent process on node ${name}`);
  const failures = [...(edge.failures ?? []).filter((one) => one.nodeId !== nodeId), { nodeId, atMs: tx.atMs, problem }];
  const isFailed = requireShortProblem(problem) !== "";
  if (isFailed && problem !== edge.failures?.at(-1)?.problem) emit(tx, "edge.failed", edge, msg("edge-failed", { node: name, problem }));
  const why = msg("edge-released", { node: name, why: edge.ending ?? "" });
  endEdgeClaim(tx, isFailed ? { ...edge, failures } : edge, { kind: "release", nodeId, generation: edge.generation }, why);
  return { ids: [edge.id] };
}

export function endEdgeClaim(tx: Transaction, edge: Edge, proof: Proof, why: Message): void {
  assert(edge.nodeId === proof.nodeId, `edge ${edge.id}: a ${proof.kind} of ${proof.nodeId} ends no claim of another`);
  const { status: _status, ending: _ending, ...rest } = edge;
  tx.put("edges", edge.id, edge.isDeleted === true ? null : { ...rest, nodeId: null });
  tx.touchClaims(proof.nodeId);
  releaseRetiredLeases(tx, edge.id);
  emit(tx, "edge.released", edge, why);
}

function requireGeneration(tx: Transaction, { edgeId, generation }: ClaimRef): Edge {
  const edge = tx.get("edges", edgeId);
  if (edge?.generation !== generation) throw precondition("generation-ended", `generation ${generation} of edge ${edgeId} has ended`);
  return edge;
}

function requireOwnClaim(tx: Transaction, claim: ClaimRef): Edge {
  const edge = requireGeneration(tx, claim);
  if (edge.nodeId !== tx.envelope.origin) throw precondition("no-claim", `this node does not hold the claim on ${formatEdge(edge)}`);
  return edge;
}

function requireShortProblem(problem: string): string {
  if (problem.length > STATUS_LIMITS.problemLength) throw invalid("problem", `expected at most ${STATUS_LIMITS.problemLength} characters`);
  return problem;
}

function emit(tx: Transaction, kind: EventKind, edge: Edge, message: Message): void {
  tx.emit(kind, edge.id, formatEdge(edge), message, edge.nodeId ?? "");
  tx.assignLastEvent(edge.vdc);
}
