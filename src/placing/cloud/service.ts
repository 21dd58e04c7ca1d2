/** The leader serves all clouds: it runs their jobs and watches their instances (docs/design/055-clouds.md). */
import type { LeaderService } from "../../cluster/leadership.ts";
import { isDispatched } from "../../model/task/task.ts";
import { CloudJob } from "./jobs.ts";
import { CloudMonitor } from "./monitor.ts";
import { type CloudEffects, CloudSession, POLL_MS } from "./session.ts";

export class CloudService implements LeaderService {
  readonly name = "clouds";
  readonly onChange = true;
  readonly intervalMs = POLL_MS;
  readonly #effects: CloudEffects;
  /** By cloud id. */
  readonly #served = new Map<string, { session: CloudSession; monitor: CloudMonitor }>();
  /** The VMs with a job in progress. A cancelled job may still be waiting for a response, and the next one must not overtake it. */
  readonly #busy = new Set<string>();
  readonly #unsubscribe: () => void;

  constructor(effects: CloudEffects) {
    this.#effects = effects;
    this.#unsubscribe = effects.store.subscribe(() => this.#closeStale());
  }

  async run(term: number): Promise<void> {
    this.#closeStale();
    for (const cloud of this.#effects.store.view().clouds.values()) {
      let served = this.#served.get(cloud.id);
      if (served === undefined) {
        const session = new CloudSession(cloud, term, this.#effects);
        this.#served.set(cloud.id, (served = { session, monitor: new CloudMonitor(session) }));
      }
      served.monitor.tick();
      this.#startJobs(served.session);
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

  #startJobs(session: CloudSession): void {
    if (!session.isOpen) return;
    const view = this.#effects.store.view();
    for (const taskId of view.tasksByNode.get(session.cloud.id) ?? []) {
      const task = view.tasks.get(taskId);
      const job = task?.jobs.find((one) => isDispatched(one) && one.nodeId === session.cloud.id);
      if (task === undefined || job === undefined || this.#busy.has(task.object.id)) continue;
      this.#busy.add(task.object.id);
      void new CloudJob(session, task, job).run().finally(() => {
        this.#busy.delete(task.object.id);
        this.#startJobs(session);
      });
    }
  }

  #closeStale(): void {
    for (const [id, { session }] of this.#served) {
      if (session.isOpen && this.#effects.store.view().clouds.get(id)?.revision === session.cloud.revision) continue;
      this.#served.delete(id);
      void session.close();
    }
  }
}
