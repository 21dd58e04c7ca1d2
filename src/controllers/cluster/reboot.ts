/** Drives a rolling reboot from step to step. Its progress is in the cluster row; a new leader only starts the timers again. */
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import type { RollingReboot } from "../../model/cluster/cluster.ts";
import { findRunningReboot, findStepObstacle, type Obstacle } from "../../model/cluster/reboot.ts";
import { formatText } from "../../model/messages/format.ts";
import { DEFAULT_DRAIN_PARALLEL, type Node } from "../../model/node/node.ts";
import type { Command } from "../../state/commands.ts";
import { planMigrations } from "../placement/migration-plan.ts";

/** A problem counts once it has lasted this long, and so does the health of a host that is back: reports from before its reboot are gone by then. */
export const SETTLE_MS = 10_000;

export function createRebootController(store: Store, { clock }: { clock: Clock }): Controller {
  const startStep = (key: string) => ({ key, beganMs: clock.monotonicMs(), outlook: "", sinceMs: 0, returned: new Set<string>() });
  let step = startStep("");

  /** A VM for which the node is no longer suitable stays where it is. */
  async function returnVms(
    { vmIds }: RollingReboot,
    node: Node,
    propose: (command: Command) => Promise<unknown>,
  ): Promise<Obstacle | null> {
    const view = store.view();
    const vms = vmIds.flatMap((id) => view.vms.get(id) ?? []);
    const moving = vms.filter(({ state, migration }) => state === "migrating" || migration !== undefined);
    const away = vms.filter((vm) => vm.claim !== null && vm.claim.nodeId !== node.id && !moving.includes(vm));
    const failed = away.find(({ id }) => step.returned.has(id));
    if (failed !== undefined)
      return { reason: `${failed.definition.name} could not migrate back to ${node.name}: ${formatText(failed.reason)}`, isProblem: true };
    const ids = away.map(({ id }) => id);
    const { moves } = planMigrations(view, ids, { seed: node.id, only: node.id });
    for (const move of moves.slice(0, Math.max(0, DEFAULT_DRAIN_PARALLEL - moving.length))) {
      await propose({ type: "vm.migrate", ...move, why: `${node.name} has rebooted` });
      step.returned.add(move.vmId);
    }
    return moves.length + moving.length === 0 ? null : { reason: `VMs are migrating back to ${node.name}`, isProblem: false };
  }

  return {
    name: "reboot-controller",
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
