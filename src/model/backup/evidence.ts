/**
 * What is known about a VM's backups. `roost protection`, `roost doctor`, the VM lists and the metrics all read it here. It is derived from the
 * backups that exist, so a proof ends with its backup. Pure.
 */
import type { View } from "../view.ts";
import { getOrderMs, isIntact, listVmBackups, type TestResult, type VmBackup } from "./backup.ts";
import { isStoreReadable } from "./store.ts";

export interface BackupEvidence {
  /** The backups that nothing speaks against, newest first. */
  restorable: VmBackup[];
  /**
   * The restore test that counts. A failure stands until a backup that is at least as new passes, because an older one says nothing about what
   * broke in between. A pass counts only while its backup is restorable.
   */
  test: TestResult | undefined;
}

/** @param view has all stores, which a tenant's view does not */
export function getBackupEvidence(view: View, vmId: string): BackupEvidence {
  const existing = listVmBackups(view, vmId);
  const storeIds = [...new Set(existing.map(({ storeId }) => storeId))];
  const readable = storeIds.filter((id) => isStoreReadable(view, id));
  const restorable = existing.filter((backup) => isIntact(backup) && readable.includes(backup.storeId));

  const { failedTest, passedTest } = view.vmBackupStatus.get(vmId) ?? {};
  const results = [...listTestResults(existing), failedTest, passedTest].filter((result) => result !== undefined);
  const failures = results.filter(({ passed }) => !passed);
  const standing = failures.find((failure) => !results.some((result) => supersedes(result, failure)));
  return { restorable, test: standing ?? listTestResults(restorable).find(({ passed }) => passed) };
}

function supersedes(result: TestResult, failure: TestResult): boolean {
  return result.passed && result.backupOrderMs >= failure.backupOrderMs && result.revision >= failure.revision;
}

function listTestResults(backups: readonly VmBackup[]): TestResult[] {
  return backups.flatMap((backup) =>
    backup.test === undefined ? [] : { ...backup.test, backupId: backup.id, backupOrderMs: getOrderMs(backup) },
  );
}

/** The times of a VM's newest restorable backup, and of the restore test that proves one; null if there is none. */
export function getBackupTimes(view: View, vmId: string): { backupAtMs: number | null; provenAtMs: number | null } {
  const { restorable, test } = getBackupEvidence(view, vmId);
  return { backupAtMs: restorable[0]?.atMs ?? null, provenAtMs: test?.passed === true ? test.atMs : null };
}

/** For a hint. With several stores the command needs one, preferably that of the VM's newest backup. */
export function formatBackupCommand(view: View, vm: { id: string; name: string }, storeId?: string): string {
  const command = `roost backup create ${vm.name}`;
  if (view.backupStores.size < 2) return command;
  const used = view.backupStores.get(storeId ?? listVmBackups(view, vm.id)[0]?.storeId ?? "");
  const [first] = Array.from(view.backupStores.values(), ({ name }) => name).toSorted();
  return `${command} --store ${used?.name ?? first}`;
}
