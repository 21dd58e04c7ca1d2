/** Appliers for nodes: joining, reports, and the end of their claims. */
import { canKeeperKill } from "../../model/ha/claim.ts";
import { alreadyExists, conflict, denied, invalid, precondition, RoostError, throwIfInvalid } from "../../base/errors.ts";
import { parseAddress } from "../../base/host-port.ts";
import { assessDisruption } from "../../model/disruption/assess.ts";
import { describeCost, isObstacle } from "../../model/disruption/cost.ts";
import { listClusterIps } from "../../model/edge/cluster-address.ts";
import { formatDuration } from "../../base/units.ts";
import { isValidName, NAME_RULE } from "../../model/vm/validator.ts";
import { validateLabels } from "../../model/vm/validate.ts";
import type { JoinToken } from "../../model/cluster/cluster.ts";
import { eligibleVoters, type Membership, minimumVoters } from "../../model/cluster/membership.ts";
import { nodeRemovedError, formatNodeState, isResponsive, type Node, type NodeInfo, MAX_PARK_MS } from "../../model/node/node.ts";
import type { AfterRun, JoiningNode } from "./commands.ts";
import type { CommandResult } from "../outcome.ts";
import { sanitizeDeviceGroups } from "../../model/node/host-hardware.ts";
import { joinMessages, listNames, type Message, msg, quote } from "../../model/messages/message.ts";
import { formatText } from "../../model/messages/format.ts";
import type { Transaction } from "../transaction.ts";
import { cancelFenceAttempt } from "../ha/fencing.ts";
import { addPausePark } from "../ha/pause.ts";
import { confirmShared, recordLunIds } from "../pool/pools.ts";
import { markReachable, recordRenewal, markIfLapsed } from "./certificates.ts";
import {
  endClaims,
  markVmsUnknownIfBlind,
  transitionNode,
  getNotReadyReason,
  requireOwnNode,
  reachableState,
  getSilenceTimes,
} from "./transitions.ts";
import { consumeToken, grantsVote, isJoinUnconfirmed, requireToken, rollBackJoin } from "../cluster/join-tokens.ts";
import { queueAfterNodeBoot } from "../vm/start-order.ts";
import { markVmUnknown, reassignCleanup } from "../vm/transitions.ts";
import { type Command } from "../commands.ts";
import { returnInheritedPools } from "./inherited-pools.ts";
import { succeedNamesake } from "./succession.ts";
import { endQuarantine } from "./quarantine.ts";
import { withoutHolds } from "../../model/ha/holds.ts";
import { isNodeDown } from "../../model/placement/tolerance.ts";
import { recordHolds } from "../ha/holds.ts";
import { releaseFormerName } from "../rename.ts";

const MAX_LISTED = 5;

/** Reported once, in the first hello after the reset. */
function describeStart(tx: Transaction, before: Node, { version, bootId, resetFor = [] }: NodeInfo): Message {
  if (resetFor.length === 0 || before.info?.bootId === bootId) return msg("agent-started", { version });
  const names = resetFor.map((id) => tx.get("vms", id)?.definition.name ?? id);
  return msg("agent-started-after-reset", { version, vms: listNames(names, MAX_LISTED) });
}

export function newNode(tx: Transaction, joining: JoiningNode, peerId: number, tokenId: string | null): Node {
  return {
    ...joining,
    peerId,
    state: "joining",
    stateSinceMs: tx.atMs,
    stateWhy: quote(tx.envelope.actor),
    role: "none",
    joinedAtMs: tx.atMs,
    tokenId,
    info: null,
    parkedMs: 0,
    parkRevision: 0,
    claimRevision: 0,
    revision: tx.index,
  };
}

/** Nodes of different levels would apply the log differently. */
function requireClusterLevel(cluster: { level: number }, level: number, program: string, retry: string): void {
  if (level === cluster.level) return;
  const install = "install the version that the cluster's nodes are running";
  throw precondition(
    "level-unsupported",
    `the cluster is at feature level ${cluster.level}, but ${program} only supports level ${level}`,
    level < cluster.level ? `${install}, then ${retry}` : `upgrade the cluster with \`roost upgrade --all\` or ${install}, then ${retry}`,
  );
}

