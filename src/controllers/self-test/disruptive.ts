/** The disruptive self-test: a drained node hangs with a canary on it (agent/self-test/hang.ts). */
import { delay } from "../../base/clock.ts";
import { RoostError, unavailable } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { formatDuration, MINUTE_MS } from "../../base/units.ts";
import { checkExpirable } from "../../model/ha/proof.ts";
import { hasPool } from "../../model/node/choose.ts";
import type { Node } from "../../model/node/node.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { findStorageNode } from "../../model/pool/backing.ts";
import { Canary, importGuest } from "./canary.ts";
import { checkCanaryHost, listTestedPools } from "./guests.ts";
import { fail, skip, STEP_TIMEOUT_MS, type TestRun, type Verdict } from "./run.ts";
import type { Hang__Output } from "../../gen/roost/v1/internal.ts";
import { nodeName } from "../../model/node/name.ts";

/** Servers take their time to boot. */
const REBOOT_TIMEOUT_MS = 20 * MINUTE_MS;
const POLL_MS = 500;
/** A guardian acts at most one pet early. Anything much earlier had another cause. */
const EARLIEST_RESET_MS = -1_000;

export async function checkDisruption(run: TestRun, node: Node): Promise<void> {
  const { store, clock } = run.deps;
  const pools = listTestedPools(store.view()).filter((one) => hasPool(node, one.id) && findStorageNode(store.view(), one)?.id !== node.id);
  const [pool] = pools;
  const canary = new Canary(run, node, pool?.name ?? "");
  let seed = 0;
  const hasBooted = await run.check({ check: "boot", node, pool: canary.pool }, async () => {
    const obstacle = checkCanaryHost(node);
    if (obstacle !== null) return fail(obstacle);
    if (pool === undefined) return fail("no pool is available on the node", "see `roost pool list`");
    await importGuest(run, pools);
    await canary.boot({ network: null, isHa: true });
    seed = await canary.write();
    return "the guest wrote to its disk";
  });
  if (!hasBooted) return;
  const startedAtMs = clock.wallMs();
  let failover: Promise<boolean> | undefined;
  await run.check({ check: "watchdog", node }, async () => {
    const readHang = await requestHang(run, node);
    const obstacle = pool?.shared === true ? checkExpirable(node) : "there is no shared pool";
    failover = run.check({ check: "failover", node }, () => (obstacle === null ? checkFailover(run, canary, seed) : skip(obstacle)));
    const hang = await poll(run, `waiting for ${node.name} to come back`, REBOOT_TIMEOUT_MS, readHang);
    const view = store.view();
    const wasFenced = (view.fencing.get(node.id)?.attempt?.beganAtMs ?? 0) >= startedAtMs;
    const { verdict, lateMs } = judgeHang(hang, getSettings(view)["ha.marginMs"], wasFenced);
    if (lateMs !== undefined) await run.propose({ type: "self-test.judge-guardian", nodeId: node.id, lateMs });
    return verdict;
  });
  await failover;
}

/** Returns a function that reads the node's record, which returns nothing until the node is back. */
export async function requestHang(run: Pick<TestRun, "probe">, node: Node): Promise<() => Promise<Hang__Output | undefined>> {
  // A busy node may hang before its response has left. Only its record then says whether it did.
  const response = await run.probe(node, { probe: "hang" }).catch(ignore(["unavailable", "timeout"]));
  return async () => {
    const reading = await run.probe(node, { probe: "read-hang" }).catch(ignore("RoostError"));
    if (response === undefined && reading?.hang === null)
      throw unavailable("unreachable", `the request to hang did not reach ${node.name}`, "repeat the test");
    return reading?.hang ?? undefined;
  };
}

/** A test that ends early has not read its node's record, which may prove that the guardian is late. @throws while the node is down */
export async function collectHang(run: TestRun): Promise<void> {
  const view = run.deps.store.view();
  const node = view.nodes.get(run.test.disruptiveNodeId ?? "");
  if (node === undefined || node.state === "removed" || node.guardianLateMs !== undefined) return;
  const { lateMs = 0 } = (await run.probe(node, { probe: "read-hang" })).hang ?? {};
  if (lateMs > getSettings(view)["ha.marginMs"]) await run.propose({ type: "self-test.judge-guardian", nodeId: node.id, lateMs });
}

/** @returns `lateMs` is null if the guardian was on time, and absent if the test has proved nothing about it. */
export function judgeHang(hang: Hang__Output, marginMs: number, wasFenced: boolean): { verdict: Verdict; lateMs?: number | null } {
  const { wasReset, lateMs, uncertaintyMs } = hang;
  const allowed = `ha.marginMs allows ${formatDuration(marginMs)}`;
  if (lateMs > marginMs) {
    const what = wasReset ? "the host was reset" : "the host was still running";
    const message = `${what} ${formatDuration(lateMs)} after its guardian was due; ${allowed}. Its guardian no longer counts as a proof`;
    return { verdict: fail(message, "repair the watchdog and repeat this test, or add a fence device; see `roost docs fencing`"), lateMs };
  }
  if (wasFenced) return { verdict: fail("a fence device was used, so the guardian was not tested", "repeat the test") };
  if (!wasReset || lateMs < EARLIEST_RESET_MS)
    return { verdict: fail("something else ended the hang before the guardian was due", "repeat the test") };
  const when = `${formatDuration(Math.abs(lateMs))} ${lateMs > 0 ? "after" : "before"} its guardian was due`;
  const message = `the host last ran ${when}, and was reset within ${formatDuration(uncertaintyMs)}; ${allowed}`;
  if (lateMs + uncertaintyMs <= marginMs) return { verdict: message, lateMs: null };
  return { verdict: fail(message, "the system disk was too slow for an exact measurement; repeat the test") };
}

export async function checkFailover(run: TestRun, canary: Canary, seed: number): Promise<Verdict> {
  const generation = canary.row?.generation;
  const findOutcome = () => {
    const { row } = canary;
    const { runningMs = null, lastHeartbeatMs = 0, toNodeId = null } = row?.failover ?? {};
    if (runningMs !== null) return { tookMs: runningMs - lastHeartbeatMs, to: nodeName(run.deps.store.view(), toNodeId ?? "") };
    const hasRestarted = row?.state === "running" && row.generation !== generation;
    return hasRestarted && row.history.every(({ state }) => state !== "recovering") ? "restarted" : undefined;
  };
  const outcome = await poll(run, "waiting for the canary to fail over", STEP_TIMEOUT_MS, findOutcome);
  if (outcome === "restarted") return skip(`${canary.node.name} was back before its claims expired, so there was no failover`);
  await canary.verify(seed, "after its failover");
  const { tookMs, to } = outcome;
  return `the canary was running on ${to} ${(tookMs / 1_000).toFixed(1)}s after the last heartbeat, with its data`;
}

async function poll<T>(
  { deps, signal }: TestRun,
  what: string,
  afterMs: number,
  look: () => Promise<T | undefined> | T | undefined,
): Promise<T> {
  for (const endMs = deps.clock.monotonicMs() + afterMs; deps.clock.monotonicMs() < endMs; await delay(deps.clock, POLL_MS, signal)) {
    signal.throwIfAborted();
    const found = await look();
    if (found !== undefined) return found;
  }
  throw new RoostError({ kind: "timeout", what, afterMs });
}
