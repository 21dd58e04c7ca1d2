/**
 * Judges the review that follows a restore or a recovery (docs/design/recovery.md). The disks never go back in time, so the world is the state as
 * it was just before. It uses neither the records nor the product's comparison.
 *
 * 1. Until the review ends, nothing happens outside the state, except that unchanged VMs start.
 * 2. A guest reads its latest word, or does not start. The data model checks that.
 * 3. A VM that was off stays off.
 * 4. Afterwards, every volume has its content, its vdc and its VM.
 * 5. No number is used twice.
 */
import { isDeepStrictEqual } from "node:util";
import { EXIT } from "../../../src/cli/exit.ts";
import { getVdcName } from "../../../src/model/access/vdc.ts";
import { listUnsearchedPlaces } from "../../../src/model/recovery/places.ts";
import type { Task } from "../../../src/model/task/task.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { type Volume, volumeReference } from "../../../src/model/volume/volume.ts";
import { listGuestVolumes } from "../data-model.ts";
import { TENANTS } from "../invariants.ts";
import type { Run } from "../run.ts";
import { HOME, NODES } from "../testbed.ts";
import { RETURN_LIMIT_MS } from "./support.ts";

const FINISH = "recovery finish --without-firewalls --yes";
const POLL_MS = 1_000;
const HARMLESS_TASKS: ReadonlySet<Task["action"]> = new Set(["deploy", "recover", "scan-backups"]);
const LASTING_ROLES: ReadonlySet<Volume["role"]["kind"]> = new Set(["disk", "standalone", "imported", "snapshot", "copy"]);

export class ReviewJudge {
  readonly #run: Run;
  readonly #vms: ReadonlyMap<string, Vm>;
  /** By VM. */
  readonly #disks: ReadonlyMap<string, string[]>;
  readonly #volumes: readonly Volume[];
  readonly #files: readonly string[];
  readonly #nextVmNumber: number;
  /** That of the first task since the recovery. */
  #firstTaskNumber = Infinity;