export function join(tx: Transaction, command: Command<"node.join">): CommandResult {
  const cluster = tx.requireCluster();
  // The node id is derived from its key and the token's secret, so the same id means a retry after a lost response.
  const same = tx.get("nodes", command.node.id);
  if (same?.state === "joining" && same.tokenId === command.tokenId) {
    requireToken(tx.state, command);
    return { ids: [same.id], peerId: same.peerId };
  }
  const token = consumeToken(tx, command);
  requireClusterLevel(cluster, command.node.level, "this version of roost", "run `roost join` again");
  if (tx.state.nodes.has(command.node.id)) throw alreadyExists("node", command.node.id);
  const namesake = tx.get("nodes", tx.state.nodeIdByName.get(command.node.name) ?? "");
  if (namesake !== undefined && namesake.state !== "removed") {
    const reinstall = `if this is that host after a reinstall, run \`roost node delete ${namesake.name} --dead --confirmed --wait\` on another node, and join again (see \`roost docs reinstall\`); otherwise `;
    throw alreadyExists(
      "node",
      command.node.name,
      `${isResponsive(namesake) && namesake.apiAddress !== command.node.apiAddress ? "" : reinstall}choose another name with \`--name\``,
    );
  }
  requireAddresses(tx, command.node);
  requireUniqueAddresses(tx, command.node, "choose another address with `--listen` or `--advertise`");
  tx.put("cluster", "self", { ...cluster, nextPeerId: cluster.nextPeerId + 1 });
  releaseFormerName(tx, "nodes", command.node.name);
  tx.putNode(applyTokenScope(tx, token, newNode(tx, command.node, cluster.nextPeerId, token.id)));
  tx.emit("node.state", command.node.id, command.node.name, msg("joining"));
  return { ids: [command.node.id], peerId: cluster.nextPeerId };
}

/** Gives a joining node the zone and the voter eligibility that its token states. */
function applyTokenScope(tx: Transaction, token: JoinToken, node: Node): Node {
  const { zone } = token.scope;
  if (node.zone !== "" && node.zone !== zone)
    throw denied(
      "token-wrong-zone",
      `this join token is for ${zone === "" ? "a node without a zone" : `zone ${zone}`}, not for zone ${node.zone}`,
      `join without \`--zone\`, or create a token with \`roost token create --zone ${node.zone}\``,
    );
  if (grantsVote(tx, token)) return { ...node, zone };
  if (node.witness === true) {
    const hint = "create a token with `roost token create --voter`";
    throw denied("token-without-vote", "a witness must vote, but this join token does not allow voting", hint);
  }
  return { ...node, zone, nonVoter: true };
}

/** Other nodes dial these addresses. A path would make them connect to a local socket, as root and without TLS. */
function requireAddresses(tx: Transaction, { apiAddress, peerAddress }: Pick<Node, "apiAddress" | "peerAddress">): void {
  if (![apiAddress, peerAddress].every((address) => /^(?!\.)[\w.:%[\]-]{0,300}$/.test(address)))
    throw invalid("address", "expected host:port");
  if ([apiAddress, peerAddress].some((address) => parseAddress(address) === null))
    throw invalid("address", "expected host:port, with a port from 1 to 65535");
  const shared = listClusterIps(tx.state).find((host) => [apiAddress, peerAddress].some((address) => parseAddress(address)?.host === host));
  if (shared !== undefined)
    throw invalid("address", `${shared} is the cluster address, which moves between nodes`, "use the node's own address");
}

