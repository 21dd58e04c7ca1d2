/** Compares a cloud's instances with the state, to notice what happens there without a job. */
import { asRoostError } from "../../base/errors.ts";
import type { Instance } from "../../cloud/driver.ts";
import {
  CLOUD_TRAITS,
  type CloudVm,
  formatLaunchKey,
  isStoppedInCloud,
  listCloudVms,
  MAX_UNWANTED,
  parseInstanceUuid,
} from "../../model/cloud/cloud.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { CloudSession } from "./session.ts";
import type { View } from "../../model/view.ts";
import { isGrantedBeforeRecovery } from "../../model/cluster/cluster.ts";

/** The time between listings. Without VMs, only strays can turn up. */
const INTERVALS_MS = { busy: 5_000, idle: 60_000 };
/** How many listings in a row must agree. A single one may lag behind, and a new instance may be absent for minutes. */
const CONFIRMATIONS = { problem: 3, change: 2, missing: 60 };
const MAX_PROBLEM_LENGTH = 300;

export class CloudMonitor {
  readonly #session: CloudSession;
  /** In how many listings in a row each discrepancy was seen. */
  #streaks = new Map<string, number>();
  #previous = new Map<string, number>();
  #failures = 0;
  #lastMs = -Infinity;
  #isRunning = false;
  /** As of the last listing. A stopped instance can be started from outside. */
  #hasVms = false;

  constructor(session: CloudSession) {
    this.#session = session;
  }

  /** Lists the instances in the background if that is due, so that a slow cloud delays no other. */
  tick(): void {
    const { cloud, effects } = this.#session;
    const isBusy = this.#failures + this.#streaks.size > 0 || this.#hasVms || effects.store.view().claimsByNode.has(cloud.id);
    if (this.#isRunning || effects.clock.monotonicMs() - this.#lastMs < INTERVALS_MS[isBusy ? "busy" : "idle"]) return;
    this.#isRunning = true;
    void this.#poll()
      .catch((thrown: unknown) => effects.log.info("failed to reconcile a cloud; will retry", { reason: asRoostError(thrown).message }))
      .finally(() => {
        this.#isRunning = false;
        this.#lastMs = effects.clock.monotonicMs();
      });
  }

  async #poll(): Promise<void> {
    const { cloud, effects } = this.#session;
    const instances = await this.#session.list().catch((thrown: unknown) => asRoostError(thrown));
    const view = effects.store.view();
    const row = view.clouds.get(cloud.id);
    if (row === undefined || !this.#session.isOpen) return;
    const before = { problem: row.problem ?? null, strays: row.strays ?? [], missing: row.missing ?? [] };
    const status = { ...before };
    const actions: (() => Promise<unknown>)[] = [];
    if (Array.isArray(instances)) {
      this.#failures = 0;
      [this.#previous, this.#streaks] = [this.#streaks, new Map()];
      const vms = listCloudVms(view, cloud.id);
      this.#hasVms = vms.length > 0;
      const byId = new Map(instances.map((instance) => [instance.id, instance]));
      const strays = listStrays(view, instances).filter(({ id }) => this.#confirm(`stray ${id}`, "change", before.strays.includes(id)));
      const isMissing = ({ id, instance }: CloudVm): boolean =>
        instance.id !== undefined && !byId.has(instance.id) && this.#confirm(`missing ${id}`, "missing", before.missing.includes(id));
      status.problem = null;
      status.strays = strays
        .map(({ id }) => id)
        .toSorted()
        .slice(0, MAX_UNWANTED);
      status.missing = vms.filter(isMissing).map(({ id }) => id);
      for (const vm of vms) actions.push(() => this.#reconcile(vm, byId.get(vm.instance.id ?? "")));
      for (const stray of strays) actions.push(() => this.#dispose(stray, row.unwanted ?? []));
    } else if (++this.#failures >= CONFIRMATIONS.problem || instances.fault.kind === "denied") {
      // The first message stays, because the next ones may differ only in a request id.
      status.problem ??= instances.message.slice(0, MAX_PROBLEM_LENGTH);
    }
    if (!isDeepEqual(status, before)) actions.push(() => this.#session.propose({ type: "cloud.report", cloudId: cloud.id, ...status }));
    const failure = (await Promise.allSettled(actions.map((act) => act()))).find(({ status: result }) => result === "rejected");
    if (failure?.status === "rejected") throw failure.reason;
  }

  async #dispose(stray: Instance, unwanted: readonly string[]): Promise<void> {
    const isNamed = unwanted.includes(stray.id);
    if (!isNamed && !unwanted.includes(formatLaunchKey(stray))) return;
    const state = await this.#session.terminate(stray.id, { by: isNamed ? "user" : "cleanup" });
    if (state === "refused" && stray.state === "running") await (await this.#session.getDriver()).stop(stray.id, "force");
  }

  async #reconcile(vm: CloudVm, instance: Instance | undefined): Promise<void> {
    const session = this.#session;
    const { claim, generation, state } = vm;
    // Otherwise a job is watching the instance.
    if (instance === undefined || vm.desired.deleted || (claim !== null && state !== "running")) return;
    if (instance.state === "terminated") return await session.observe(vm, { kind: "terminated" });
    const isWrong = instance.state === (claim === null ? "running" : "stopped");
    if (!isWrong) return await session.record(vm, instance);
    if (!this.#confirm(`${instance.id} ${generation} ${instance.state}`, "change")) return;
    if (claim !== null) return await session.observe(vm, { kind: "stopped", claimGeneration: generation });
    const { hypervisor, restarts } = CLOUD_TRAITS[session.cloud.driver];
    const mayHaveLostStart = isGrantedBeforeRecovery(generation, session.effects.store.view().cluster!.generation);
    if (hypervisor || mayHaveLostStart || (restarts && isStoppedInCloud(vm)))
      return await session.observe(vm, { kind: "started", vmGeneration: generation });
    // As on a host, nothing may run without a claim. It would also cost more than the cap allows.
    await (await session.getDriver()).stop(instance.id, "graceful");
  }

  /** @param isKnown an earlier leader has already confirmed it */
  #confirm(key: string, kind: keyof typeof CONFIRMATIONS, isKnown = false): boolean {
    const streak = (this.#previous.get(key) ?? 0) + 1;
    this.#streaks.set(key, streak);
    return isKnown || streak >= CONFIRMATIONS[kind];
  }
}

/** Two clouds may show the same instances, as a vCenter and one of its hosts do. And an instance that is registered again gets a new id. */
function listStrays({ vms }: View, instances: readonly Instance[]): Instance[] {
  const owned = new Set(
    [...vms.values()].flatMap(({ id, instance }) =>
      instance === undefined
        ? []
        : [parseInstanceUuid(instance.id) ?? instance.id, formatLaunchKey({ vmId: id, generation: instance.generation })],
    ),
  );
  return instances.filter(
    (one) =>
      !["terminating", "terminated"].includes(one.state) &&
      !owned.has(parseInstanceUuid(one.id) ?? one.id) &&
      !owned.has(formatLaunchKey(one)),
  );
}
