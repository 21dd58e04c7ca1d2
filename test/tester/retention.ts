/**
 * What the cluster may delete by itself (docs/explanation/safeguards.md#automatic-deletion). The model uses none of the product's rules, and no host's clock.
 * It has the testbed's time, the order in which backups were really made, and the rules that a user set last. A state restore changes none of these.
 */
import { DAY_MS, HOUR_MS, MINUTE_MS } from "../../src/base/units.ts";
import { getOriginalId, isIntact, type VmBackup } from "../../src/model/backup/backup.ts";
import { type BackupScheduleSpec, isScheduledBy, listTiers } from "../../src/model/backup/schedule.ts";
import { getSettings } from "../../src/model/placement/constraints.ts";
import type { Snapshot } from "../../src/model/snapshot/snapshot.ts";
import type { View } from "../../src/model/view.ts";
import type { Envelope } from "../../src/state/commands.ts";
import { listOpenTasks } from "../../src/model/task/conflicts.ts";
import type { Volume } from "../../src/model/volume/volume.ts";
import { isExcused } from "./excuses.ts";
import type { Accepted, Watcher } from "./state.ts";

const MAX_USUAL_EXPIRIES = 4;
const CONSENT_MS = 30 * MINUTE_MS;
/** A real testbed reports a command a moment after the cluster has applied it. */
const TOLERANCE_MS = 2_000;

/** By a description such as `volume ID`. */
type Trash = Map<string, { enteredMs: number; keepMs: number }>;

export class RetentionModel {
  /** A fault has damaged a chunk, so a backup may rightly be damaged. */
  hasDamage = false;
  readonly #view: View;
  readonly #fail: (violation: string) => void;
  readonly #readTime: () => number;
  /** The backups that must be in their stores, oldest first. */
  readonly #stored = new Map<string, VmBackup>();
  /** Those that have been purged. A restored state still has their rows. */
  readonly #purged = new Set<string>();
  /** The position of each original in the order of creation. */
  readonly #ranks = new Map<string, number>();
  readonly #trash: Trash = new Map();
  /** Backups that a changed rule has given up although nobody was asked, until something else happens to their VM's backups. */
  readonly #unasked = new Map<string, VmBackup>();
  #consentMs = -Infinity;
  #heldUntilMs = -Infinity;
  /** The error of the leader's clock at its last tick. */
  #tickErrorMs: number | undefined;

  /** @param readTime the testbed's time, in ms */
  constructor(view: View, fail: (violation: string) => void, readTime: () => number) {
    this.#view = view;
    this.#fail = fail;
    this.#readTime = readTime;
  }

  /** After a state restore or a recovery, only an admin ends the hold. */
  noteRebuild(): void {
    this.#heldUntilMs = Infinity;
    this.#unasked.clear();
  }

  /** `damage-chunk` hits only the first store. A copy must not carry the damage into another. */
  mayBeDamaged(storeId: string): boolean {
    return this.hasDamage && this.#view.backupStores.get(storeId)?.name === "store";
  }