/** Two nodes at the same address would receive each other's messages. */
function requireUniqueAddresses(tx: Transaction, own: Pick<Node, "id" | "apiAddress" | "peerAddress">, hint?: string): void {
  const list = ({ apiAddress, peerAddress }: typeof own): string[] => [peerAddress, apiAddress];
  for (const address of list(own)) {
    const [other] = tx.rows("nodes", (node) => node.id !== own.id && node.state !== "removed" && list(node).includes(address));
    if (other !== undefined) throw precondition("address-in-use", `${address} is already used by node ${other.name}`, hint);
  }
}

/** A node that does not vote must prove its address to a voter, which then records it (`ConfirmNodeAddress`). */
function mayAssertAddress(tx: Transaction): boolean {
  return tx.get("nodes", tx.envelope.origin)?.role === "voter";
}

export function confirmJoin(tx: Transaction, command: Command<"node.join-confirm">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  // Only confirmed nodes can become voters (src/cluster/membership.ts). If the node was left out, the confirmation means that it begins again without
  // its old log and state (roost cluster rejoin). Its hello may have come first.
  const isLeaving = node.state === "removed" || node.removing !== undefined;
  if (node.role === "none" && !isLeaving) {
    tx.putNode({ ...node, role: "non-voter", stateWhy: msg("join-confirmed") });
    if (node.leftOut === undefined) succeedNamesake(tx, tx.requireNode(node.id));
  }
  return { ids: [node.id], peerId: node.peerId };
}

export function abortJoin(tx: Transaction, command: Command<"node.join-abort">): CommandResult {
  const node = tx.get("nodes", command.nodeId);
  if (node === undefined) return { ids: [] };
  if (!isJoinUnconfirmed(node)) throw precondition("already-joined", `node ${node.name} has already joined`);
  rollBackJoin(tx, node, msg("join-rolled-back"));
  return { ids: [node.id] };
}

export function hello(tx: Transaction, command: Command<"node.hello">): CommandResult {
  const node = requireOwnNode(tx, command.nodeId);
  // It may have overtaken the node's heartbeats. If it ended the holds, the leader would expire those claims at once.
  if (node.holds !== undefined) throw conflict("node-unreachable", `node ${node.name} has held claims, and has not sent a heartbeat yet`);
  requireAddresses(tx, command);
  // A hello that was sent before the park may arrive after it. It does not name the park, so it does not end it.
  const parkedMs = command.parkRevision === node.parkRevision ? 0 : node.parkedMs;
  const cluster = tx.requireCluster();
  requireClusterLevel(cluster, command.info.level, `roost ${command.info.version} on node ${node.name}`, "restart its agent");
  // A park that the keeper has not given up yet lives on as a pause of this node.
  const endedMs = command.keepsPause === true && parkedMs < node.parkedMs ? node.parkedMs : 0;
  const keptMs = Math.max(endedMs, node.leftOut === undefined ? 0 : Math.min(command.parkedMs ?? 0, MAX_PARK_MS));
  // The node has destroyed everything without a claim, so it is known again what runs there.
  const { leftOut, ...known } = clearGiveUp(keptMs > 0 ? addPausePark(tx, node, keptMs) : node, command.info);
  // The node may rely on earlier leaders' grants for this long, so expiry waits for it (never-twice.md, rule 7). No honest node
  // holds more than the longest park.
  const heldMs = leftOut === undefined ? 0 : Math.min(command.heldMs ?? 0, MAX_PARK_MS);
  if (heldMs > cluster.longestClaimMs) tx.put("cluster", "self", { ...cluster, longestClaimMs: heldMs });
  const row = markIfLapsed(tx, {
    ...recordAgentRun(known, command),
    info: sanitizeInfo(tx, node, command.info),
    ...(mayAssertAddress(tx) && { apiAddress: command.apiAddress, peerAddress: command.peerAddress }),
    parkedMs,
  });
  recordRenewal(tx, node, row);
  tx.putNode(markReachable(tx, node, row, describeStart(tx, node, command.info)));
  emitAddressChange(tx, node, row.apiAddress);
  if (node.info !== null && node.info.bootId !== command.info.bootId) queueAfterNodeBoot(tx, node.id);
  markVmsUnknownIfBlind(tx, row);
  confirmShared(tx, node.id);
  recordLunIds(tx, node.id);
  returnInheritedPools(tx, node.id);
  reassignCleanup(tx);
  return { ids: [node.id] };
}

