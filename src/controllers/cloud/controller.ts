/** The leader serves all clouds: it runs their jobs and watches their instances (docs/design/clouds.md). */
import { runInBackground } from "../../base/failures.ts";
import type { Controller, Run } from "../../cluster/controller.ts";
import { isDispatched } from "../../model/task/task.ts";
import { DeviceReconciler } from "./devices.ts";
import { CloudJob } from "./jobs.ts";
import { CloudMonitor } from "./monitor.ts";
import { type CloudEffects, CloudSession, POLL_MS } from "./session.ts";

interface ServedCloud {
  session: CloudSession;
  monitor: CloudMonitor;
  devices: DeviceReconciler;
}

export class CloudController implements Controller {
  readonly name = "clouds";
  readonly duringReview = "waits";
  readonly leaderOnly = true;
  readonly watches = "all";
  readonly resyncMs = POLL_MS;
  readonly #effects: CloudEffects;
  /** By cloud id. */
  readonly #served = new Map<string, ServedCloud>();
  /** The VMs with a job in progress. A cancelled job may still be waiting for a response, and the next one must not overtake it. */
  readonly #busy = new Set<string>();
  readonly #unsubscribe: () => void;

  constructor(effects: CloudEffects) {
    this.#effects = effects;
    this.#unsubscribe = effects.store.subscribe(() => this.#closeStale());
  }

  reconcile({ term }: Run): void {
    this.#closeStale();
    for (const cloud of this.#effects.store.view().clouds.values()) {
      let served = this.#served.get(cloud.id);
      if (served === undefined) {
        const session = new CloudSession(cloud, term, this.#effects);
        this.#served.set(cloud.id, (served = { session, monitor: new CloudMonitor(session), devices: new DeviceReconciler(session) }));
      }
      served.monitor.tick();
      served.devices.tick();
      this.#startJobs(served);
    }
  }

  /** Empty if this node is not serving the cloud, or the cloud does not report it. */
  async readCpuLoad(cloudId: string, instanceIds: readonly string[]): Promise<Map<string, number>> {
    const driver = await this.#served.get(cloudId)?.session.getDriver();
    return (await driver?.readCpuLoad?.(instanceIds)) ?? new Map();
  }

  async stop(): Promise<void> {
    this.#unsubscribe();
    await Promise.all([...this.#served.values()].map(({ session }) => session.close()));
  }

  #startJobs(served: ServedCloud): void {
    const { session, devices } = served;
    if (!session.isOpen) return;
    const view = this.#effects.store.view();
    for (const taskId of view.tasksByNode.get(session.cloud.id) ?? []) {
      const task = view.tasks.get(taskId);
      const job = task?.jobs.find((one) => isDispatched(one) && one.nodeId === session.cloud.id);
      if (task === undefined || job === undefined || this.#busy.has(task.object.id)) continue;
      this.#busy.add(task.object.id);
      const done = new CloudJob(session, devices, task, job).run().finally(() => {
        this.#busy.delete(task.object.id);
        this.#startJobs(served);
      });
      runInBackground("running a cloud job", done);
    }
  }

  #closeStale(): void {
    for (const [id, { session }] of this.#served) {
      if (session.isOpen && this.#effects.store.view().clouds.get(id)?.revision === session.cloud.revision) continue;
      this.#served.delete(id);
      runInBackground("closing a cloud session", session.close());
    }
  }
}
