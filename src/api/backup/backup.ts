/** Backups of VMs. */
import { setImmediate } from "node:timers/promises";
import { getErrorCode, invalid, RoostError } from "../../base/errors.ts";
import { MINUTE_MS } from "../../base/units.ts";
import { pick } from "../../base/pick.ts";
import type {
  Backup,
  Backup__Output,
  BackupChoice,
  GetBackupChoicesRequest__Output,
  GetBackupRequest__Output,
} from "../../gen/roost/v1/backup.ts";
import {
  getOriginalId,
  indexBackupUses,
  isCopy,
  isIntact,
  MAX_BATCH,
  toBackupId,
  type TrashedBackup,
  type VmBackup,
} from "../../model/backup/backup.ts";
import {
  checkScanned,
  describeUnreadable,
  getClusterId,
  groupBackupsByName,
  listBackupsOfName,
  listShadowed,
  toNotBackedUpError,
} from "../../model/backup/choose.ts";
import { chooseStore } from "../../model/resources/backup-schedule.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";
import { unfiltered, visibleVdcs } from "../auth/vdc-scope.ts";
import { type ApiHandlers, type CallContext, proposeOnce, serveRead } from "../context.ts";
import { findVm, MAX_PAGE_SIZE, paginateByKey } from "../lookup.ts";
import { shareWithLaterPages } from "../pages.ts";
import { asState } from "../../state/state.ts";
import { BackupChooser, findBackupToInspect, findBackupToUse, toSkippedMessages } from "./choice.ts";
import { findBackupById } from "./lookup.ts";
import { restoreMethods } from "./restore.ts";
import { describeLeftOutDisks } from "../../model/backup/contents.ts";
import { formatText } from "../../model/messages/format.ts";
import { revealKeyAgain } from "./stores.ts";
import { fileMethods } from "./files.ts";
import { findTrashedBackup, listBackupsInTrash, requireTrashedBackup } from "./trash.ts";
import { estimateExpiryMs } from "../../model/retention/trash.ts";
import { formatList } from "../../base/text/words.ts";
import { pauseIfSlow } from "../../base/async/time-slicing.ts";
import { getCheckedAtMs } from "../../model/backup/scrub.ts";
import { getVdcName } from "../../model/access/vdc.ts";

/** In one warning. */
const MAX_NAMED = 50;
/** A choice that needs no manifest does not pause by itself. */
const CHOICES_PER_TURN = 50;

export function toBackup(view: View, backup: VmBackup, uses = indexBackupUses(view)): Backup {
  const { id, vmId, vdc, consistency, sizeBytes, addedBytes, damaged, schedule = "", description = "", verifiedAtMs = 0 } = backup;
  const vm = view.vms.get(vmId);
  const trashed = view.backupTrash.get(id);
  return {
    id,
    vm: vm?.definition.name ?? backup.vmName,
    vmId,
    vmExists: vm !== undefined,
    vdc,
    store: unfiltered(view).backupStores.get(backup.storeId)?.name ?? "",
    createdAtMs: backup.atMs,
    state: getState(backup, trashed),
    consistency,
    freezeError: backup.freezeError ?? "",
    schedule,
    description,
    sizeBytes,
    addedBytes,
    foreign: backup.foreign === true,
    clusterId: getClusterId(view, backup),
    verifiedAtMs,
    checkedAtMs: getCheckedAtMs(backup) ?? 0,
    damagedDisks: damaged ?? [],
    test: backup.test === undefined ? null : { ...pick(backup.test, ["atMs", "passed"]), message: formatText(backup.test.message) },
    usedBy: uses.get(id) ?? [],
    copyOf: isCopy(backup) ? getOriginalId(id) : "",
    lockedUntilMs: backup.lockedUntilMs ?? 0,
    deletedAtMs: trashed?.atMs ?? 0,
    expiresAtMs: estimateExpiryMs(view, { kind: "backup", id }),
  };
}

function getState({ missing, damaged }: VmBackup, trashed: TrashedBackup | undefined): Backup__Output["state"] {
  if (trashed?.isPurging === true) return "deleting";
  if (missing === true) return "missing";
  if (trashed !== undefined) return "trash";
  return damaged === undefined ? "ok" : "damaged";
}

/** Later than any backup, so that a key made from the difference sorts the newest first. */
export const END_OF_TIME_MS = 2e15;

interface Minute {
  startMs: number;
  backups: VmBackup[];
}

/** The newest first. */
function groupByMinute(all: readonly VmBackup[]): Minute[] {
  const groups = Map.groupBy(all, ({ atMs }) => Math.floor(atMs / MINUTE_MS));
  return [...groups].map(([minute, backups]) => ({ startMs: minute * MINUTE_MS, backups })).sort((a, b) => b.startMs - a.startMs);
}