function emitAddressChange(tx: Transaction, { id, name, apiAddress }: Node, to: string, by = ""): void {
  if (apiAddress !== to) tx.emit("node.edited", id, name, msg("address-changed", { from: apiAddress, to, by }), id);
}

/** How many earlier runs are remembered, so that their late reports are recognised. */
const MAX_PREVIOUS_RUNS = 8;

/**
 * Records this agent run as the latest to report.
 * @param afterRun the latest run that it knew of
 * @throws RoostError `precondition` for an earlier run, because the current one may have restarted what it saw stop; `conflict` for a run that did
 * not know of the latest one, and so has either exited or will retry
 */
export function recordAgentRun(node: Node, { run, afterRun }: { run?: string; afterRun?: AfterRun }): Node {
  if (run === undefined || node.run === run) return node;
  if (node.formerRuns?.includes(run) === true)
    throw precondition("agent-exited", `this report is from an agent process on node ${node.name} that has already exited (run ${run})`);
  if (afterRun !== undefined && afterRun !== (node.run ?? null))
    throw conflict(
      "stale-agent",
      `this report from the agent on node ${node.name} (run ${run}) is outdated, because another agent process has reported since then`,
    );
  const former = node.run === undefined ? [] : [node.run];
  return { ...node, run, formerRuns: [...(node.formerRuns ?? []), ...former].slice(-MAX_PREVIOUS_RUNS) };
}

function sanitizeInfo(tx: Transaction, node: Node, info: NodeInfo): NodeInfo {
  const sanitized = info.deviceGroups ? { ...info, deviceGroups: sanitizeDeviceGroups(info.deviceGroups) } : info;
  return withKeeperQueueIndex(tx, node, withUniqueKey(tx, node, sanitized));
}

/** The log orders the nodes that want to replace their keepers, so that none can overtake one that has begun. */
function withKeeperQueueIndex(tx: Transaction, node: Node, info: NodeInfo): NodeInfo {
  if (info.oldKeeper === undefined) return info;
  const { queueIndex: _, ...reported } = info.oldKeeper;
  const queueIndex = node.info?.oldKeeper?.queueIndex ?? tx.index;
  return { ...info, oldKeeper: reported.state === "queued" ? { ...reported, queueIndex } : reported };
}

/** WireGuard identifies peers by key, so a node that claimed another's key would cut it off. */
function withUniqueKey(tx: Transaction, node: Node, info: NodeInfo): NodeInfo {
  const { wireguardKey: key, ...without } = info;
  if (key === undefined || key === node.info?.wireguardKey) return info;
  return tx.rows("nodes", (other) => other.state !== "removed" && other.info?.wireguardKey === key).length === 0 ? info : without;
}

export function report(tx: Transaction, command: Command<"node.info">): CommandResult {
  const node = requireOwnNode(tx, command.nodeId);
  const row = markIfLapsed(tx, { ...clearGiveUp(node, command.info), info: sanitizeInfo(tx, node, command.info) });
  recordRenewal(tx, node, row);
  const isOther = row.lapsed !== node.lapsed || getNotReadyReason(row)?.why !== getNotReadyReason(node)?.why;
  const why = row.lapsed === node.lapsed ? msg("node-ready-again") : msg("certificate-valid-again");
  tx.putNode(isOther && isResponsive(node) ? markReachable(tx, node, row, why) : row);
  markVmsUnknownIfBlind(tx, row);
  confirmShared(tx, node.id);
  recordLunIds(tx, node.id);
  returnInheritedPools(tx, node.id);
  return { ids: [node.id] };
}

