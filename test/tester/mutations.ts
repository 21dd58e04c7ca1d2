/**
 * Faults that roost once had, as edits to its source. The tester must find each of them without being told how (mutations.long.test.ts). The loader applies
 * those whose names match the regular expression in TESTER_MUTATION.
 */

export interface Mutation {
  /** The file in `src/`, a text that occurs in it once, and what replaces that. */
  edits: readonly (readonly [path: string, before: string, after: string])[];
  /** A regular expression for the kind of violation that it must cause. */
  causes: string;
  /** The search begins here. This seed found it when the table was last updated, but any change to the product can move that. */
  seed?: number;
  /** In place of a seed: the file in `regressions/` that finds it. */
  script?: string;
}

export const MUTATIONS: Readonly<Record<string, Mutation>> = {
  "a lost disk is replaced although its replica has the data": {
    edits: [["state/destruction.ts", "if (!point?.disks.some(({ target }) => target === disk.target)) return", "if (true) return"]],
    causes: "data loss",
    seed: 120,
  },
  "a restore closes a disk that only QEMU holds": {
    edits: [
      ["state/destruction.ts", 'if (destination?.kind === "vm") return { vm, closes: () => true };', ""],
      ["agent/vm/disks/only-copy.ts", "if (loss === undefined) return;", "return;"],
    ],
    causes: "data loss",
    script: "rollback-drops-a-lost-disk.txt",
  },
  "nothing saves a disk that only QEMU holds": {
    edits: [["agent/vm/disks/rescue.ts", "if (found !== undefined) return !found.isUnreadable;", ""]],
    causes: "stuck",
    script: "disk-that-only-qemu-holds.txt",
  },
  "a missing TPM file becomes a new TPM": {
    edits: [["agent/vm/disks/disks.ts", "(isNvram(step.disk) && !isTpmState(step.disk))", "isNvram(step.disk)"]],
    causes: "wrong data",
    seed: 118,
  },
  "a rollback removes newer disks without naming them": {
    edits: [["state/destruction.ts", "...displaced, ...removed, ", "...displaced, "]],
    causes: "(dry run|protection)",
    seed: 101,
  },
  "a service update removes the last member before its replacement fits": {
    edits: [
      [
        "controllers/service/controller.ts",
        "const obstacle = checkReplacement(view, service, status.role, vm);",
        "return null; const obstacle = null;",
      ],
    ],
    causes: "service",
    seed: 112,
  },
  "a snapshot is taken after a later start": {
    edits: [
      ["state/snapshot/captures.ts", "if (awaited?.id === vm.startsAfter) return;", "return;"],
      ["model/task/conflicts.ts", " || AWAITS_CAPTURES.has(task.action)", ""],
    ],
    causes: "wrong data",
    seed: 141,
  },
  "a backup stays ok after a restore has found it damaged": {
    edits: [["agent/backup/stores.ts", "for (let at = 0; at < damaged.length; at += MAX_BATCH)", "for (let at = 0; false; )"]],
    causes: "backup",
    seed: 103,
  },
  "a garbage collection trusts a listing without the known backups": {
    edits: [["storage/backup/collect.ts", "if (missing.length === 0) return;", "return;"]],
    causes: "data loss",
    script: "collection-without-manifests.txt",
  },
  "retention deletes the original of a damaged copy": {
    edits: [["model/backup/retention.ts", " && !needed.has(getOriginalId(backup.id))", ""]],
    causes: "retention",
    script: "damaged-copy.txt",
  },
  "an expired original leaves the trash while the store of its copy is gone": {
    edits: [["model/retention/trash.ts", "isExpired === true && hasUnreadableCopy(view, backup)", "false"]],
    causes: "retention",
    script: "copy-in-a-lost-store.txt",
  },
  "the trash expires by the wall clock": {
    edits: [
      ["state/retention/trash.ts", "before.elapsedMs + passedMs", "before.elapsedMs + Math.max(0, tx.atMs - before.wallMs)"],
      ["state/retention/trash.ts", "Math.abs(jumpMs) > MAX_CLOCK_ERROR_MS", "false"],
    ],
    causes: "(data loss|retention)",
    script: "clock-jumps-ahead.txt",
  },
  "a backup with a date in the future counts as the newest": {
    edits: [["state/backup/backups.ts", "if (previousMs >= atMs) backup.orderMs = previousMs + 1;", ""]],
    causes: "retention",
    script: "clock-jumps-ahead.txt",
  },
  "a changed schedule lets backups expire without consent": {
    edits: [["api/data-loss.ts", "[...held.flat(), ...expiring, ", "[...held.flat(), "]],
    causes: "retention",
    script: "schedule-with-an-old-name.txt",
  },
  "the trash is shortened without consent": {
    edits: [["model/retention/losses.ts", 'if (keepMs >= getSettings(view)["trash.keepMs"]) return [];', "return [];"]],
    causes: "data loss",
    script: "shorter-trash.txt",
  },
  "a restored state applies its old rules at once": {
    edits: [["state/cluster/recovery.ts", '  holdDeletion(tx, { kind: "recovery" });\n', ""]],
    causes: "retention",
    script: "old-rule-after-a-state-restore.txt",
  },
  "a free subnet is chosen outside the state machine": {
    edits: [["model/resources/network.ts", "  allocators: { subnet: allocateSubnet },\n", ""]],
    causes: "needless refusal",
    seed: 138,
  },
  "a quota allows a snapshot, but not the rollback to it": {
    edits: [["state/access/quotas.ts", "if (created.length === 0) return used;", "return used;"]],
    causes: "needless refusal",
    seed: 102,
  },
  "disks cannot move back to a pool that has their old copies": {
    edits: [
      [
        "state/volume/disk-move.ts",
        'if (vm.desired.power === "on") throw unsettledError(vm);',
        'if (tx.rows("volumes", (row) => row.pool === pool.name && row.lastVmId === vm.id && row.removed !== undefined).length > 0) throw precondition("volume-unsettled", "the name is taken"); if (vm.desired.power === "on") throw unsettledError(vm);',
      ],
    ],
    causes: "needless refusal",
    seed: 101,
  },
  "a restore takes another cluster's VM with the same name": {
    edits: [["model/backup/choose.ts", "if (ids.size === 1) return null;", "return null;"]],
    causes: "wrong backup",
    script: "restore-with-two-clusters.txt",
  },
  "a restored state is trusted to list the newest backup": {
    edits: [["state/cluster/recovery.ts", "  forgetScans(tx);\n", ""]],
    causes: "wrong backup",
    script: "restore-after-a-state-restore.txt",
  },
  "a restore ignores the copy of a backup whose store is gone": {
    edits: [["model/backup/choose.ts", "(reason === null ? backup : [])", "(reason === null && !isCopy(backup) ? backup : [])"]],
    causes: "wrong backup",
    script: "restore-from-the-second-store.txt",
  },
  "a failed node keeps the slots of its jobs": {
    edits: [["state/reactions.ts", "abandonNodeTasks, releaseNodeSlots, ", "abandonNodeTasks, "]],
    causes: "slot",
    script: "slots-of-a-failed-node.txt",
  },
  "a cancelled job keeps its slot": {
    edits: [["state/task/reduce.ts", "onCancelled(withoutSlots(task), ", "onCancelled(task, "]],
    causes: "slot",
    script: "slots-of-cancelled-backups.txt",
  },
  "a verification clears the failed scan of a store": {
    edits: [["state/backup/store-failures.ts", 'if (action !== "scan-backups") return failures;', "if (true) return {};"]],
    causes: "false green",
    script: "green-in-a-failed-store.txt",
  },
  "a pass of an older backup hides a failed restore test": {
    edits: [["model/backup/evidence.ts", " && result.backupOrderMs >= failure.backupOrderMs", ""]],
    causes: "false green",
    script: "green-by-an-older-test.txt",
  },
  "the proof of a restore test outlives its backup": {
    edits: [
      [
        "api/protection/checks.ts",
        "if (test === undefined || backup === undefined)",
        'if (test === undefined && [...view.tasks.values()].some((task) => task.action === "test-backup" && task.state === "done")) return { state: "ok", evidence: { kind: "booted", atMs: nowMs, backup: restorable[0]!.id, store: "store" } }; if (test === undefined || backup === undefined)',
      ],
    ],
    causes: "false green",
    script: "green-by-an-older-test.txt",
  },
  "a VM survives its node although only QEMU holds its disk": {
    edits: [["controllers/ha/verdict.ts", "return DISK_LOST;", "{}"]],
    causes: "false green",
    script: "green-with-a-lost-disk.txt",
  },
  "a copy counts although only the cluster has its key": {
    edits: [["model/protection/impact.ts", 'backups("key not saved")', "NOT_DATA"]],
    causes: "false green",
    script: "green-without-a-key.txt",
  },
};

export function applyMutation(path: string, source: string): string {
  const pattern = process.env["TESTER_MUTATION"];
  const edits = Object.entries(MUTATIONS).flatMap(([name, mutation]) => (pattern && new RegExp(pattern).test(name) ? mutation.edits : []));
  return edits.reduce((text, [file, before, after]) => (file === path ? text.replace(before, () => after) : text), source);
}
