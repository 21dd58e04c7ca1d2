/** `roost doctor`: inspects every node and compares the result with the replicated state. */
import { asRoostError } from "../../base/errors.ts";
import { pick } from "../../base/pick.ts";
import { formatList } from "../../base/text/words.ts";
import { sleep } from "../../base/async/timeout.ts";
import { certificateFindings } from "../../cluster/certificates/renewal.ts";
import { secretsFindings } from "../../controllers/cluster/secrets.ts";
import { checkGuarded } from "../../controllers/ha/unguarded-nodes.ts";
import type { Finding as FindingMessage } from "../../gen/roost/v1/doctor.ts";
import { formatProblemTitle, type Problem, problemKey } from "../../model/health/alert.ts";
import { clockFindings, medianOffsetMs, type NodeClock } from "../../model/health/clock-skew.ts";
import { diagnose, type Inspection, type Leftover } from "../../model/health/doctor.ts";
import type { Node } from "../../model/node/node.ts";
import { listRemedies } from "../../model/health/remedy.ts";
import { leftoverFindings, listRepairs, reflinkHints, type Repair } from "../../model/health/repairs.ts";
import { countHosts, suggestSharedStorage } from "../../model/ceph/capacity.ts";
import type { View } from "../../model/view.ts";
import type { Event } from "../../state/outcome.ts";
import { ignoredLimitFindings } from "../../model/task/ignored-limits.ts";
import { backupHints } from "../../model/health/backups.ts";
import type { InspectNodeResponse__Output } from "../../gen/roost/v1/node.ts";
import { auditOutcome } from "../auth/audit-notes.ts";
import { type ApiHandlers, type CallContext, propose, readState, timeLeftMs } from "../context.ts";
import { findNode } from "../lookup.ts";
import { fanOut } from "../query-nodes.ts";
import { replicaFindings } from "../../model/health/replicas.ts";
import { findResourceRef, listResourceFindings } from "../resource-health.ts";
import { storageFindings } from "../../model/health/ceph.ts";
import { rebootFindings } from "../../model/cluster/reboot.ts";
import { keyHints, recoveryKeyFindings } from "../../model/health/keys.ts";
import { agentFindings } from "../../model/health/component.ts";
import { type Finding, findingKey, findingSubject, toScope } from "../../model/health/finding.ts";
import { formatText } from "../../model/messages/format.ts";
import { performanceHints } from "../../model/health/guest-performance.ts";
import type { Consistency } from "../../gen/roost/v1/common.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { runSlicedIfSlow } from "../time-slicing.ts";

/** Delay between inspections, long enough for work in progress to finish. */
const RECHECK_MS = 1_500;
const MAX_ROUNDS = 3;
const NODE_TIMEOUT_MS = 7_000;
const CLOCK_TIMEOUT_MS = 5_000;
/** Findings about resources that the rounds of inspections cover. */
const CONFIRMED_CODES = /^(?:pool|pool-room|disk-trouble|network|storage-.*)$/;

interface ClusterInspection {
  view: View;
  inspections: Inspection[];
  unasked: { node: string; why: string }[];
  /** Includes this node's clock. */
  clocks: NodeClock[];
}

interface InspectOptions {
  consistency?: Consistency;
  isAsked?: (node: Node) => boolean;
}

export function toFinding(view: View, problem: Problem): FindingMessage & Pick<Problem, "severity"> {
  const { code, severity, where, subject, what, do: hint, about = findResourceRef(problem) } = problem;
  const title = formatProblemTitle(view, problem);
  return { code, severity, location: where, subject, title, message: what, hint, object: about, remedies: listRemedies(view, problem) };
}

/** Inspects the nodes, and returns what is wrong. It takes a few seconds only if a finding needs another look to be sure. */
export async function confirmFindings(
  context: CallContext,
  options: InspectOptions = {},
  isWanted: (finding: Finding) => boolean = () => true,
): Promise<{ look: ClusterInspection; findings: Finding[] }> {
  let look = await inspectCluster(context, options);
  let suspected = listSuspectedFindings(look).filter(isWanted);
  for (let round = 1; round < MAX_ROUNDS && suspected.length > 0; round++) {
    await sleep(RECHECK_MS, context.signal);
    if (context.signal.aborted) break;
    look = await inspectCluster(context, options);
    const before = new Set(suspected.map(findingKey));
    suspected = listSuspectedFindings(look).filter((finding) => before.has(findingKey(finding)));
  }
  return { look, findings: [...suspected, ...listCertainFindings(context, look).filter(isWanted)] };
}