/** The hypervisor daemon is back, so the node's VMs can be live-migrated again. */
function clearGiveUp(node: Node, info: NodeInfo): Node {
  if (node.givesUp === undefined || getNotReadyReason({ ...node, info })?.blind === true) return node;
  const { givesUp: _, ...rest } = node;
  return rest;
}

export function suspect(tx: Transaction, command: Command<"node.suspect">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  const { silentMs, claimsEndInMs = null, quorumAgeMs } = command;
  const silence = {
    term: tx.term,
    sinceMs: tx.atMs - silentMs,
    claimsEndMs: claimsEndInMs === null ? null : tx.atMs + claimsEndInMs,
    ...(quorumAgeMs !== undefined && { quorumReturnedMs: tx.atMs - quorumAgeMs }),
  };
  // A new leader is reporting a known outage.
  if (isNodeDown(node))
    tx.putNode({ ...node, silence: { ...node.silence, ...silence, sinceMs: node.silence?.sinceMs ?? silence.sinceMs } });
  if (!isResponsive(node)) return { ids: [] };
  tx.putNode({ ...transitionNode(tx, node, "unreachable", msg("no-heartbeat", { silentMs })), silence });
  for (const vm of tx.listNodeVms(node.id))
    if (vm.claim?.nodeId === node.id) tx.putVm(markVmUnknown(tx, vm, msg("node-unreachable", { node: node.name })));
  reassignCleanup(tx);
  return { ids: [node.id] };
}

export function alive(tx: Transaction, command: Command<"node.alive">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  if (node.state === "unreachable") {
    tx.putNode(markReachable(tx, node, markIfLapsed(tx, node), msg("heartbeats-resumed")));
    reassignCleanup(tx);
  }
  // Its VMs are thawing, so the times of their holds no longer apply.
  if (node.holds !== undefined) tx.putNode(withoutHolds(tx.requireNode(node.id)));
  cancelFenceAttempt(tx, node.id);
  return { ids: [node.id] };
}

export function expire(tx: Transaction, command: Command<"node.expire">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  if (command.proof.nodeId !== node.id) throw conflict("wrong-proof", `the proof is for node ${command.proof.nodeId}`);
  if (tx.envelope.term !== tx.term || command.proof.term !== tx.term) {
    throw conflict(
      "leader-changed",
      `the leader changed before the claims of ${node.name} could be marked as expired (decided in term ${command.proof.term}, now term ${tx.term})`,
    );
  }
  if (node.leftOut !== undefined) {
    throw precondition(
      "node-excluded",
      `node ${node.name} was left out of a cluster recovery (generation ${node.leftOut}) and may still be running its VMs as part of the old cluster`,
      "run `roost node fence` to confirm that the node is powered off",
    );
  }
  if (node.info?.guardian === null || node.guardianLateMs !== undefined) {
    const hint = "run `roost node fence` to confirm that the node is powered off";
    throw precondition(
      "no-guardian",
      `node ${node.name} has no working guardian, so its VMs may still be running after their claims expire`,
      hint,
    );
  }
  if (!canKeeperKill(tx.state, node.id)) {
    throw precondition(
      "keeper-cannot-kill",
      `the keeper on node ${node.name} cannot kill its VMs, so they may still be running after their claims expire`,
      "run `roost node fence` to confirm that its VMs are stopped",
    );
  }
  if (node.parkedMs > 0 && command.parkRevision !== undefined && command.parkRevision !== node.parkRevision)
    throw conflict("node-parked", `node ${node.name} was parked for a planned restart before its claims could be marked as expired`);
  const { lastHeartbeatMs, leaderChanged, suspectMs, held = [] } = command;
  const heldIds = new Set(held.map(({ vmId }) => vmId));
  endClaims(tx, node, command.proof, { lastHeartbeatMs, leaderChanged, suspectMs }, ({ deadline }, vmId) => deadline && !heldIds.has(vmId));
  recordHolds(tx, node, held);
  return { ids: [node.id] };
}

