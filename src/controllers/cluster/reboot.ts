/** Drives a rolling reboot from step to step. Its progress is in the cluster row; a new leader only starts the timers again. */
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import type { RollingReboot } from "../../model/cluster/cluster.ts";
import { findRunningReboot, findStepObstacle, listAbsentVms, type Obstacle, toObstacle } from "../../model/cluster/reboot.ts";
import { assessDisruption } from "../../model/disruption/assess.ts";
import { applyConsent, type Cost, isObstacle } from "../../model/disruption/cost.ts";
import { formatText } from "../../model/messages/format.ts";
import { DEFAULT_DRAIN_PARALLEL, type Node } from "../../model/node/node.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import { planMigrations } from "../placement/migration-plan.ts";

/** A problem counts once it has lasted this long, and so does the health of a host that is back: reports from before its reboot are gone by then. */
export const SETTLE_MS = 10_000;

export function createRebootController(store: Store, { clock }: { clock: Clock }): Controller {
  const startStep = (key: string) => ({ key, beganMs: clock.monotonicMs(), outlook: "", sinceMs: 0, returned: new Set<string>() });
  let step = startStep("");

  /** A VM that cannot return stops the rolling reboot: the same would happen at every host, until a drain finds no capacity. */
  async function returnVms(reboot: RollingReboot, node: Node, propose: (command: Command) => Promise<unknown>): Promise<Obstacle | null> {
    const view = store.view();
    const moving = reboot.vmIds.flatMap((id) => view.vms.get(id) ?? []).filter(isMoving);
    const absent = listAbsentVms(view, reboot, node).filter((vm) => !moving.includes(vm));
    const failed = absent.filter(({ id }) => step.returned.has(id));
    const untried = absent.filter((vm) => !failed.includes(vm));
    const { moves, blocked } = planMigrations(
      view,
      untried.map(({ id }) => id),
      { seed: node.id, only: node.id },
    );
    const costs = [
      ...failed.map((vm) => toStray(vm, node, formatText(vm.reason))),
      ...blocked.map(({ vmId, reasons }) => toStray(view.vms.get(vmId)!, node, reasons.join("; "))),
    ];
    let free = DEFAULT_DRAIN_PARALLEL - moving.length;
    let isUnderWay = moving.length > 0;
    for (const move of moves) {
      const own = assessDisruption(view, { kind: "migrate-vm", vm: view.vms.get(move.vmId)!, target: node }, reboot.accepted);
      costs.push(...own);
      if (own.some(isObstacle) || free-- <= 0) continue;
      await propose({ type: "vm.migrate", ...move, why: `${node.name} has rebooted` });
      step.returned.add(move.vmId);
      isUnderWay = true;
    }
    if (isUnderWay) return { reason: `VMs are migrating back to ${node.name}`, isProblem: false };
    return toObstacle(applyConsent(costs, reboot.accepted));
  }

  return {
    name: "reboot-controller",
    duringReview: "waits",
    leaderOnly: true,
    isActive: () => findRunningReboot(store.view()) !== null,
    watches: ["cluster", "nodes"],
    resyncMs: 500,
    async reconcile({ term }) {
      const view = store.view();
      const { reboot, node } = findRunningReboot(view) ?? {};
      if (reboot === undefined || node === undefined) return;
      const { revision, limitMs } = reboot;
      if (step.key !== `${term} ${revision}`) step = startStep(`${term} ${revision}`);
      const propose = (command: Command): Promise<unknown> => store.propose(command, { actor: "rolling reboot", term });
      const refused = (thrown: unknown): Obstacle => ({ reason: asRoostError(thrown).message, isProblem: true });
      let obstacle = findStepObstacle(view, reboot, node);
      if (reboot.step === "return" && obstacle?.isProblem !== true)
        obstacle = (await returnVms(reboot, node, propose).catch(refused)) ?? obstacle;
      const nowMs = clock.monotonicMs();
      const hasSettled = (outlook: string): boolean => {
        if (outlook !== step.outlook) Object.assign(step, { outlook, sinceMs: nowMs });
        return nowMs - step.sinceMs >= SETTLE_MS;
      };
      const end = (problem: string): Promise<unknown> => propose({ type: "cluster.reboot-step", revision, problem });
      // The next step may be refused too, such as a drain without another node that is ready.
      if (obstacle === null && (reboot.step !== "recover" || hasSettled("fine"))) obstacle = await end("").then(() => null, refused);
      if (obstacle === null) return;
      if (hasSettled(obstacle.isProblem ? "problem" : "delay") && obstacle.isProblem) await end(obstacle.reason);
      else if (nowMs - step.beganMs >= limitMs) await end(`after ${formatDuration(limitMs)}, ${obstacle.reason}`);
    },
  };
}

function isMoving({ state, migration }: Vm): boolean {
  return state === "migrating" || migration !== undefined;
}

/** A VM that is starting, or whose disks are being moved, may be able to migrate soon. */
function toStray(vm: Vm, node: Node, why: string): Cost {
  const isBusy = vm.state === "prolog" || vm.state === "boot" || (vm.diskMove ?? vm.reservedDefinition) !== undefined;
  const effect = `stay on another node, because it could not migrate back to ${node.name}: ${why}`;
  return { cause: "no-return", status: isBusy ? "waiting" : "refused", subject: vm.definition.name, effect };
}