/** Work in progress can cause these, because the nodes and the state are not read at one instant. So consecutive inspections must agree. */
function listSuspectedFindings({ view, inspections, clocks }: ClusterInspection): Finding[] {
  // A wrong clock comes first, because it makes other things look wrong.
  return [...clockFindings(clocks), ...diagnose(view, inspections), ...leftoverFindings(view, inspections), ...secretsFindings(view)];
}

/** These follow from the state, so another look would only find them again. */
function listCertainFindings(context: CallContext, { view, clocks }: ClusterInspection): Finding[] {
  return [
    ...downFindings(view),
    ...storageFindings(view, context.nowMs()),
    ...guardianFindings(view),
    ...cpuShareFindings(view),
    ...failedFindings(view),
    ...certificateFindings(view, context.nowMs() + medianOffsetMs(clocks)),
    ...commandFindings(context.store.eventsSince(0)),
  ];
}

export const doctorService: ApiHandlers<"DoctorService"> = {
  async Diagnose(_request, context) {
    const { look, findings } = await confirmFindings(context);
    // These come from the state alone and need no confirmation.
    findings.push(...unprotectedFindings(look.view), ...replicaFindings(look.view), ...ignoredLimitFindings(look.view));
    findings.push(
      ...(await runSlicedIfSlow(context, listResourceFindings(look.view, context.nowMs()))).filter(
        ({ code }) => !CONFIRMED_CODES.test(code),
      ),
    );
    findings.push(...recoveryKeyFindings(look.view), ...rebootFindings(look.view), ...agentFindings(look.view));
    // Advice for other findings, such as a restart, could lose these disks.
    findings.sort((a, b) => Number(b.code === "detached-disk") - Number(a.code === "detached-disk"));
    const name = (nodeId: string): string => look.view.nodes.get(nodeId)?.name ?? nodeId;
    const wrong = new Set(findings.filter(({ code }) => code === "clock").map(({ where }) => where));
    const unreachableNodes = look.unasked.map(({ node, why }) =>
      wrong.has(node) || wrong.has(name(context.nodeId))
        ? { node, reason: "the clocks differ too much for the nodes to accept each other's certificates" }
        : { node, reason: why },
    );
    const confirmed = new Set(findings.map(findingKey));
    const checkedNodes = look.inspections.map(({ nodeId }) => name(nodeId));
    return {
      findings: findings.map((finding) => toFinding(look.view, finding)),
      hints: [...backupHints(look.view, findings), ...reflinkHints(look.view), ...keyHints(look.view), ...performanceHints(look.view)].map(
        (hint) => ({
          ...toFinding(look.view, hint),
          severity: "info",
        }),
      ),
      checkedNodes,
      unreachableNodes,
      // A node that could not be inspected may still have the problem.
      resolvedAlerts: unreachableNodes.length > 0 ? [] : findResolvedAlerts(look.view, findings, checkedNodes),
      revision: look.view.index,
      repairs: listRepairs(look.view, look.inspections)
        .map(({ finding, description }) => ({ id: findingKey(finding), description }))
        .filter(({ id }) => confirmed.has(id)),
    };
  },

  async Repair({ repairs: ids }, context) {
    const { view, inspections } = await inspectCluster(context);
    const repairs = [];
    for (const repair of listRepairs(view, inspections)) {
      const id = findingKey(repair.finding);
      if (!ids.includes(id)) continue;
      const error = await applyRepair(context, repair).then(
        () => "",
        (thrown: unknown) => asRoostError(thrown).message,
      );
      repairs.push({ id, description: repair.description, error });
    }
    return { repairs };
  },
};

async function applyRepair(context: CallContext, repair: Repair): Promise<void> {
  if (repair.kind === "on-node") {
    const done = removeLeftover(context, repair.nodeId, repair.leftover);
    return await auditOutcome(context, { action: "Repair", subject: repair.description }, done);
  }
  const { pool, name, nodeId, sizeBytes } = repair.file;
  await propose(context, { type: "volume.adopt-orphan", pool, file: name, nodeId, sizeBytes }, "");
}

async function removeLeftover(context: CallContext, nodeId: string, { kind, id }: Leftover): Promise<void> {
  if (nodeId === context.nodeId) return await context.hooks.removeLeftover({ kind, id });
  using client = context.hooks.nodeClient(nodeId, findNode(context.store.view(), nodeId).apiAddress);
  await client.call("NodeService", "RemoveLeftover", { kind, id }, { timeoutMs: timeLeftMs(context), signal: context.signal });
}