/** An operator confirms that the node's VMs have stopped. A fence device's proof arrives in ha/fencing.ts instead. */
export function fence(tx: Transaction, command: Command<"node.fence">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  // The node is still up, so an operator's confirmation cannot end its claims. It kills its VMs itself and reports each one.
  if (isResponsive(node) && getNotReadyReason(node)?.blind === true) {
    tx.putNode({ ...node, givesUp: true });
    tx.emit("node.state", node.id, node.name, msg("fence-requested", { actor: tx.envelope.actor }));
    return { ids: [node.id] };
  }
  // A disabled node is still responding and running its VMs.
  if (node.state !== "unreachable" && node.state !== "fenced") {
    const hint = "only unreachable nodes can be fenced; use `roost node disable` to keep new VMs off this node";
    throw precondition("node-responding", `node ${node.name} is still responding`, hint);
  }
  endClaims(tx, node, command.proof, getSilenceTimes(node), () => true);
  return { ids: [node.id] };
}

export function park(tx: Transaction, command: Command<"node.park">): CommandResult {
  const node = requireOwnNode(tx, command.nodeId);
  if (!(command.durationMs > 0 && command.durationMs <= MAX_PARK_MS)) {
    throw invalid("park_ms", `expected a positive duration of at most ${formatDuration(MAX_PARK_MS)}`);
  }
  if (command.keepsQuorum === true) {
    // Voters that ask at the same time each see the others as up. Only the log puts them in order.
    const costs = assessDisruption(tx.state, { kind: "restart-agent", node });
    const cost = costs.filter(isObstacle).find(({ cause }) => cause === "quorum");
    if (cost !== undefined) throw precondition("disruption-refused", describeCost(cost), "try again once the other voters are back");
  }
  // The keeper honours the longest of its parks, so the leader must wait for that one (docs/design/never-twice.md, rule 9).
  const parkedMs = Math.max(node.parkedMs, command.durationMs);
  tx.putNode({ ...node, parkedMs, parkedUntilMs: tx.atMs + parkedMs, parkRevision: tx.index });
  tx.emit("node.state", node.id, node.name, msg("node-parked", { durationMs: parkedMs }));
  return { ids: [node.id] };
}

export function enable(tx: Transaction, command: Command<"node.enable">): CommandResult {
  const node = command.enabled ? endQuarantine(tx, tx.requireNode(command.nodeId)) : tx.requireNode(command.nodeId);
  if (node.state === "removed" || node.removing !== undefined)
    throw precondition("node-removed", `node ${node.name} ${node.state === "removed" ? "was" : "is being"} removed`);
  const isDisabled = node.state === "disabled";
  const isInUse = node.state === "ready" || node.state === "not-ready";
  if (command.enabled ? isInUse : isDisabled) return { ids: [node.id] };
  if (command.enabled && node.lapsed !== undefined)
    throw precondition("node-not-enableable", `cannot enable node ${node.name}: ${formatText(node.stateWhy)}`);
  if (!isDisabled && !isInUse) {
    throw new RoostError(
      { kind: "precondition", code: "node-not-ready", reason: `node ${node.name} is ${formatNodeState(node.state)}`, legal: [] },
      node.drain === undefined
        ? `only a ${command.enabled ? "disabled" : "ready"} node can be ${command.enabled ? "enabled" : "disabled"}`
        : `return it to service with \`roost node undrain ${node.name}\``,
    );
  }
  const row = { ...node, disabled: !command.enabled };
  const why = msg("requested-by", { actor: tx.envelope.actor });
  tx.putNode(transitionNode(tx, row, reachableState(row), quote((command.enabled ? getNotReadyReason(row)?.why : undefined) ?? why)));
  return { ids: [node.id] };
}

