/** Turns a VM's name into a backup that can be read now. The model chooses, and this tries the choice, because a store can fail unnoticed. */
import { withTimeout } from "../../base/async/timeout.ts";
import { asRoostError, isWrongNode, notFound, RoostError } from "../../base/errors.ts";
import type { SkippedBackup__Output } from "../../gen/roost/v1/backup.ts";
import { findInStore, isIntact, type VmBackup } from "../../model/backup/backup.ts";
import {
  type BackupChoice,
  chooseBackup,
  type ChoiceOptions,
  type ChoiceView,
  describeUnreadable,
  listBackupsOfName,
} from "../../model/backup/choose.ts";
import { describeSkipped } from "../../model/backup/skipped.ts";
import type { View } from "../../model/view.ts";
import type { BackupManifest } from "../../storage/backup/contract.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { type CallContext, timeLeftMs } from "../context.ts";
import { findBackupById, readBackupManifest } from "./lookup.ts";
import { formatBackupCommand } from "../../model/backup/evidence.ts";

/** How long a store may stay silent while another one has a copy. */
const READ_TIMEOUT_MS = 15_000;
const MAX_SKIPPED = 50;
/** Each missing manifest costs a read. If this many are gone, the store has failed. */
const MAX_MISSING = 20;

export interface FoundBackup {
  backup: VmBackup;
  /** What was skipped, if a name stood for it. */
  warnings: string[];
}

/** Makes the choices of one call. It reads a manifest from each store once, so that choosing for all VMs stays fast. */
export class BackupChooser {
  readonly view: ChoiceView;
  readonly #context: CallContext;
  readonly #options: ChoiceOptions;
  readonly #readErrors = new Map<string, string>();
  readonly #workingStores = new Set<string>();
  #missing = 0;

  constructor(context: CallContext, view: View, options: ChoiceOptions = {}) {
    this.view = toChoiceView(view);
    this.#context = context;
    this.#options = { ...options, readErrors: this.#readErrors };
  }

  async choose(name: string, backups: readonly VmBackup[]): Promise<BackupChoice> {
    for (;;) {
      const choice = chooseBackup(this.view, name, backups, this.#options);
      if (choice.backup === null || this.#workingStores.has(choice.backup.storeId)) return choice;
      await this.#tryRead(choice.backup);
    }
  }

  async #tryRead(backup: VmBackup): Promise<void> {
    const context = this.#context;
    const leftMs = timeLeftMs(context);
    const limitMs = listCopies(context.store.view(), backup).length === 0 ? leftMs : Math.min(READ_TIMEOUT_MS, leftMs / 2);
    try {
      await withTimeout(readBackupManifest(context, backup), Math.round(limitMs), "reading a manifest");
      this.#workingStores.add(backup.storeId);
    } catch (thrown) {
      context.signal.throwIfAborted();
      if (!(thrown instanceof RoostError) || isWrongNode(thrown)) throw thrown;
      const isGone = (thrown.fault.kind === "not-found" || thrown.fault.kind === "damaged") && ++this.#missing < MAX_MISSING;
      this.#readErrors.set(isGone ? backup.id : backup.storeId, thrown.message);
    }
  }
}

/** A tenant chooses among their own backups, also in a store that is no longer shared with them. Other stores are none of their concern. */
function toChoiceView(view: View): ChoiceView {
  const { cluster, vms, trash, vmIdByName, vmBackups } = view;
  const { nodes, backupStores: all } = unfiltered(view);
  const used = new Set([...vmBackups.values()].map(({ storeId }) => storeId));
  const backupStores = new Map([...all].filter(([id]) => view.backupStores.has(id) || used.has(id)));
  return { cluster, vms, trash, vmIdByName, vmBackups, nodes, backupStores };
}

/** The intact copies of a backup in other stores, or its original. */
function listCopies(view: View, backup: VmBackup): VmBackup[] {
  const others = [...unfiltered(view).backupStores.values()].filter(({ id }) => id !== backup.storeId);
  return others.flatMap((store) => findInStore(view, backup, store) ?? []).filter(isIntact);
}

export function toSkippedMessages(view: ChoiceView, { skipped }: BackupChoice): SkippedBackup__Output[] {
  return skipped.slice(0, MAX_SKIPPED).map(({ backup, reason, detail }) => {
    const store = view.backupStores.get(backup.storeId)?.name ?? "";
    return { id: backup.id, store, createdAtMs: backup.atMs, reason, detail };
  });
}

/** Returns the backups that go by the text, or none if it is no VM's name. */
function listIfName(view: View, text: string): VmBackup[] {
  const backups = view.vmBackups.has(text) ? [] : listBackupsOfName(view, text);
  const id = view.vmIdByName.get(text);
  if (backups.length === 0 && id !== undefined && !view.vmBackups.has(text))
    throw notFound("backup", text, `VM ${text} has no backup; create one with \`${formatBackupCommand(view, { id, name: text })}\``);
  return backups;
}

/** Finds a backup to use, by its id, a prefix of that, or the name of a VM. */
export async function findBackupToUse(context: CallContext, view: View, text: string, options: ChoiceOptions = {}): Promise<FoundBackup> {
  const backups = listIfName(view, text);
  if (backups.length === 0) return { backup: findBackupById(view, text), warnings: [] };
  const chooser = new BackupChooser(context, view, options);
  const choice = await chooser.choose(text, backups);
  if (choice.refusal !== null) throw choice.refusal;
  const warnings = [...describeSkipped(toSkippedMessages(chooser.view, choice)), ...describeUnreadable(chooser.view, options)];
  return { backup: choice.backup, warnings };
}

/** For showing and verifying, which do no harm, and help most if no backup can be chosen. A name then stands for the VM's newest. */
export function findBackupToInspect(view: View, text: string): FoundBackup {
  const backups = listIfName(view, text);
  const newest = backups.find(({ vmId }) => view.vms.has(vmId)) ?? backups[0];
  if (newest === undefined) return { backup: findBackupById(view, text), warnings: [] };
  const choiceView = toChoiceView(view);
  const choice = chooseBackup(choiceView, text, backups);
  if (choice.backup === null) return { backup: newest, warnings: [] };
  return { backup: choice.backup, warnings: describeSkipped(toSkippedMessages(choiceView, choice)) };
}

/** A backup that was named by its id is never replaced by its copy, but the error names that. */
export async function readManifestOrNameCopy(context: CallContext, view: View, backup: VmBackup): Promise<BackupManifest> {
  try {
    return await readBackupManifest(context, backup);
  } catch (thrown) {
    const [copy] = listCopies(view, backup);
    if (copy === undefined || isWrongNode(thrown)) throw thrown;
    const store = unfiltered(view).backupStores.get(copy.storeId)?.name ?? "";
    throw new RoostError(asRoostError(thrown).fault, `backup store ${store} has the same data as backup ${copy.id}; use that one`);
  }
}