/** Alerts with these codes come from src/api/alert-sources.ts, so the doctor cannot tell whether they last. */
const NOT_DIAGNOSED = new Set(["quorum", "alarm", "node", "recovery", "room", "backup"]);

function findResolvedAlerts(view: View, findings: readonly Finding[], checkedNodes: readonly string[]): string[] {
  const present = new Set(findings.map(findingKey));
  return [...view.alerts.values()]
    .filter((alert) => alert.endedAtMs === undefined && !NOT_DIAGNOSED.has(alert.code) && !present.has(problemKey(alert)))
    .filter(({ where }) => !view.nodeIdByName.has(where) || checkedNodes.includes(where))
    .map(({ id }) => id);
}

/** One finding per node and command type, until the event is pruned. */
function commandFindings(events: readonly Event[]): Finding[] {
  const found = new Map<string, Finding>();
  for (const { kind, subjectName, message, revision } of events) {
    if (kind !== "command.failed") continue;
    const todo = `report this as a bug and include the error that the agents logged for index ${revision}; if you suspect that ${subjectName} is compromised, remove it`;
    const what = formatText(message);
    found.set(what, {
      code: "command",
      severity: "error",
      where: subjectName,
      subject: `revision ${revision}`,
      what,
      do: todo,
    });
  }
  return [...found.values()];
}

async function inspectCluster(context: CallContext, options: InspectOptions = {}): Promise<ClusterInspection> {
  const { consistency = "CONSISTENCY_LINEARIZABLE", isAsked = () => true } = options;
  const { view } = await readState(context, consistency);
  const inspections: Inspection[] = [];
  const unasked: ClusterInspection["unasked"] = [];
  const nodes = [...view.nodes.values()].filter((node) => node.state !== "removed" && node.state !== "joining" && isAsked(node));
  const clocks: NodeClock[] = [];
  await fanOut(nodes, async (node) => {
    const [clock, found] = await Promise.allSettled([readNodeClock(context, node), inspect(context, node)]);
    if (clock.status === "fulfilled") clocks.push(clock.value);
    if (found.status === "rejected") return void unasked.push({ node: node.name, why: asRoostError(found.reason).message });
    const noClock = clock.status === "rejected" ? [{ what: "the clock", problem: asRoostError(clock.reason).message }] : [];
    inspections.push({ ...found.value, unchecked: [...(found.value.unchecked ?? []), ...noClock] });
  });
  const order = (nodeId: string): number => view.nodes.get(nodeId)?.peerId ?? 0;
  clocks.sort((a, b) => (a.node < b.node ? -1 : 1));
  inspections.sort((a, b) => order(a.nodeId) - order(b.nodeId));
  unasked.sort((a, b) => (a.node < b.node ? -1 : 1));
  // The inspections are newer than the view, so read it again.
  return { view: unfiltered(context.store.view()), inspections, unasked, clocks };
}

async function readNodeClock(context: CallContext, node: Node): Promise<NodeClock> {
  if (node.id === context.nodeId) return { node: node.name, aheadMs: 0, boundMs: 0 };
  const startedMs = context.nowMs();
  const reportedMs = await context.hooks.readRemoteClock(node.apiAddress, { timeoutMs: CLOCK_TIMEOUT_MS, signal: context.signal });
  const tookMs = context.nowMs() - startedMs;
  return { node: node.name, aheadMs: reportedMs - startedMs - tookMs / 2, boundMs: tookMs / 2 + 500 };
}

/** VMs on unreachable nodes, which cannot be inspected. */
export function downFindings(view: View): Finding[] {
  const wanted = [...view.vms.values()].filter(({ desired }) => desired.power === "on");
  const vmsByNode = Map.groupBy(wanted, ({ claim, homeNodeId }) => claim?.nodeId ?? homeNodeId);
  return [...view.nodes.values()].flatMap((node): Finding[] => {
    if (node.state !== "unreachable" && node.state !== "fenced") return [];
    const vms = vmsByNode.get(node.id) ?? [];
    const names = vms.map(({ definition }) => definition.name);
    if (names.length === 0) return [];
    const subject = names.length === 1 ? "vm" : "VMs";
    const what = `node ${node.name} is ${node.state}`;
    const orFence =
      node.state === "unreachable" ? `, or fence it so that its HA-enabled VMs can fail over (see \`roost docs fencing\`)` : "";
    const todo = `bring ${node.name} back online${orFence}; \`roost vm list\` shows which VMs are waiting for it`;
    return [
      {
        code: "node-down",
        severity: "error",
        where: node.name,
        subject: `${subject} ${formatList(names)}`,
        about: { kind: "node", name: node.name },
        what,
        do: todo,
        scope: toScope(vms),
      },
    ];
  });
}