  /** The backups that the cluster must list after a scan, in the trash or outside. */
  listStored(): VmBackup[] {
    return [...this.#stored.values()].filter(({ storeId }) => this.#view.backupStores.has(storeId));
  }

  readonly watch: Watcher = (envelope) => {
    const { backupSchedules, schedules, snapshots, vmBackups } = this.#view;
    // A restored state lacks what was put in the trash later. No command has deleted that, and `listStored` still expects its backups.
    const known = listTrash(this.#view);
    for (const what of this.#trash.keys()) if (!known.has(what)) this.#trash.delete(what);
    const before = {
      backups: new Map(vmBackups),
      snapshots: [...snapshots.values()],
      backupSchedules: new Map(backupSchedules),
      schedules: new Map(schedules),
    };
    const sources = envelope.command.type === "vm.report" ? listMigrationSources(this.#view) : [];
    return ({ changes }) => {
      const isAutomatic = !envelope.actor.startsWith("user:") && envelope.command.type !== "node.removed";
      this.#followHold(envelope);
      if (isAutomatic) {
        const gone = [...before.backups.values()].filter(({ id }) => !vmBackups.has(id) && !this.#purged.has(id));
        this.#checkExpiredBackups(envelope, gone);
        this.#checkSnapshots(envelope, before.snapshots);
      }
      this.#followTrash(envelope, isAutomatic, sources);
      this.#followBackups(envelope, changes);
      for (const { table, key, row } of isAutomatic || envelope.acceptedLosses !== undefined ? [] : changes) {
        if (table === "backupSchedules" && row !== null) this.#noteUnaskedRule(before.backupSchedules.get(key), row);
        if (table === "schedules" && row?.action === "snapshot" && !row.paused) {
          const old = before.schedules.get(key);
          this.#checkSnapshotRule(row.name, row.keep, old === undefined || old.paused ? Infinity : old.keep);
        }
      }
    };
  };

  // It stops when the world looks wrong.

  #followHold({ command, atMs, acceptedLosses }: Envelope): void {
    const nowMs = this.#readTime();
    if (acceptedLosses !== undefined) this.#consentMs = nowMs;
    if (command.type === "retention.release") this.#heldUntilMs = -Infinity;
    if (command.type !== "trash.tick") return;
    if (this.#hasJumped(atMs)) this.#heldUntilMs = Math.max(this.#heldUntilMs, nowMs + HOUR_MS - TOLERANCE_MS);
    // The testbed has no time until it is open.
    if (nowMs > 0) this.#tickErrorMs = atMs - nowMs;
  }

  #hasJumped(leaderWallMs: number): boolean {
    return this.#tickErrorMs !== undefined && Math.abs(leaderWallMs - this.#readTime() - this.#tickErrorMs) > DAY_MS;
  }

  #requireNoHold({ command, atMs }: Envelope, what: string): void {
    const isByLeader = command.type === "trash.expire" || command.type === "backup-schedule.expire";
    if (this.#readTime() < this.#heldUntilMs || (isByLeader && this.#hasJumped(atMs)))
      this.#fail(`retention: ${command.type} deleted ${what} after a state restore or a clock jump`);
  }

  // It is reversible first, and needs positive evidence.

  #checkExpiredBackups(envelope: Envelope, gone: readonly VmBackup[]): void {
    const { backupTrash, backupSchedules, vmBackups } = this.#view;
    const fail = ({ id }: VmBackup, why: string): void => this.#fail(`retention: ${envelope.command.type} deleted backup ${id}, ${why}`);
    const remaining = [...vmBackups.values()];
    const findTwins = ({ id }: VmBackup): VmBackup[] => remaining.filter((other) => getOriginalId(other.id) === getOriginalId(id));
    for (const backup of gone) {
      if (!backupTrash.has(backup.id)) return fail(backup, "and it is not in the trash");
      this.#requireNoHold(envelope, `backup ${backup.id}`);
      if (this.#unasked.has(backup.id)) fail(backup, "because of a changed rule to which nobody had consented");
      const tier = [...backupSchedules.values()].flatMap(listTiers).find((one) => isScheduledBy(backup, one));
      if (tier === undefined) return fail(backup, "which belongs to no schedule");
      if (!isIntact(backup)) continue;
      if (findTwins(backup).some((twin) => !isIntact(twin))) fail(backup, "although its copy is damaged");
      const newer = remaining.filter((other) => other.vmId === backup.vmId && isScheduledBy(other, tier) && this.#isNewer(other, backup));
      if (newer.filter(isIntact).length < Math.max(1, tier.keep.last)) fail(backup, "which its rule keeps");
      const hasPassed = (one: VmBackup): boolean => isIntact(one) && one.test?.passed === true;
      if (hasPassed(backup) && !newer.some(hasPassed)) fail(backup, "the last one that is known to restore");
    }
    const lost = gone.filter((backup) => !findTwins(backup).some(isIntact));
    for (const group of Map.groupBy(lost, ({ vmId, storeId }) => `${vmId} ${storeId}`).values())
      if (group.length > MAX_USUAL_EXPIRIES && this.#readTime() - this.#consentMs > CONSENT_MS) fail(group[0]!, "with far more than usual");
  }

  #isNewer(a: VmBackup, b: VmBackup): boolean {
    return this.#getRank(a) > this.#getRank(b);
  }

  #getRank({ id }: VmBackup): number {
    return this.#ranks.get(getOriginalId(id)) ?? 0;
  }

  #checkSnapshots(envelope: Envelope, before: readonly Snapshot[]): void {
    const { snapshots, vms } = this.#view;
    for (const { id, name, state, inTrash, inCloud, source } of before) {
      const now = snapshots.get(id);
      if (state !== "ready" || inTrash === true || (now !== undefined && now.inTrash !== true)) continue;
      if (isExcused("snapshot of a VM that leaves its cloud", inCloud !== undefined && !vms.get(source.id)?.instance)) continue;
      if (now === undefined) return this.#fail(`data loss: ${envelope.command.type} deleted snapshot ${name}`);
      this.#requireNoHold(envelope, `snapshot ${name}`);
      // Rows are in the order of their creation.
      const isNewest = before.findLast((other) => other.source.id === source.id && other.inTrash !== true)?.id === id;
      if (isNewest) this.#fail(`retention: ${envelope.command.type} let the newest snapshot ${name} expire`);
    }
  }

  // It does not trust the clock.

  #followTrash(envelope: Envelope, isAutomatic: boolean, migrationSources: readonly string[]): void {
    const { command, acceptedLosses } = envelope;
    const nowMs = this.#readTime();
    const keepMs = getSettings(this.#view)["trash.keepMs"];
    const current = listTrash(this.#view);
    for (const [what, entry] of this.#trash) {
      // Only a restored state or consent can shorten the time that was promised.
      if (acceptedLosses !== undefined || command.type === "retention.release" || keepMs > entry.keepMs) entry.keepMs = keepMs;
      if (current.has(what)) continue;
      this.#trash.delete(what);
      const backupId = what.replace("backup ", "");
      if (!isAutomatic || this.#purged.has(backupId) || this.#view.vmBackups.has(backupId)) continue;
      if (isExcused("source of a live migration", migrationSources.includes(what))) continue;
      if (isExcused("expired snapshot that makes space", command.type === "schedule.step" && what.startsWith("expired snapshot ")))
        continue;
      this.#requireNoHold(envelope, what);
      if (nowMs - entry.enteredMs < entry.keepMs - TOLERANCE_MS)
        this.#fail(`data loss: ${command.type} deleted ${what} after only ${Math.round(nowMs - entry.enteredMs)} ms in the trash`);
    }
    for (const what of current) if (!this.#trash.has(what)) this.#trash.set(what, { enteredMs: nowMs, keepMs });
  }

  #followBackups({ command }: Envelope, changes: Accepted["changes"]): void {
    for (const { table, key, row } of changes) {
      if (table === "backupStores" && row === null)
        for (const { id, storeId } of this.#stored.values()) if (storeId === key) this.#stored.delete(id);
      if (table === "backupTrash" && row?.isPurging === true) {
        if (command.type === "trash.expire" && row.isExpired === true && this.#hasCopyInLostStore(key))
          this.#fail(`retention: trash.expire deleted backup ${key}, although the store of its copy is gone`);
        this.#stored.delete(key);
        this.#purged.add(key);
      }
      if (table !== "vmBackups" || row === null) continue;
      for (const [id, { vmId }] of this.#unasked) if (vmId === row.vmId) this.#unasked.delete(id);
      const isWritten = command.type === "task.answer" || (command.type === "backup.index" && command.copied !== undefined);
      if (isWritten && !this.#stored.has(key) && row.foreign !== true) {
        this.#stored.set(key, row);
        this.#purged.delete(key);
      }
      if (!this.#ranks.has(getOriginalId(key))) this.#ranks.set(getOriginalId(key), this.#ranks.size + 1);
    }
  }

  #hasCopyInLostStore(id: string): boolean {
    const { vmBackups, backupStores } = this.#view;
    const copies = [...vmBackups.values()].filter((other) => getOriginalId(other.id) === getOriginalId(id));
    return copies.some(({ storeId }) => backupStores.get(storeId)?.failures?.["scan-backups"] !== undefined);
  }

  // A changed rule is a deletion.

  #noteUnaskedRule(before: BackupScheduleSpec | undefined, after: BackupScheduleSpec): void {
    const surplusBefore = this.#listSurplus(before);
    for (const backup of this.#listSurplus(after)) if (!surplusBefore.includes(backup)) this.#unasked.set(backup.id, backup);
  }

  /** All that the schedule may give up now. Rules by calendar may keep more. */
  #listSurplus(schedule: BackupScheduleSpec | undefined): VmBackup[] {
    if (schedule === undefined || schedule.paused === true) return [];
    return listTiers(schedule).flatMap((tier) => {
      if (Object.values(tier.keep).every((count) => count === 0)) return [];
      const own = [...this.#view.vmBackups.values()].filter((backup) => isScheduledBy(backup, tier));
      return own.filter((backup) => {
        const newer = own.filter((other) => other.vmId === backup.vmId && this.#isNewer(other, backup));
        return newer.length >= Math.max(1, tier.keep.last);
      });
    });
  }

  #checkSnapshotRule(name: string, keep: number, keptBefore: number): void {
    const own = [...this.#view.snapshots.values()].filter(
      ({ createdBy, sequence }) => createdBy === `schedule:${name}` && sequence !== undefined,
    );
    for (const group of Map.groupBy(own, ({ source }) => source.id).values())
      if (keep < keptBefore && group.filter(({ state }) => state === "ready").length > keep)
        this.#fail(`retention: schedule ${name} now keeps fewer snapshots than ${group[0]!.source.name} has, and nobody was asked`);
  }
}

function listTrash({ trash, volumes, snapshots, backupTrash }: View): Set<string> {
  return new Set([
    ...[...trash.keys()].map((id) => `VM ${id}`),
    ...[...volumes.values()].flatMap(({ id, removed, state }) => (removed !== undefined && state === "ready" ? `volume ${id}` : [])),
    ...[...snapshots.values()].flatMap(({ id, inTrash, inCloud, state, expiredAtMs }) =>
      inTrash === true && state === "ready" && inCloud === undefined ? `${expiredAtMs === undefined ? "" : "expired "}snapshot ${id}` : [],
    ),
    ...[...backupTrash].flatMap(([id, { isPurging }]) => (isPurging === true ? [] : `backup ${id}`)),
  ]);
}

/** The old files of the VMs that are being migrated, as `listTrash` names them. */
function listMigrationSources(view: View): string[] {
  const isSource = ({ role, lastVmId = "" }: Volume): boolean =>
    role.kind === "copy" && listOpenTasks(view, lastVmId).some(({ action }) => action.includes("migrate"));
  return [...view.volumes.values()].filter(isSource).map(({ id }) => `volume ${id}`);
}