  /** Call it just before the hosts lose power. */
  constructor(run: Run) {
    const { view, model } = (this.#run = run);
    const isLasting = ({ id, state, role, vmId }: Volume): boolean =>
      state === "ready" && LASTING_ROLES.has(role.kind) && model.hasData(id) && view.vms.get(vmId ?? "")?.restoreTest === undefined;
    this.#vms = new Map(view.vms);
    this.#disks = new Map(view.vms.keys().map((id) => [id, this.#listDisks(id)]));
    this.#volumes = [...view.volumes.values()].filter(isLasting);
    this.#files = this.#listFiles();
    this.#nextVmNumber = view.cluster!.nextVmNumber;
    model.isRewound = true;
  }

  /** Call it after the offline command, before an agent starts. */
  noteRecovery(): void {
    this.#firstTaskNumber = this.#run.view.cluster!.nextTaskNumber;
  }

  /** Call it once all nodes have rejoined. It lets some time pass, and then ends the review as an admin would. */
  async review(durationMs: number): Promise<void> {
    const run = this.#run;
    const { view } = run;
    const review = view.review.get("self");
    if (review?.cause === "restore") {
      const [tenant] = TENANTS;
      if ((await run.roost(`vm list --context=${HOME}/${tenant}.yaml`)).code === EXIT.ok)
        run.fail(`recovery: the token of ${tenant} works during the review`);
    }
    for (let waitedMs = 0; view.review.size > 0 && waitedMs < durationMs && run.violation === null; waitedMs += POLL_MS) {
      this.#checkNothingHappens();
      await run.testbed.runUntil(() => view.review.size === 0, POLL_MS);
    }
    if (!(await run.waitUntil(() => listUnsearchedPlaces(view).length === 0, RETURN_LIMIT_MS)))
      run.fail("stuck: the records of a pool are never compared");
    const files = this.#listFiles();
    for (const file of this.#files) if (!files.includes(file)) run.fail(`recovery: ${file} was deleted during the review`);
    const { out } = await run.roost("recovery show");
    // A cloud's claim outlasts the recovery, also if the VM has moved home since the state was saved.
    const claimed = Array.from(out.matchAll(/VM (\S+) may be running on \S+; stop it first/g), ([, name]) => name);
    if (claimed.length > 0) await run.roost(FINISH);
    for (const name of claimed) await run.require(`vm stop ${name} --force --wait --yes`);
    await run.require(FINISH);
    for (const name of claimed) await run.require(`vm start ${name} --yes`);
    // An instance has no record, so only its cloud can say that it was stopped. That is asked once the review has ended.
    const isAsBefore = ({ id, instance, desired }: Vm): boolean =>
      instance === undefined || desired.power === "off" || this.#vms.get(id)?.desired.power === "on";
    await run.waitUntil(() => view.vms.values().every(isAsBefore), RETURN_LIMIT_MS);
    this.#checkResult();
    run.model.endRewind();
  }

  #checkNothingHappens(): void {
    const run = this.#run;
    for (const { id, number, action, object, endedAtMs, cancel } of run.view.tasks.values())
      if (!HARMLESS_TASKS.has(action) && (endedAtMs === null || (number >= this.#firstTaskNumber && cancel === null)))
        run.fail(`recovery: task ${id} (${action} ${object.name}) runs during the review`);
    for (const { vmId } of run.testbed.listGuests()) {
      const name = run.view.vms.get(vmId)?.definition.name;
      if (this.#vms.get(vmId)?.desired.power !== "on") run.fail(`booted unasked: VM ${name} was off or deleted, and runs again`);
      else if (!isDeepStrictEqual(this.#listDisks(vmId), this.#disks.get(vmId)))
        run.fail(`wrong data: VM ${name} runs with ${this.#listDisks(vmId).join()} instead of ${this.#disks.get(vmId)!.join()}`);
    }
  }

  #checkResult(): void {
    const run = this.#run;
    const { volumes, vms, trash } = run.view;
    for (const before of this.#volumes) {
      const now = volumes.get(before.id);
      const describe = ({ vdc, vmId, ...volume }: Volume): string => `${volumeReference(volume)} in vdc ${vdc}, of VM ${vmId ?? "none"}`;
      if (now === undefined) run.fail(`not taken over: ${describe(before)} is missing`);
      else if (describe(now) !== describe(before)) run.fail(`not taken over: ${describe(before)} has become ${describe(now)}`);
    }
    for (const { id, desired, definition } of vms.values()) {
      const before = this.#vms.get(id);
      if (desired.power === "on" && before?.desired.power !== "on") run.fail(`booted unasked: VM ${definition.name} is to start`);
      if (before !== undefined && getVdcName(before.definition) !== getVdcName(definition))
        run.fail(`not taken over: VM ${definition.name} is in another vdc`);
    }
    const numbers = [...vms.values(), ...trash.values().map(({ vm }) => vm)].map(({ number }) => number);
    if (new Set(numbers).size < numbers.length) run.fail("identity: two VMs have the same number");
    if (run.view.cluster!.nextVmNumber < this.#nextVmNumber) run.fail("identity: the next VM would get the number of an earlier one");
  }

  #listDisks(vmId: string): string[] {
    const { view } = this.#run;
    const volumes = [...listGuestVolumes(view, vmId).values()].flatMap((id) => view.volumes.get(id) ?? []);
    return volumes.map((volume) => `${volumeReference(volume)} (${volume.id})`).toSorted();
  }

  /** Those of the volumes with data. */
  #listFiles(): string[] {
    const isData = (file: string): boolean => this.#volumes.some((volume) => volume.file === file);
    return NODES.flatMap((node) =>
      (["local", "shared"] as const).flatMap((pool) =>
        this.#run.testbed
          .listPoolFiles(node, pool)
          .filter(isData)
          .map((file) => `${pool}/${file} on ${node}`),
      ),
    );
  }
}