/** Builds and sorts keys only for the rows that can be on the page, because there may be hundreds of thousands. */
function paginateBackups(minutes: readonly Minute[], request: { pageSize: number; pageToken: string }) {
  const [position = ""] = Buffer.from(request.pageToken, "base64url").toString().split(" ");
  const afterMs = END_OF_TIME_MS - (Number(position) || 0);
  const candidates: VmBackup[] = [];
  let olderCount = 0;
  for (const { startMs, backups } of minutes) {
    if (startMs > afterMs) continue;
    for (const backup of backups) {
      candidates.push(backup);
      if (backup.atMs < afterMs) olderCount++;
    }
    if (olderCount > MAX_PAGE_SIZE) break;
  }
  return paginateByKey(candidates, ({ atMs, id }) => `${END_OF_TIME_MS - atMs} ${id}`, request);
}

function requireBatch(texts: readonly string[]): readonly string[] {
  if (texts.length === 0 || texts.length > MAX_BATCH) throw invalid("backups", `expected 1 to ${MAX_BATCH} backups`);
  return texts;
}

function findBackups(texts: readonly string[], find: (text: string) => VmBackup): VmBackup[] {
  return [...new Set(requireBatch(texts).map(find))];
}

function getBackup(view: View, { backup: text }: GetBackupRequest__Output) {
  const trashed = findTrashedBackup(view, text)?.backup;
  const { backup, warnings } = trashed === undefined ? findBackupToInspect(view, text) : { backup: trashed, warnings: [] };
  return { backup: toBackup(view, backup), warnings };
}

function findBackupToDelete(view: View, text: string): VmBackup {
  return findTrashedBackup(view, text, "destroy")?.backup ?? findBackupById(view, text, "destroy");
}

function listRequested(view: View, { vm, trash }: { vm: string; trash: boolean }): VmBackup[] {
  if (trash) return listBackupsInTrash(view, vm);
  return vm === "" ? [...view.vmBackups.values()] : listBackupsOfName(view, vm);
}

async function getChoices(view: View, { vm, store, cluster }: GetBackupChoicesRequest__Output, context: CallContext) {
  const options = { cluster, ...(store !== "" && { storeId: chooseStore(view, store).id }) };
  const chooser = new BackupChooser(context, view, options);
  const groups =
    vm === "" ? await pauseIfSlow(() => groupBackupsByName(chooser.view, options)) : new Map([[vm, listBackupsOfName(view, vm)]]);
  // A store that has not been scanned may hold VMs that are not listed at all.
  const unscanned = checkScanned(chooser.view, options);
  if (unscanned !== null && vm === "") throw new RoostError(unscanned.fault, `${unscanned.hint}, or name another store with \`--store\``);
  if (unscanned === null && groups.get(vm)?.length === 0) throw toNotBackedUpError(view, vm);
  const uses = indexBackupUses(view);
  const choices: BackupChoice[] = [];
  for (const [i, name] of [...groups.keys()].toSorted().entries()) {
    if (i % CHOICES_PER_TURN === CHOICES_PER_TURN - 1) await setImmediate();
    const choice = await chooser.choose(name, groups.get(name)!);
    const { backup, refusal } = choice;
    choices.push({
      vm: name,
      vmExists: view.vmIdByName.has(name) || view.vms.has(name),
      backup: backup && toBackup(view, backup, uses),
      skipped: toSkippedMessages(chooser.view, choice),
      refusal: refusal && { code: getErrorCode(refusal.fault), message: refusal.message, hint: refusal.hint ?? "" },
    });
  }
  const warnings = describeUnreadable(chooser.view, options);
  if (vm !== "") return { choices, warnings };
  const elsewhere = [...groupBackupsByName(chooser.view, { cluster }).keys()].filter(
    (name) => !groups.has(name) && !view.vmIdByName.has(name),
  );
  if (elsewhere.length > 0)
    warnings.push(`left out, because only other stores have their backups: ${formatList(elsewhere.toSorted(), MAX_NAMED)}`);
  for (const name of [...groups.keys()].toSorted()) {
    const ids = listShadowed(chooser.view, name, groups.get(name)!, options).map(({ id }) => id);
    if (ids.length === 0) continue;
    const what = ids.length === 1 ? `another VM that was named ${name}` : `${ids.length} other VMs that were named ${name}`;
    const command = `roost restore ${name} --backup ${ids[0]} --name NEW_NAME`;
    warnings.push(`left out ${what} (newest backup: ${formatList(ids, MAX_NAMED)}); to restore one, run \`${command}\``);
  }
  return { choices, warnings };
}

