/**
 * `roost restore` without `--backup` takes the newest backup of the right VM that can be restored, or refuses. The truth is what the stores hold, so
 * this remembers every backup that was ever made, even if a restored state does not.
 */
import { EXIT } from "../../src/cli/exit.ts";
import { compareBackups, getOriginalId, isIntact, type VmBackup } from "../../src/model/backup/backup.ts";
import { listStoreNodes } from "../../src/model/backup/store.ts";
import type { View } from "../../src/model/view.ts";
import { isExcused } from "./excuses.ts";
import type { FaultName } from "./faults.ts";
import type { Watcher } from "./state.ts";
import type { CommandResult } from "./testbed.ts";

/** Some other fault may be in the way of any store. */
const ALL = "*";

export class RestoreChoices {
  readonly #view: View;
  readonly #fail: (violation: string) => void;
  /** As each was last seen, until it was deleted. A state restore deletes none. */
  readonly #backups = new Map<string, VmBackup>();
  /** The last name of each VM, in the order in which the VMs have last had them. */
  readonly #names = new Map<string, string>();
  /** The backups that restores have been accepted from, since the command in question began. */
  #restored: VmBackup[] = [];
  /** The names of those that a fault hides. */
  readonly #hiddenStores = new Set<string>();
  #runningCommands = 0;
  #startedCommands = 0;

  constructor(view: View, fail: (violation: string) => void) {
    this.#view = view;
    this.#fail = fail;
  }

  readonly watch: Watcher =
    ({ command }) =>
    ({ changes }) => {
      for (const { table, key, row } of changes) {
        if (table === "vms") this.#noteName(key, row?.definition.name);
        if (table !== "vmBackups") continue;
        if (row === null) this.#backups.delete(key);
        else this.#backups.set(key, row);
      }
      if (command.type === "restore.start" && command.into.kind !== "test")
        this.#restored.push(this.#view.vmBackups.get(command.backupId)!);
    };

  #noteName(vmId: string, name = this.#names.get(vmId)): void {
    this.#names.delete(vmId);
    if (name !== undefined) this.#names.set(vmId, name);
  }

  /** For a fault that lasts until the repair. */
  noteFault(name: FaultName, [storeName = ""]: readonly string[]): void {
    this.#hiddenStores.add(name === "hide-store" ? storeName : ALL);
  }

  noteRepair(): void {
    this.#hiddenStores.clear();
  }

  /** Call it when a command starts, and what it returns when that has ended. Restores that overlap are not judged. */
  follow(user: string, words: readonly string[]): (result: CommandResult) => void {
    if (words[0] !== "restore") return () => {};
    const chooses = !words.some((word) => /^--(backup|resume|store|from-cluster|dry-run)$/.test(word));
    const judge = chooses && user === "root" && this.#runningCommands === 0 ? this.#expect(words) : null;
    const number = ++this.#startedCommands;
    this.#runningCommands++;
    return (result) => {
      this.#runningCommands--;
      if (number === this.#startedCommands) judge?.(result);
    };
  }

  #expect(words: readonly string[]): (result: CommandResult) => void {
    const subject = words[1] ?? "";
    const before = [...this.#backups.values()].filter(isIntact);
    const readable = [...this.#view.backupStores.keys()].filter((id) => this.#canRead(id));
    const currentIds = new Map(this.#view.vmIdByName);
    const liveIds = new Set(this.#view.vms.keys());
    const listOfName = (name: string): VmBackup[] =>
      before
        .filter(({ vmId, vmName }) => (currentIds.has(name) ? vmId === currentIds.get(name) : vmName === name && !liveIds.has(vmId)))
        .filter(({ id, storeId }) => this.#isStillIntact(id) && this.#view.backupStores.has(storeId));
    const lastNames = this.#view.cluster?.recoveredAtMs === undefined ? [...this.#names] : [];
    const findLastId = (name: string): string | undefined =>
      lastNames.findLast(([id, last]) => last === name && before.some(({ vmId }) => vmId === id))?.[0];
    this.#restored = [];
    return ({ code, err }) => {
      const fail = (why: string): void => this.#fail(`wrong backup: roost ${words.join(" ")} ${why}`);
      for (const taken of this.#restored) {
        const name = subject === "--all" ? taken.vmName : subject;
        const problem = checkTaken(taken, currentIds.get(name) ?? findLastId(name), listOfName(name));
        if (problem !== null) fail(`took ${taken.id}, ${problem}`);
      }
      if (code === EXIT.ok || this.#restored.length > 0 || !/backup store/.test(err.slice(err.indexOf("error: ")))) return;
      if (isExcused("restore from a store that was not scanned", /not been scanned/.test(err))) return;
      if (isExcused("restore on a node that is not a voter", /is not a voter/.test(err))) return;
      const copy = findReachableCopy(listOfName(subject), (storeId) => readable.includes(storeId) && this.#canRead(storeId));
      if (copy !== undefined) fail(`failed, although ${copy.id} is the newest and can be read: ${err}`);
    };
  }

  #isStillIntact(id: string): boolean {
    const backup = this.#backups.get(id);
    return backup !== undefined && isIntact(backup);
  }

  #canRead(storeId: string): boolean {
    const store = this.#view.backupStores.get(storeId)!;
    return !this.#hiddenStores.has(ALL) && !this.#hiddenStores.has(store.name) && listStoreNodes(this.#view, store).length > 0;
  }
}

/**
 * @param currentId the VM that has the name or, of those with a backup, had it last
 * @param candidates the intact backups of the current VM or, if there is none, of all that had the name
 */
function checkTaken(taken: VmBackup, currentId: string | undefined, candidates: readonly VmBackup[]): string | null {
  if (currentId !== undefined && taken.vmId !== currentId) return "which is of another VM";
  if (taken.foreign === true && candidates.some(({ foreign }) => foreign !== true)) return "which is another cluster's";
  const newer = candidates.find(
    (one) => one.vmId === taken.vmId && getOriginalId(one.id) !== getOriginalId(taken.id) && compareBackups(one, taken) < 0,
  );
  return newer === undefined ? null : `although ${newer.id} is newer`;
}

function findReachableCopy(candidates: readonly VmBackup[], canRead: (storeId: string) => boolean): VmBackup | undefined {
  const [newest] = candidates.toSorted(compareBackups);
  return candidates.find(({ id, storeId }) => getOriginalId(id) === getOriginalId(newest!.id) && canRead(storeId));
}
