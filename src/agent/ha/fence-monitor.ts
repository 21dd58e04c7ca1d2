/** Tests fence devices periodically, so that the HA verdict does not rely on a broken one. It only reads their power state. */
import { delay } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Controller } from "../../cluster/controller.ts";
import { readPowerState } from "../../fencing/driver.ts";
import { describeWrongMachine, type FenceDevice, type FenceFailure, FENCING_LIMITS, type Fencing } from "../../model/ha/fencing.ts";
import { listNodes } from "../../model/node/choose.ts";
import { nodeName } from "../../model/node/name.ts";
import { isResponsive } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import type { FenceExecutorDeps } from "./fence-executor.ts";

/** A BMC may lock its account after several failed logins in a short time. */
const INTERVAL_MS = 300_000;
/** A BMC drops a request now and then, and a host that has just lost power still counts as responding for some seconds. */
const CONFIRM_AFTER_MS = 30_000;
const READ_TIMEOUT_MS = 10_000;

type Deps = Omit<FenceExecutorDeps, "log">;

export function createFenceMonitor(deps: Deps): Controller<Fencing> {
  const { store, clock } = deps;
  /** By node, monotonic. The oldest test goes first, so that slow devices cannot keep others from being tested. */
  const testedAtMs = new Map<string, number>();
  return {
    name: "fence-monitor",
    isActive: () => store.view().fencing.size > 0,
    watches: ["fencing", "nodes"],
    resyncMs: INTERVAL_MS,
    // Several nodes may share a PDU that allows only one session.
    concurrency: 1,
    retryMs: { first: CONFIRM_AFTER_MS, max: INTERVAL_MS },
    // Each query has its own timeout.
    deadlineMs: Infinity,
    select: () =>
      listAssigned(store.view(), deps.nodeId)
        .toSorted((a, b) => (testedAtMs.get(a.nodeId) ?? 0) - (testedAtMs.get(b.nodeId) ?? 0))
        .map((fencing) => [fencing.nodeId, fencing] as const),
    async reconcile({ signal }, fencing) {
      const { nodeId, revision, failures: known = [] } = fencing;
      testedAtMs.set(nodeId, clock.monotonicMs());
      let failures = await testDevices(deps, fencing, signal);
      if (!failures.every(isAmong(known))) {
        await delay(clock, CONFIRM_AFTER_MS, signal);
        failures = keepConfirmed(failures, await testDevices(deps, fencing, signal));
      }
      // Only a report that the power is on shows that a device controls the right machine after all.
      failures = failures.map((failure) => known.find((old) => old.isWrongMachine && old.device === failure.device) ?? failure);
      if (failures.length !== known.length || !failures.every(isAmong(known)))
        await store.propose({ type: "fencing.tested", nodeId, revision, failures }, { actor: `node:${deps.nodeId}` });
      return { afterMs: INTERVAL_MS };
    },
  };
}

/** Only voters can read the passwords. A node never fences itself, and often cannot reach its own BMC. A witness may be at another site. */
function listAssigned({ nodes, fencing }: View, testerId: string): Fencing[] {
  const voters = listNodes(nodes.values(), { state: "responsive", role: "voter", rank: ({ witness }) => [witness === true] });
  return [...fencing.values()].filter(({ nodeId }) => {
    const node = nodes.get(nodeId);
    return node !== undefined && isResponsive(node) && voters.find(({ id }) => id !== nodeId)?.id === testerId;
  });
}

/** Ignores the reasons, because fence agents put the time into them. */
function isAmong(failures: readonly FenceFailure[]): (failure: FenceFailure) => boolean {
  return ({ device, isWrongMachine }) => failures.some((other) => other.device === device && other.isWrongMachine === isWrongMachine);
}

/** The devices that have failed both tests. One controls the wrong machine only if both say so. */
function keepConfirmed(first: readonly FenceFailure[], second: readonly FenceFailure[]): FenceFailure[] {
  return second.flatMap((later) => {
    const earlier = first.find(({ device }) => device === later.device);
    if (earlier === undefined) return [];
    return later.isWrongMachine ? earlier : later;
  });
}

async function testDevices(deps: Deps, { nodeId, devices }: Fencing, signal: AbortSignal): Promise<FenceFailure[]> {
  // Without quorum, a node that is off would still count as responding.
  const view = await deps.store.read({ timeoutMs: READ_TIMEOUT_MS });
  const failures: FenceFailure[] = [];
  const addFailure = ({ name }: FenceDevice, problem: string, isWrongMachine: boolean): void => {
    const reason = `tested from ${nodeName(view, deps.nodeId)}: ${problem}`.slice(0, FENCING_LIMITS.stepLength).toWellFormed();
    failures.push({ device: name, reason, isWrongMachine });
  };
  for (const device of devices) {
    signal.throwIfAborted();
    try {
      const power = await readPowerState(await deps.open(nodeId, device), device.timeoutMs, deps.clock, signal);
      if (power === "off") addFailure(device, describeWrongMachine(nodeName(view, nodeId)), true);
    } catch (error) {
      addFailure(device, asRoostError(error).message, false);
    }
  }
  signal.throwIfAborted();
  return failures;
}
