/** Inspects every node, and compares the result with the replicated state. `roost doctor`, `roost protection` and the alerts use it. */
import { asRoostError } from "../../base/errors.ts";
import { sleep } from "../../base/async/timeout.ts";
import { certificateFindings } from "../../cluster/certificates/renewal.ts";
import { secretsFindings } from "../cluster/secrets.ts";
import { clockFindings, medianOffsetMs, type NodeClock } from "../../model/health/clock-skew.ts";
import { diagnose, type Inspection } from "../../model/health/doctor.ts";
import type { Node } from "../../model/node/node.ts";
import { leftoverFindings } from "../../model/health/repairs.ts";
import type { View } from "../../model/view.ts";
import { storageFindings } from "../../model/health/ceph.ts";
import { type Finding, findingKey } from "../../model/health/finding.ts";
import { fanOut, type Dialing, listClusterNodes } from "../../cluster/node-calls.ts";
import {
  commandFindings,
  downFindings,
  fenceDeviceFindings,
  guardianFindings,
  cpuShareFindings,
  oldKeeperFindings,
  failedFindings,
  strandedFindings,
  unprotectedFindings,
} from "./state-findings.ts";
import { ignoredLimitFindings } from "../../model/task/ignored-limits.ts";
import { replicaFindings } from "../../model/health/replicas.ts";
import { rebootFindings } from "../../model/cluster/reboot.ts";
import { recoveryKeyFindings } from "../../model/health/keys.ts";
import { agentFindings } from "../../model/health/component.ts";
import { type Caller, runSlicedIfSlow } from "../../base/async/time-slicing.ts";
import type { Store } from "../../cluster/store.ts";
import { listResourceFindings } from "./resources.ts";
import { nodeName } from "../../model/node/name.ts";
import { freezeState } from "../../state/freeze.ts";
import { asState } from "../../state/state.ts";
import { type Steps, mapSteps } from "../../base/async/steps.ts";

/** Delay between inspections, long enough for work in progress to finish. */
const RECHECK_MS = 1_500;
const MAX_ROUNDS = 3;

export const NODE_TIMEOUT_MS = 7_000;
const CLOCK_TIMEOUT_MS = 5_000;
/** Findings about resources that the rounds of inspections cover. */
const CONFIRMED_CODES = /^(?:pool|pool-room|disk-trouble|network|storage-.*)$/;

/** The node that inspects the others. */
export interface Inspector extends Dialing, Caller {
  /** The whole state, also if a tenant asks. */
  store: Pick<Store, "view" | "eventsSince">;
  /** Runs before each round, to bring `store` up to date. */
  catchUp: () => Promise<unknown>;
  inspectOwn: () => Promise<Inspection>;
  /** Wall clock. */
  nowMs: () => number;
  /** Default: every member. */
  isAsked?: (node: Node) => boolean;
}

interface ClusterInspection {
  view: View;
  /** A file of a shared pool is only in that of the first node which has listed it. */
  inspections: Inspection[];
  /** As the nodes have sent them. */
  reports: Inspection[];
  unasked: { node: string; why: string }[];
  /** Includes this node's clock. */
  clocks: NodeClock[];
}

interface Diagnosis {
  look: ClusterInspection;
  /** In the order in which to address them. */
  findings: Finding[];
  unreachableNodes: { node: string; reason: string }[];
}

/** Everything that `roost doctor` reports as wrong. */
export async function diagnoseCluster(inspector: Inspector): Promise<Diagnosis> {
  const { look, findings } = await confirmFindings(inspector);
  const { view } = look;
  // These come from the state alone and need no confirmation.
  const ofResources = await runSlicedIfSlow(inspector, listResourceFindings(view, inspector.nowMs()));
  findings.push(
    ...unprotectedFindings(view),
    ...replicaFindings(view),
    ...ignoredLimitFindings(view),
    ...ofResources.filter(({ code }) => !CONFIRMED_CODES.test(code)),
    ...recoveryKeyFindings(view),
    ...rebootFindings(view),
    ...agentFindings(view),
  );
  // Advice for other findings, such as a restart, could lose these disks.
  findings.sort((a, b) => Number(b.code === "detached-disk") - Number(a.code === "detached-disk"));
  const wrongClocks = new Set(findings.filter(({ code }) => code === "clock").map(({ where }) => where));
  const isOwnClockWrong = wrongClocks.has(nodeName(view, inspector.nodeId));
  const unreachableNodes = look.unasked.map(({ node, why }) => ({
    node,
    reason: isOwnClockWrong || wrongClocks.has(node) ? "the clocks differ too much for the nodes to accept each other's certificates" : why,
  }));
  return { look, findings, unreachableNodes };
}

