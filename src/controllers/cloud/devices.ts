/** Keeps a cloud's own network devices in line with the state. As on a host, this is their only writer, and a device job waits for it. */
import { SerialQueue } from "../../base/async/concurrency.ts";
import { asRoostError } from "../../base/errors.ts";
import type { DeviceReport } from "../../cloud/driver.ts";
import { CLOUD_TRAITS, listCloudVms } from "../../model/cloud/cloud.ts";
import { computeVmDevices, type VmDevices } from "../../model/cloud/devices.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { type CloudSession, POLL_MS } from "./session.ts";

const RETRY_MS = 5_000;
/** Only changes made outside the cluster have to wait this long. */
const REPAIR_MS = 600_000;
const FAILURES_TO_REPORT = 3;
const MAX_PROBLEM_LENGTH = 300;
const MAX_RESOURCES = 1_000;

export class DeviceReconciler {
  readonly #session: CloudSession;
  readonly #queue = new SerialQueue();
  #next: Promise<DeviceReport> | null = null;
  /** What the last pass was given. */
  #key = "";
  #checkedAtMs = -Infinity;
  #dueAtMs = -Infinity;
  #retries = 0;

  constructor(session: CloudSession) {
    this.#session = session;
  }

  /** Starts a pass in the background if something has changed, or one is due. */
  tick(): void {
    const { cloud, effects } = this.#session;
    const nowMs = effects.clock.monotonicMs();
    if (!CLOUD_TRAITS[cloud.driver].devices || nowMs - this.#checkedAtMs < POLL_MS) return;
    this.#checkedAtMs = nowMs;
    if (nowMs < this.#dueAtMs && (cloud.devices === undefined || toKey(this.#listWanted()) === this.#key)) return;
    this.sync().catch((thrown: unknown) =>
      effects.log.info("failed to update a cloud's devices", { reason: asRoostError(thrown).message }),
    );
  }

  /** A pass that starts after this call. All callers that are waiting share it. */
  sync(): Promise<DeviceReport> {
    return (this.#next ??= this.#queue.run(async () => {
      const wanted = this.#listWanted();
      [this.#next, this.#key, this.#dueAtMs] = [null, toKey(wanted), Infinity];
      const mayRelease = mayDelete(this.#session.effects.store.view().cluster, "unused cloud addresses");
      let report: DeviceReport;
      try {
        const driver = await this.#session.getDriver();
        report = (await driver.syncDevices?.(wanted, { mayRelease })) ?? { resources: [], failures: [], isSettled: true };
      } catch (thrown) {
        await this.#record(null, asRoostError(thrown).message);
        throw thrown;
      }
      await this.#record(report, report.failures[0]?.error.message ?? null);
      return report;
    }));
  }

  #listWanted(): VmDevices[] {
    const { cloud, effects } = this.#session;
    const view = effects.store.view();
    return listCloudVms(view, cloud.id).flatMap((vm) => (vm.instance.id === undefined ? [] : computeVmDevices(view, cloud, vm)));
  }

  async #record(report: DeviceReport | null, failure: string | null): Promise<void> {
    const { cloud, effects } = this.#session;
    this.#retries = failure === null && report?.isSettled === true ? 0 : this.#retries + 1;
    this.#dueAtMs = effects.clock.monotonicMs() + Math.min(REPAIR_MS, this.#retries === 0 ? Infinity : RETRY_MS * this.#retries);
    const row = effects.store.view().clouds.get(cloud.id);
    const before = { resources: row?.resources ?? [], problem: row?.deviceProblem ?? null };
    const lasting = this.#retries >= FAILURES_TO_REPORT ? failure?.slice(0, MAX_PROBLEM_LENGTH) : null;
    const status = {
      resources: report?.resources.toSorted().slice(0, MAX_RESOURCES) ?? before.resources,
      problem: failure === null ? null : (before.problem ?? lasting ?? null),
    };
    if (this.#session.isOpen && !isDeepEqual(status, before))
      await this.#session.propose({ type: "cloud.report-devices", cloudId: cloud.id, ...status });
  }
}

/** VMs without devices come and go without causing any requests. */
function toKey(wanted: readonly VmDevices[]): string {
  return JSON.stringify(wanted.filter(({ ingress, hasAddress, balancers }) => hasAddress || ingress.length + balancers.length > 0));
}