/** Nodes whose VMs cannot fail over automatically, because nothing proves that they have stopped. */
export function guardianFindings(view: View): Finding[] {
  const nodes = [...view.nodes.values()].filter((node) => node.state !== "removed" && node.state !== "joining" && node.witness !== true);
  if (nodes.length < 2) return [];
  return nodes.flatMap((node): Finding[] => {
    const found = checkGuarded(view, node);
    if (found === null || found.todo === "") return [];
    const what = found.why;
    return [
      {
        code: "no-guardian",
        severity: "warning",
        where: node.name,
        subject: "guardian",
        about: { kind: "node", name: node.name },
        what,
        do: found.todo,
      },
    ];
  });
}

/** Nodes whose VMs can use more CPU time than their share. */
function cpuShareFindings(view: View): Finding[] {
  return [...view.nodes.values()].flatMap(({ name, state, info }): Finding[] => {
    if (info?.cpuShareProblem === undefined || state === "removed") return [];
    const about = { kind: "node", name } as const;
    const what = `its VMs can use all of their vCPUs: ${info.cpuShareProblem}`;
    const todo = "mount the cgroup cpu controller and keep it in cgroup_controllers in /etc/libvirt/qemu.conf; then restart those VMs";
    return [{ code: "cpu-shares", severity: "warning", where: name, subject: "CPU shares", about, what, do: todo }];
  });
}

/** VMs that roost has given up starting. */
export function failedFindings(view: View): Finding[] {
  return [...view.vms.values()].flatMap((vm): Finding[] => {
    if (vm.state !== "failed") return [];
    const { name } = vm.definition;
    const todo = `see the attempts with \`roost vm tasks ${name}\`; fix the cause, then run \`roost vm start ${name}\``;
    return [
      {
        code: "vm-failed",
        severity: "error",
        where: "cluster",
        ...findingSubject("vm", name),
        what: formatText(vm.reason) || "the cause is unknown",
        do: todo,
      },
    ];
  });
}

/** VMs that cannot fail over because their disks are local. One finding covers all, since the fix is the same. */
export function unprotectedFindings(view: View): Finding[] {
  // On a single host nothing would help.
  if (countHosts(view) < 2) return [];
  // `--ha off` waits for a restart, but the risk has been accepted already.
  const vms = [...view.vms.values()].filter(({ warnings, nextDefinition }) => warnings.length > 0 && nextDefinition?.ha.enabled !== false);
  const names = vms.map(({ definition }) => definition.name);
  if (names.length === 0) return [];
  const first = [...view.pools.values()].some(({ shared }) => shared) ? "" : `${suggestSharedStorage(countHosts(view))}; then `;
  return [
    {
      code: "not-protected",
      severity: "warning",
      where: "cluster",
      subject: formatList(names.toSorted()),
      what: `${names.length === 1 ? "its" : "their"} disks are in a local pool, so ${names.length === 1 ? "it" : "they"} cannot restart elsewhere after a node failure`,
      do: `${first}move each VM's disks with \`roost vm move-disks VM --pool POOL\`; or accept the risk with \`roost vm set VM --ha off\``,
    },
  ];
}

async function inspect(context: CallContext, node: Node): Promise<Inspection> {
  if (node.id === context.nodeId) return await context.hooks.inspect();
  const answer = await context.hooks.inspectRemote(node.apiAddress, { timeoutMs: NODE_TIMEOUT_MS, signal: context.signal });
  return fromMessage(answer);
}

function fromMessage(answer: InspectNodeResponse__Output): Inspection {
  return {
    ...pick(answer, [
      "nodeId",
      "hypervisorProblem",
      "keeperProblem",
      "listedPoolIds",
      "detachedDisks",
      "leftovers",
      "unchecked",
      "sessions",
    ]),
    domains: answer.domains.map(({ vmId, generation, name, state }) => ({ vmId, generation, name, state })),
    registrations: answer.registrations.map(({ vmId, generation, phase }) => ({ vmId, generation, phase })),
    volumes: answer.volumes.map(({ poolId, name, allocatedBytes, sizeBytes }) => ({ poolId, name, allocatedBytes, sizeBytes })),
    missingPools: answer.missingPools.map(({ name, ...status }) => ({ ...status, poolId: name })),
  };
}