/** Inspects the nodes, and returns what is wrong. It takes a few seconds only if a finding needs another look to be sure. */
export async function confirmFindings(
  inspector: Inspector,
  isWanted: (finding: Finding) => boolean = () => true,
): Promise<{ look: ClusterInspection; findings: Finding[] }> {
  let look = await inspectCluster(inspector);
  let suspected = (await runSlicedIfSlow(inspector, listSuspectedFindings(look))).filter(isWanted);
  for (let round = 1; round < MAX_ROUNDS && suspected.length > 0; round++) {
    await sleep(RECHECK_MS, inspector.signal);
    if (inspector.signal.aborted) break;
    look = await inspectCluster(inspector);
    const before = new Set(suspected.map(findingKey));
    suspected = (await runSlicedIfSlow(inspector, listSuspectedFindings(look))).filter((finding) => before.has(findingKey(finding)));
  }
  return { look, findings: [...suspected, ...listCertainFindings(inspector, look).filter(isWanted)] };
}

/** Work in progress can cause these, because the nodes and the state are not read at one instant. So consecutive inspections must agree. */
function* listSuspectedFindings({ view, inspections, clocks }: ClusterInspection): Steps<Finding[]> {
  const diagnosed = yield* diagnose(view, inspections);
  // A wrong clock comes first, because it makes other things look wrong.
  return [...clockFindings(clocks), ...diagnosed, ...leftoverFindings(view, inspections), ...secretsFindings(view)];
}

/** These follow from the state, so another look would only find them again. */
function listCertainFindings(inspector: Inspector, { view, clocks }: ClusterInspection): Finding[] {
  return [
    ...downFindings(view),
    ...storageFindings(view, inspector.nowMs()),
    ...guardianFindings(view),
    ...fenceDeviceFindings(view),
    ...cpuShareFindings(view),
    ...oldKeeperFindings(view),
    ...failedFindings(view),
    ...strandedFindings(view),
    ...certificateFindings(view, inspector.nowMs() + medianOffsetMs(clocks)),
    ...commandFindings(inspector.store.eventsSince(0)),
  ];
}

export async function inspectCluster(inspector: Inspector): Promise<ClusterInspection> {
  const { store, dialer, signal, isAsked = () => true } = inspector;
  await inspector.catchUp();
  const view = store.view();
  const reports: Inspection[] = [];
  const unasked: ClusterInspection["unasked"] = [];
  const nodes = listClusterNodes(view).filter(isAsked);
  const clocks: NodeClock[] = [];
  await fanOut(nodes, async (node) => {
    const inspecting = node.id === inspector.nodeId ? inspector.inspectOwn() : dialer.inspect(node, { timeoutMs: NODE_TIMEOUT_MS, signal });
    const [clock, found] = await Promise.allSettled([readNodeClock(inspector, node), inspecting]);
    if (clock.status === "fulfilled") clocks.push(clock.value);
    if (found.status === "rejected") return void unasked.push({ node: node.name, why: asRoostError(found.reason).message });
    const noClock = clock.status === "rejected" ? [{ what: "the clock", problem: asRoostError(clock.reason).message }] : [];
    const { unchecked = [], detachedDisks = [] } = found.value;
    // A node speaks only for itself, for the VMs that it runs, and once for each pool.
    const ownDisks = detachedDisks.filter(({ vmId }) => view.claimsByNode.get(node.id)?.has(vmId) === true);
    const missingPools = [...view.pools.keys()].flatMap((id) => found.value.missingPools.find(({ poolId }) => poolId === id) ?? []);
    reports.push({ ...found.value, nodeId: node.id, missingPools, detachedDisks: ownDisks, unchecked: [...unchecked, ...noClock] });
  });
  const order = (nodeId: string): number => view.nodes.get(nodeId)?.peerId ?? 0;
  clocks.sort((a, b) => (a.node < b.node ? -1 : 1));
  reports.sort((a, b) => order(a.nodeId) - order(b.nodeId));
  unasked.sort((a, b) => (a.node < b.node ? -1 : 1));
  // The reports are newer than the view, so read it again.
  const frozen = freezeState(asState(store.view()));
  const inspections = await runSlicedIfSlow(inspector, dropRepeatedFiles(frozen, reports));
  return { view: frozen, inspections, reports, unasked, clocks };
}

/** Every node lists all files of a shared pool, so the checks would look at each as often as there are nodes. */
function dropRepeatedFiles({ pools }: View, reports: readonly Inspection[]): Steps<Inspection[]> {
  const seenByPool = new Map([...pools.values()].flatMap(({ id, shared }) => (shared ? [[id, new Set<string>()] as const] : [])));
  const isNew = ({ poolId, name }: Inspection["volumes"][number]): boolean => {
    const seen = seenByPool.get(poolId);
    if (seen?.has(name) === true) return false;
    seen?.add(name);
    return true;
  };
  return mapSteps(reports, (report) => ({ ...report, volumes: report.volumes.filter(isNew) }));
}

async function readNodeClock(inspector: Inspector, node: Node): Promise<NodeClock> {
  if (node.id === inspector.nodeId) return { node: node.name, aheadMs: 0, boundMs: 0 };
  const startedMs = inspector.nowMs();
  const reportedMs = await inspector.dialer.readClock(node.apiAddress, { timeoutMs: CLOCK_TIMEOUT_MS, signal: inspector.signal });
  const tookMs = inspector.nowMs() - startedMs;
  return { node: node.name, aheadMs: reportedMs - startedMs - tookMs / 2, boundMs: tookMs / 2 + 500 };
}