/** A tenant does not see the stores that are not shared with them, so the error names none. */
function requireSharedStore(view: View, vdc: string): void {
  if (view.backupStores.size > 0 || unfiltered(view).backupStores.size === 0) return;
  const hint = `ask an admin to add ${vdc} to the tenants of a store, with \`roost backup store set STORE --vdcs VDC,...\``;
  throw invalid("store", `no backup store is shared with vdc ${vdc}`, hint);
}

function maintainStore(
  action: Command<"backup-store.maintain">["action"],
  { store, requestId }: { store: string; requestId: string },
  context: CallContext,
): Promise<{ taskId: string }> {
  return proposeOnce(context, requestId, (view) => ({ type: "backup-store.maintain", storeId: chooseStore(view, store).id, action }));
}

export const backupService: ApiHandlers<"BackupService"> = {
  ListBackups: serveRead(async (view, request, context) => {
    const storeId = request.store === "" ? null : chooseStore(view, request.store).id;
    const matches = (backup: VmBackup): boolean =>
      (storeId === null || backup.storeId === storeId) && (!request.damaged || !isIntact(backup));
    // With the versions of the tables, so that no page is older than its read.
    const { vmBackups, backupTrash, backupStores } = asState(unfiltered(view));
    const versions = [vmBackups, backupTrash, backupStores].map(({ writeCount }) => writeCount);
    const query = `ListBackups ${JSON.stringify([request.vm, storeId, request.damaged, request.trash, versions])}`;
    const group = async (): Promise<Minute[]> => groupByMinute(listRequested(view, request).filter(matches));
    const { rows, nextPageToken } = paginateBackups(
      await shareWithLaterPages(context, { query, pageToken: request.pageToken }, group),
      request,
    );
    const uses = indexBackupUses(view);
    return { backups: rows.map((backup) => toBackup(view, backup, uses)), nextPageToken };
  }),

  GetBackup: serveRead(getBackup),

  GetBackupChoices: serveRead(getChoices),

  async CreateBackup({ vm, store, description, requestId }, context) {
    const { id: backupId, taskId } = await proposeOnce(context, requestId, (view) => {
      const { id: vmId, definition } = findVm(view, vm);
      requireSharedStore(view, getVdcName(definition));
      return { type: "backup.create", vmId, storeId: chooseStore(view, store).id, backupId: toBackupId(context.newId()), description };
    });
    const { tasks, vms } = context.store.view();
    const source = vms.get(tasks.get(taskId)?.object.id ?? "");
    return { backupId, taskId, warnings: source === undefined ? [] : describeLeftOutDisks(source.definition) };
  },

  async CopyBackups({ backups, store, requestId }, context) {
    const warnings: string[] = [];
    const { taskId } = await proposeOnce(context, requestId, async (view) => {
      const storeId = chooseStore(view, store).id;
      const backupIds = new Set<string>();
      for (const text of requireBatch(backups)) {
        const found = await findBackupToUse(context, view, text, { targetStoreId: storeId });
        backupIds.add(found.backup.id);
        warnings.push(...found.warnings);
      }
      return { type: "backup.copy", backupIds: [...backupIds], storeId };
    });
    return { taskId, warnings };
  },

  async DeleteBackups({ backups, now, ifInTrash, requestId }, context) {
    const { ids, taskIds } = await proposeOnce(context, requestId, (view) => ({
      type: "backup.delete",
      backupIds: findBackups(backups, (text) => findBackupToDelete(view, text)).map(({ id }) => id),
      now,
      ifInTrash,
    }));
    return { taskIds: visibleVdcs(context.identity) === null ? taskIds : [], trashed: ids };
  },

  async UndeleteBackups({ backups, requestId }, context) {
    const { ids } = await proposeOnce(context, requestId, (view) => ({
      type: "backup.undelete",
      backupIds: findBackups(backups, (text) => requireTrashedBackup(view, text).backup).map(({ id }) => id),
    }));
    const view = context.store.view();
    const uses = indexBackupUses(view);
    return { backups: ids.flatMap((id) => view.vmBackups.get(id) ?? []).map((backup) => toBackup(view, backup, uses)) };
  },

  VerifyBackups: ({ backups, store, requestId }, context) =>
    proposeOnce(context, requestId, (view) => {
      if (backups.length === 0) return { type: "backup.verify", storeId: chooseStore(view, store).id };
      const found = findBackups(backups, (text) => findBackupToInspect(view, text).backup);
      const { storeId } = found[0]!;
      if (found.some((backup) => backup.storeId !== storeId)) throw invalid("backups", "expected backups from a single store");
      return { type: "backup.verify", storeId, backupIds: found.map(({ id }) => id) };
    }),

  ShowBackupStoreKey: revealKeyAgain,
  ScanBackupStore: (request, context) => maintainStore("scan-backups", request, context),
  CollectBackupGarbage: (request, context) => maintainStore("collect-garbage", request, context),
  ...restoreMethods,
  ...fileMethods,
};
