/**
 * A new agent's first act on data of an earlier level: it agrees with the other nodes on one state, and switches to it. If it throws, the old
 * level's data is as it was. The rules are in src/model/upgrade/switch.ts.
 */
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { sleep } from "../../../base/async/timeout.ts";
import { defer } from "../../../base/defer.ts";
import { asRoostError, type RoostError, unavailable } from "../../../base/errors.ts";
import { isExpected } from "../../../base/failures.ts";
import type { Logger } from "../../../base/log.ts";
import { createClient, type RpcClient } from "../../../base/rpc/client.ts";
import type { Identity } from "../../../cluster/joining/identity.ts";
import { StateDb } from "../../../cluster/persistence/state-db.ts";
import {
  chooseBase,
  findReasonToGiveUp,
  GIVE_UP_MS,
  hasPhase,
  maySwitch,
  type Observation,
  type StopReport,
  type SwitchBase,
  type SwitchPlan,
  type SwitchRound,
} from "../../../model/upgrade/switch.ts";
import { beginLevel } from "../../../state/begin-level.ts";
import { findLevelOfFormat } from "../../../state/migrations/migrations.ts";
import type { Position, State } from "../../../state/state.ts";
import { upgradeDir } from "../paths.ts";
import { finishSwitch, readStopReport, recordSwitch, writeNextState } from "./data.ts";
import type { SwitchListener } from "./listener.ts";
import { askPeer, connectToVoter, downloadState, findSwitchedVoter } from "./peers.ts";
import { findOpenSwitch, recordAttempt, recordGivingUp, type SwitchOrder } from "./records.ts";

const POLL_MS = 100;
/** Limits the questions that a voter gets and asks to 200 a second. */
const POLL_MS_PER_NODE = 5;
/** Time for the others to read why this node gives up. */
const FAILURE_LINGER_MS = 1_000;

export interface Participant {
  data: string;
  /** The format of the data directory. */
  format: number;
  identity: Identity;
  listener: SwitchListener;
  log: Logger;
}

/** The old state stays open until the node has switched, so that no old agent can run meanwhile. */
interface StoppedNode extends Participant {
  db: StateDb;
  report: StopReport;
}

export async function switchLevel(participant: Participant, order: SwitchOrder): Promise<void> {
  const { data, identity, log } = participant;
  await mkdir(upgradeDir(data), { recursive: true, mode: 0o700 });
  {
    await using db = await StateDb.open(join(data, "state"));
    const node = { ...participant, db, report: await readStopReport(data, db, identity) };
    await (order.kind === "switch" ? takePart(node, order.plan) : catchUp(node)).catch((thrown: unknown) => giveUp(node, thrown));
    await recordSwitch(data, identity);
  }
  participant.listener.update({ phase: "switched" });
  await finishSwitch(data, identity);
  log.info("switched to the new feature level");
}

async function takePart(node: StoppedNode, plan: SwitchPlan): Promise<void> {
  const { data, report, listener, identity } = node;
  listener.update({ switchId: plan.switchId });
  await listener.open(plan.nodes.map(({ id }) => id));
  await recordAttempt(data, { plan, report });
  listener.update({ report });
  const isVoter = plan.nodes.some(({ id, isVoter: votes }) => id === identity.nodeId && votes);
  const asked = plan.nodes.filter((one) => isVoter || one.isVoter);
  const others = asked.filter(({ id }) => id !== identity.nodeId);
  const clients = new Map(
    others.map(({ id, apiAddress }) => [id, createClient({ endpoints: [apiAddress], tls: identity.tls, serverName: id })]),
  );
  using _ = defer(() => clients.forEach((client) => client.close()));
  const startedMs = performance.now();

  /** Asks the others until `find` has a result. */
  const waitFor = async <T>(find: (round: SwitchRound) => T | null): Promise<T> => {
    for (; ; await sleep(Math.max(POLL_MS, POLL_MS_PER_NODE * plan.nodes.length))) {
      const seen = await askAll(clients, plan.switchId);
      const round = { nodes: asked, seen: seen.set(identity.nodeId, listener.status), elapsedMs: performance.now() - startedMs };
      const found = find(round);
      if (found !== null) return found;
      const reason = findReasonToGiveUp(round);
      if (reason !== null) throw switchError(reason);
    }
  };

  const reports = new Map<string, StopReport>();
  const base = await waitFor((round) => findBase(round, reports));
  const client = clients.get(base.sourceId);
  if (client !== undefined) await waitFor(({ seen }) => hasPhase(seen.get(base.sourceId), "prepared") || null);
  const { state, position } = await (client === undefined ? migrate(node, plan, base) : downloadState(client, GIVE_UP_MS));
  await writeNextState(data, state, position);
  await recordAttempt(data, { plan, report, baseTerm: base.term });
  listener.offer(state, position);
  listener.update({ phase: "prepared" });
  await waitFor((round) => maySwitch(round, isVoter) || null);
}

async function giveUp({ data, identity, listener }: StoppedNode, thrown: unknown): Promise<never> {
  const { message } = asRoostError(thrown);
  const reason = isExpected(thrown, "upgrade-failed") ? message : `${identity.name} failed: ${message}`;
  listener.update({ phase: "failed", reason });
  await sleep(FAILURE_LINGER_MS);
  await recordGivingUp(data, reason);
  throw thrown;
}

async function askAll(clients: ReadonlyMap<string, RpcClient>, switchId: string): Promise<Map<string, Observation>> {
  const answers = [...clients].map(async ([id, client]): Promise<[string, Observation]> => {
    const seen = await askPeer(client);
    return [id, typeof seen === "object" && seen.switchId !== switchId ? "old" : seen];
  });
  return new Map(await Promise.all(answers));
}

/** @param reports those of earlier rounds; a report never changes */
function findBase({ nodes, seen }: SwitchRound, reports: Map<string, StopReport>): SwitchBase | null {
  const voters = nodes.filter(({ isVoter }) => isVoter);
  for (const { id } of voters) {
    const one = seen.get(id);
    if (typeof one === "object" && one.report !== null) reports.set(id, one.report);
  }
  if (reports.size < voters.length) return null;
  const base = chooseBase([...reports.values()]);
  if ("problem" in base) throw switchError(base.problem);
  return base;
}

async function migrate(node: StoppedNode, { switchId }: SwitchPlan, base: SwitchBase): Promise<{ state: State; position: Position }> {
  const { index, term } = base;
  const { state, position } = await node.db.loadMigrated(node.format, node.identity.nodeId);
  beginLevel(state, { switchId, from: findLevelOfFormat(node.format), index, term, atMs: Date.now() });
  return { state, position: { index, term, membership: position.membership } };
}

/**
 * Once the new level has a commit, the old one can have none, and any node may follow. Before that, only a node that has taken part may, and only
 * if it has acknowledged nothing at the old level since.
 */
async function catchUp({ data, format, identity, db, report }: StoppedNode): Promise<void> {
  const { state: old } = await db.loadMigrated(format, identity.nodeId);
  const peers = [...old.nodes.values()].filter(({ id, state }) => id !== identity.nodeId && state !== "removed");
  const voter = await findSwitchedVoter(peers, identity.tls, {
    generation: old.cluster?.generation ?? 0,
    switchId: await findOpenSwitch(data, identity.nodeId, report),
  });
  if (voter === null) throw switchError("no voter that has switched is responding");
  using client = connectToVoter(voter, identity.tls);
  const { state, position } = await downloadState(client, GIVE_UP_MS);
  await writeNextState(data, state, position);
}

function switchError(reason: string): RoostError {
  return unavailable("upgrade-failed", reason);
}