/** Changes to labels, zone and partition affect only future placements. */
export function edit(tx: Transaction, command: Command<"node.set">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  if (node.state === "removed") throw precondition("node-removed", `node ${node.name} was removed`);
  const changed = Object.entries({ ...node.labels, ...command.labels }).filter((entry): entry is [string, string] => entry[1] !== null);
  const labels = Object.fromEntries(changed.toSorted(([a], [b]) => (a < b ? -1 : 1)));
  const violations = validateLabels(labels, "labels");
  for (const [field, value] of [
    ["zone", command.zone],
    ["partition", command.partition],
  ] as const) {
    if (value !== null && value !== "" && !isValidName(value)) violations.push({ field, message: `expected ${NAME_RULE}` });
  }
  throwIfInvalid(violations);
  const partition = command.partition ?? node.partition ?? "";
  const strangers = tx
    .listNodeVms(node.id)
    .map((vm) => vm.definition)
    .filter((definition) => (definition.partition ?? "") !== partition)
    .map((definition) => definition.name);
  if (partition !== (node.partition ?? "") && strangers.length > 0) {
    throw precondition(
      "other-partition",
      `node ${node.name} is running VMs from another partition: ${strangers.slice(0, 5).join(", ")}`,
      "migrate or stop them first; a VM can only run in its own partition",
    );
  }
  const { voter } = command;
  tx.putNode({
    ...(voter === undefined ? node : setVoterEligibility(tx, node, voter)),
    labels,
    zone: command.zone ?? node.zone,
    partition,
  });
  const parts = [
    ...Object.entries(command.labels).map(([key, value]) => (value === null ? msg("label-removed", { key }) : `${key}=${value}`)),
    ...(command.zone === null ? [] : [command.zone === "" ? msg("zone-cleared") : msg("zone-set", { zone: command.zone })]),
    ...(command.partition === null
      ? []
      : [command.partition === "" ? msg("partition-cleared") : msg("partition-set", { partition: command.partition })]),
    ...(voter === undefined ? [] : [voter ? msg("may-vote") : msg("may-not-vote")]),
  ];
  tx.emit("node.edited", node.id, node.name, joinMessages(parts, ", "), node.id);
  return { ids: [node.id] };
}

function setVoterEligibility(tx: Transaction, node: Node, mayVote: boolean): Node {
  const { nonVoter: _, ...eligible } = node;
  if (mayVote) return eligible;
  const others = eligibleVoters(tx.state).filter(({ id }) => id !== node.id);
  if (node.role === "voter" && others.length < minimumVoters(tx.state)) {
    const hint = "first allow another node to vote with `roost node set NODE --voter`";
    throw precondition("voter-irreplaceable", `node ${node.name} is a voter, and no other eligible node can replace it`, hint);
  }
  return { ...node, nonVoter: true };
}

export function readdress(tx: Transaction, { nodeId, apiAddress, peerAddress, by }: Command<"node.readdress">): CommandResult {
  const node = tx.requireNode(nodeId);
  if (node.state === "removed") throw nodeRemovedError(node.name, formatText(node.stateWhy));
  requireAddresses(tx, { apiAddress, peerAddress });
  requireUniqueAddresses(tx, { id: nodeId, apiAddress, peerAddress });
  if (node.apiAddress === apiAddress && node.peerAddress === peerAddress) return { ids: [nodeId] };
  tx.putNode({ ...node, apiAddress, peerAddress });
  emitAddressChange(tx, node, apiAddress, by);
  return { ids: [nodeId] };
}

/** Copies Raft's membership of a configuration entry into the nodes' rows. This is not a command, because it comes from Raft itself. */
export function mirrorMembership(tx: Transaction, membership: Membership): void {
  const voters = new Set([...membership.voters, ...membership.outgoing]);
  const learners = new Set([...membership.learners, ...membership.learnersNext]);
  for (const node of tx.rows("nodes")) {
    const other = node.role === "none" ? "none" : "non-voter";
    const role = voters.has(node.peerId) ? "voter" : learners.has(node.peerId) ? "learner" : other;
    if (role === node.role) continue;
    tx.putNode({ ...node, role });
    tx.emit("node.role", node.id, node.name, msg("changed-from-to", { from: node.role, to: role }));
  }
}
