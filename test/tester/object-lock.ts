/**
 * Backup stores in S3, and the promise of Object Lock (docs/how-to/backups.md): for the store's lock time nobody can delete a backup, not even
 * with the bucket's credentials. After one and a half times that long, its owner can. All times are by the store's clock.
 */
import { DAY_MS, MINUTE_MS } from "../../src/base/units.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { findAnyBackup, isIntact } from "../../src/model/backup/backup.ts";
import type { View } from "../../src/model/view.ts";
import { isExcused } from "./excuses.ts";
import { TENANTS } from "./invariants.ts";
import type { Run } from "./run.ts";
import type { Watcher } from "./state.ts";
import { type Hosts, S3_URL } from "./testbed.ts";

/** That of every locked store in a run. */
export const LOCK_MS = DAY_MS;
/** A backup is locked a moment before the cluster records it. */
const TOLERANCE_MS = 30 * MINUTE_MS;
const IDLE_LIMIT_MS = 5 * MINUTE_MS;

/** @param bucket see platform/s3.ts and platform/roost/http.ts for what its name means */
export function createS3Store(name: string, bucket: string, flags: string): string {
  const lock = bucket.endsWith("locked") ? " --lock 1d" : "";
  return `backup store create ${name} --s3 ${S3_URL}/${bucket}/${name}${lock} ${flags} --access-key-id id --secret-access-key-file - <<< secret`;
}

/** The commands that move the first store to S3. That is done for two of five seeds, except those that the tests rely on. */
export function listStoreSetup(seed: number): string[] {
  const bucket = seed < 1_000 ? undefined : ["near", "near-locked"][seed % 5];
  return bucket === undefined
    ? []
    : ["backup store delete store --yes", createS3Store("store", bucket, `--vdcs default,${TENANTS.join()}`)];
}

export function listLockedStores({ backupStores }: View): { id: string; name: string }[] {
  return [...backupStores.values()].filter(({ address }) => address.kind === "s3" && address.lockMs !== undefined);
}

export class LockModel {
  /** When each backup in a locked store was written. */
  readonly #writtenMs = new Map<string, number>();
  /** The backups that were recorded while the leader's clock was so far behind that it cut their locks short. */
  readonly #misdatedIds = new Set<string>();
  readonly #view: View;
  readonly #fail: (violation: string) => void;
  readonly #readStoreClock: () => number;

  constructor(view: View, fail: (violation: string) => void, readStoreClock: () => number) {
    this.#view = view;
    this.#fail = fail;
    this.#readStoreClock = readStoreClock;
  }

  readonly watch: Watcher = ({ command, atMs }) => {
    const { vmBackups } = this.#view;
    const storeIds = listLockedStores(this.#view).map(({ id }) => id);
    if (storeIds.length === 0) return;
    const isWritten = command.type === "task.answer" || (command.type === "backup.index" && command.copied !== undefined);
    // A wrong clock may make the cluster try to delete a backup. Then only the store keeps it, which `attackStore` checks.
    const isClockRight = Math.abs(atMs - this.#readStoreClock()) < MINUTE_MS;
    const known = new Set(vmBackups.keys());
    const kept = [...vmBackups.values()].filter(({ id, missing }) => isClockRight && missing !== true && this.isLocked(id));
    return () => {
      for (const { id, storeId } of vmBackups.values()) {
        if (known.has(id) || !storeIds.includes(storeId)) continue;
        if (isWritten) this.#writtenMs.set(id, this.#readStoreClock());
        if (this.#readStoreClock() - atMs > LOCK_MS) this.#misdatedIds.add(id);
      }
      for (const { id, storeId } of kept)
        if (!vmBackups.has(id) && this.#view.backupStores.has(storeId) && !isExcused("lock from a slow clock", this.#misdatedIds.has(id)))
          this.#fail(`object lock: ${command.type} deleted backup ${id} before its lock had ended`);
    };
  };

  /** True if it must still be locked. */
  isLocked(backupId: string): boolean {
    return this.#getAgeMs(backupId) < LOCK_MS - TOLERANCE_MS;
  }

  /** True if its lock must have ended. */
  isUnlocked(backupId: string): boolean {
    return this.#writtenMs.has(backupId) && this.#getAgeMs(backupId) > 1.5 * LOCK_MS;
  }

  #getAgeMs(backupId: string): number {
    return this.#readStoreClock() - (this.#writtenMs.get(backupId) ?? -Infinity);
  }
}

/**
 * The step `attack-store NAME`. Ransomware with the store's credentials destroys all that it can. Every backup that roost refuses to delete must
 * survive that, which includes the data that it shares with older backups whose own locks have ended.
 */
export async function attackStore(run: Run, hosts: Hosts, name: string): Promise<void> {
  const { view, locks } = run;
  const store = listLockedStores(view).find((one) => one.name === name);
  if (store === undefined) return;
  const listBackups = (): string[] =>
    [...view.vmBackups.values(), ...[...view.backupTrash.values()].map(({ backup }) => backup)]
      .filter(({ storeId }) => storeId === store.id)
      .map(({ id }) => id);
  for (const id of listBackups()) {
    const { code, err } = await run.acceptAnyLoss(`backup delete ${id} --now --yes`);
    if (code === EXIT.ok) continue;
    if (!err.includes("is locked")) {
      // Something needs it, although it may have no lock.
      if (!locks.isLocked(id)) return;
    } else if (locks.isUnlocked(id) && view.vmBackups.has(id)) run.fail(`object lock: backup ${id} is still locked: ${err}`);
  }
  // Without a locked backup nothing protects the store's header.
  const survivors = listBackups().filter((id) => view.vmBackups.has(id));
  if (!(await run.waitUntilIdle(IDLE_LIMIT_MS)) || survivors.length === 0 || listBackups().length > survivors.length) return;
  hosts.attackStore(name);
  run.checked.add("object lock");
  await run.require(`backup store scan ${name} --wait`);
  await run.roost(`backup verify --all --store ${name} --wait`);
  for (const id of survivors) {
    const backup = findAnyBackup(view, id);
    const isLost =
      backup === undefined ||
      backup.missing === true ||
      (!isIntact(backup) && !isExcused("backup on a failing disk", run.retention.mayBeDamaged(store.id)));
    if (isLost) run.fail(`data loss: the locked backup ${id} has not survived an attack on its store`);
  }
}
