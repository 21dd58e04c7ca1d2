/**
 * Faults to inject, as edits to roost's source. The tester must find each of them without being told what to look for (mutations.long.test.ts).
 *
 * Loading the product takes longer than replaying a script. So all edits are made at once, and each has an effect only while its mutation is
 * switched on (mutant schemata).
 */
import { HOLD_MUTATIONS } from "./hold-mutations.ts";
import { LINK_MUTATIONS } from "./link-mutations.ts";
import { RECOVERY_MUTATIONS } from "./recovery-mutations.ts";
import { USE_MUTATIONS } from "./use-mutations.ts";

export interface Mutation {
  /**
   * The file in `src/`, a text that occurs in it once, and what replaces that. There, `$&` stands for the text, and `MUTATED` is true while the
   * mutation is switched on. It must not be evaluated while the module loads.
   */
  edits: readonly (readonly [path: string, before: string, after: string])[];
  /** A regular expression for the kind of violation that it must cause. */
  causes: string;
  /** The file in `regressions/` that finds it. */
  script: string;
  /** The tier without daemons finds it too. */
  isFast?: true;
}

export const MUTATIONS: Readonly<Record<string, Mutation>> = {
  "a vdc's history goes by its name": {
    edits: [["model/access/vdc-identity.ts", "return vdc === DEFAULT_VDC || (vdcId", "return MUTATED || vdc === DEFAULT_VDC || (vdcId"]],
    causes: "tenants",
    script: "vdc-name-reused.txt",
  },
  "a withdrawn cluster shutdown forgets a slow guest": {
    edits: [
      ["state/vm/owed-starts.ts", "vm.deferredPower === undefined &&", "!MUTATED && $&"],
      ["state/vm/vm.ts", "else if (mayStillStop(tx, vm))", "else if (!MUTATED && mayStillStop(tx, vm))"],
    ],
    causes: "failover",
    script: "guest-obeys-late.txt",
  },
  "a deleted VM's name stays in its lists": {
    edits: [["model/vm/name-lists.ts", "if (!stays) kept", "if (!stays && !(MUTATED && after === undefined)) kept"]],
    causes: "identity",
    script: "name-of-a-deleted-vm.txt",
  },
  "a VM leaves the trash without its firewall": {
    edits: [
      ["model/vm/name-lists.ts", "protects && one.id === ids[0]));", "!MUTATED && one.id === ids[0] && protects));"],
      ["model/vm/name-lists.ts", "listed.has(trashedName)", "!MUTATED && $&"],
    ],
    causes: "identity",
    script: "name-of-a-deleted-vm.txt",
  },
  "a rollback brings back the snapshot's HA settings": {
    edits: [["model/vm/inheritance.ts", "getPresent(derivation)?.ha", "MUTATED ? ha : $&"]],
    causes: "rollback",
    script: "rollback-keeps-protection.txt",
  },
  "a keeper is not given the pause of HA": {
    edits: [
      [
        "agent/keeper/pause.ts",
        'await propose({ type: "node.pause", nodeId, pauseRevision, durationMs });',
        "$& if (MUTATED) durationMs = 1;",
      ],
    ],
    causes: "disturbed",
    script: "network-maintenance.txt",
  },
  "HA off leaves the keeper's deadline": {
    edits: [["agent/vm/keeper-registration.ts", "claim.deadline ||", "(MUTATED && claim.disarmed !== undefined) || $&"]],
    causes: "disturbed",
    script: "network-maintenance.txt",
  },
  ...USE_MUTATIONS,
  ...RECOVERY_MUTATIONS,
  ...HOLD_MUTATIONS,
  ...LINK_MUTATIONS,
  "a check that could not run passes": {
    edits: [["controllers/health/runner.ts", 'return why === null ? { is: "pass" }', 'return MUTATED || why === null ? { is: "pass" }']],
    causes: "false green",
    script: "alert-outlasts-a-silent-node.txt",
  },
  "a truncated file is not reported": {
    edits: [["model/health/volume-files.ts", "problem === null || isReported", "MUTATED || $&"]],
    causes: "false green",
    script: "each-fault-shows.txt",
  },
  "a VM that a crash has left off is not reported": {
    edits: [["model/health/vms.ts", "isLeftOffByCrash({ state, history }) ?", "!MUTATED && $&"]],
    causes: "false green",
    script: "each-fault-shows.txt",
  },
  "an alert ends although its check fails": {
    edits: [["controllers/alert/changes.ts", '!problems.has(key) && judge(alert).is === "pass"', "MUTATED || ($&)"]],
    causes: "false green",
    script: "alerts-outlast-storage-faults.txt",
  },
  "a wrong clock is not reported": {
    edits: [["model/health/clock-skew.ts", "size <= SKEW_WARNING_MS + boundMs", "MUTATED || $&"]],
    causes: "false green",
    script: "each-fault-shows.txt",
  },
  "a guest that powers off while its agent is down counts as crashed": {
    edits: [["agent/vm/missed-ends.ts", "if (end) ends", "if (!MUTATED && end) ends"]],
    causes: "restart policy",
    script: "power-off-without-an-agent.txt",
  },
  "a new keeper learns of a migrating VM only after the migration": {
    edits: [["agent/keeper/supervisor.ts", "at < refs.length;", "!MUTATED && $&"]],
    causes: "bug",
    script: "keeper-killed-in-a-migration.txt",
  },
  "nodes replace their keepers at the same time": {
    edits: [["agent/keeper/replacement.ts", "const [first] = listKeeperQueue", "if (MUTATED) return true; $&"]],
    causes: "bug",
    script: "keepers-in-turn.txt",
  },
  "a backup leaves out the disks in place": {
    edits: [["agent/capture/sources.ts", "isBackup === true ?", "!MUTATED && $&"]],
    causes: "data loss|backup|wrong data",
    script: "backup-of-disks-in-place.txt",
  },
  "no change leads to a state backup": {
    edits: [["controllers/cluster/state-backups.ts", "if (!matters(change)) return;", "if (MUTATED) return; $&"]],
    causes: "data loss",
    script: "state-from-the-first-store.txt",
  },
  "a backup keeps the name that its VM had": {
    edits: [["state/backup/names.ts", "if (own.length === 0) return;", "if (MUTATED) return; $&"]],
    causes: "wrong backup",
    script: "restore-after-a-rename.txt",
  },
  "a scan ignores the records of renames": {
    edits: [["state/backup/store-index.ts", "importNames(tx, store, names);", "if (!MUTATED) $&"]],
    causes: "wrong backup",
    script: "restore-after-a-rename.txt",
  },
  "a lost disk is replaced although its replica has the data": {
    edits: [["state/destruction.ts", "!point?.disks.some(({ target }) => target === disk.target)", "MUTATED || $&"]],
    causes: "data loss",
    script: "replace-a-replicated-disk.txt",
  },
  "a restore closes a disk that only QEMU holds": {
    edits: [
      ["state/destruction.ts", "return { vm, closes: () => true };", "if (!MUTATED) $&"],
      ["agent/vm/disks/only-copy.ts", "if (loss === undefined) return;", "if (MUTATED) return; $&"],
    ],
    causes: "data loss",
    script: "rollback-drops-a-lost-disk.txt",
  },
  "nothing saves a disk that only QEMU holds": {
    edits: [["agent/vm/disks/rescue.ts", "if (found !== undefined) return !found.isUnreadable;", "if (!MUTATED) $&"]],
    causes: "stuck",
    script: "disk-that-only-qemu-holds.txt",
  },
  "a restart books capacity that its node does not have": {
    edits: [["state/vm/bookings.ts", "if (checkPlacement(", "if (!MUTATED && checkPlacement("]],
    causes: "capacity",
    script: "restart-on-a-disabled-node.txt",
  },
  "an unplanned start applies pending changes": {
    edits: [["model/vm/next-run.ts", "const proven = vm.fallbackDefinition ??", "$& (MUTATED ? vm.nextDefinition : undefined) ??"]],
    causes: "restart",
    script: "restart-with-a-refused-change.txt",
  },
  "the end of a claim books nothing": {
    edits: [["state/vm/transitions.ts", "return { ...proven, booking:", "if (MUTATED) return proven; $&"]],
    causes: "restart",
    script: "crash-on-a-full-node.txt",
  },
  "placements overlook bookings": {
    edits: [["model/placement/holds.ts", "if (booking === undefined) return holds;", "if (MUTATED) return holds; $&"]],
    causes: "capacity",
    script: "crash-on-a-full-node.txt",
  },
  "the source of a migration destroys its guest although the handover was refused": {
    edits: [["agent/vm/status-reporter.ts", 'observed.kind === "handed-over"', "!MUTATED && $&"]],
    causes: "disruption",
    script: "abort-just-before-the-handover.txt",
    isFast: true,
  },
  "a call to a guest agent does not wait for a capture's pause": {
    edits: [["agent/guest-agents/guest.ts", "this.#pauseEnd !== null", "!MUTATED && $&"]],
    causes: "refused",
    script: "guest-agent-during-a-capture.txt",
  },
  "a node sends all its VMs at once": {
    edits: [["agent/vm/reconcile.ts", "input.queuedMigrations?.has(vm.id) === true", "!MUTATED && $&"]],
    causes: "bug",
    script: "many-migrations-from-one-node.txt",
  },
  "a drain splits a same-node group": {
    edits: [["model/placement/same-node.ts", "if (companions.length === 0) return null;", "if (MUTATED) return null; $&"]],
    causes: "disruption",
    script: "drain-of-a-same-node-group.txt",
  },
  "a disk that cannot grow keeps its VM from starting": {
    edits: [["agent/vm/disks/disks.ts", "if (kept === null) throw error;", "if (MUTATED) throw error; $&"]],
    causes: "needless failure",
    script: "disk-larger-than-its-pool.txt",
  },
  "a disk that cannot be created stays pending": {
    edits: [["state/vm/refused-disks.ts", "nextDefinition === undefined || plugging === undefined", "MUTATED || $&"]],
    causes: "needless failure",
    script: "disk-larger-than-its-pool.txt",
  },
  "a missing TPM file becomes a new TPM": {
    edits: [["agent/vm/disks/disks.ts", "isUefiVariables(step.disk)", "(MUTATED ? isNvram(step.disk) : $&)"]],
    causes: "wrong data",
    script: "missing-tpm-file.txt",
  },
  "a rollback removes newer disks without naming them": {
    edits: [["state/destruction.ts", "...removed,", "...(MUTATED ? [] : removed),"]],
    causes: "(dry run|protection)",
    script: "rollback-removes-a-newer-disk.txt",
    isFast: true,
  },
  "a service update removes the last member before its replacement fits": {
    edits: [["controllers/service/controller.ts", "noReplacement === null && obstacle === undefined", "MUTATED || ($&)"]],
    causes: "service",
    script: "update-that-fits-nowhere.txt",
    isFast: true,
  },
  "a drain restarts all members of a role at once": {
    edits: [["model/disruption/members.ts", "if (groups.length === 0) return [];", "if (MUTATED) return []; $&"]],
    causes: "disruption",
    script: "drain-restarts-a-service.txt",
    isFast: true,
  },
  "the failover reserve holds back a VM that a drain has shut down": {
    edits: [["controllers/placement/admission.ts", "vm.desired.isReturning !== true", "(MUTATED || $&)"]],
    causes: "disruption",
    script: "drain-with-a-reserve.txt",
    isFast: true,
  },
  "a drain finishes while its node has a VM's only replica": {
    edits: [["model/disruption/assess.ts", "...listReplicaCosts(view, node),", "...(MUTATED ? [] : listReplicaCosts(view, node)),"]],
    causes: "disruption",
    script: "drain-with-a-replica.txt",
  },
  "a dry run does not name the port forward that goes with a VM": {
    edits: [["state/cascades.ts", "return [...announced, ...deleted];", "if (MUTATED) return []; $&"]],
    causes: "dry run",
    script: "remove-a-forwarded-nic.txt",
  },
  "a response does not say what protection is lost": {
    edits: [["api/context.ts", "await reportLosses?.();", "if (!MUTATED) $&"]],
    causes: "dry run",
    script: "lose-protection.txt",
  },
  "the scheduler breaks ties differently from its forecasts": {
    edits: [["controllers/placement/controller.ts", "wanted, TIE_SEED,", "wanted, MUTATED ? rotation : TIE_SEED,"]],
    causes: "dry run",
    script: "create-on-equal-nodes.txt",
  },
  "a snapshot is taken after a later start": {
    edits: [
      ["state/snapshot/captures.ts", "if (awaited?.id === vm.startsAfter) return;", "if (MUTATED) return; $&"],
      ["model/task/conflicts.ts", "AWAITS_CAPTURES.has(task.action)", "(!MUTATED && $&)"],
    ],
    causes: "wrong data",
    script: "snapshot-then-start.txt",
    isFast: true,
  },
  "a backup stays ok after a restore has found it damaged": {
    edits: [["agent/backup/damage.ts", "for (let at = 0; at < damaged.length; at += MAX_BATCH)", "if (!MUTATED) $&"]],
    causes: "backup",
    script: "restore-finds-damage.txt",
  },
  "a garbage collection trusts a listing without the known backups": {
    edits: [["storage/backup/collect.ts", "if (missing.length === 0) return;", "if (MUTATED) return; $&"]],
    causes: "data loss",
    script: "collection-without-manifests.txt",
  },
  "retention deletes the original of a damaged copy": {
    edits: [["model/backup/retention.ts", "!needed.has(getOriginalId(backup.id))", "(MUTATED || $&)"]],
    causes: "retention",
    script: "damaged-copy.txt",
  },
  "an expired original leaves the trash while the store of its copy is gone": {
    edits: [["model/retention/trash.ts", "isExpired === true && hasUnreadableCopy(view, backup)", "!MUTATED && $&"]],
    causes: "retention",
    script: "copy-in-a-lost-store.txt",
  },
  "the trash expires by the wall clock": {
    edits: [
      [
        "state/retention/trash.ts",
        "before.elapsedMs + passedMs",
        "before.elapsedMs + (MUTATED ? Math.max(0, tx.atMs - before.wallMs) : passedMs)",
      ],
      ["state/retention/trash.ts", "Math.abs(jumpMs) > MAX_CLOCK_ERROR_MS", "!MUTATED && $&"],
    ],
    causes: "(data loss|retention)",
    script: "clock-jumps-ahead.txt",
  },
  "a backup with a date in the future counts as the newest": {
    edits: [["state/backup/backups.ts", "if (previousMs >= atMs) backup.orderMs = previousMs + 1;", "if (!MUTATED) $&"]],
    causes: "retention",
    script: "clock-jumps-ahead.txt",
  },
  "a changed schedule lets backups expire without consent": {
    edits: [["api/data-loss.ts", "[...held.flat(), ...expiring, ", "[...held.flat(), ...(MUTATED ? [] : expiring), "]],
    causes: "retention",
    script: "schedule-with-an-old-name.txt",
  },
  "the trash is shortened without consent": {
    edits: [["model/retention/losses.ts", 'if (keepMs >= getSettings(view)["trash.keepMs"]) return [];', "if (MUTATED) return []; $&"]],
    causes: "data loss",
    script: "shorter-trash.txt",
    isFast: true,
  },
  "a restored state applies its old rules at once": {
    edits: [["state/cluster/recovery.ts", 'holdDeletion(tx, { kind: "recovery" });', "if (!MUTATED) $&"]],
    causes: "retention",
    script: "old-rule-after-a-state-restore.txt",
  },
  "a free subnet is chosen outside the state machine": {
    edits: [["api/resources.ts", "before === undefined && kind.allocators", "!MUTATED && $&"]],
    causes: "needless refusal",
    script: "overlapping-networks.txt",
    isFast: true,
  },
  "a quota allows a snapshot, but not the rollback to it": {
    edits: [
      ["state/access/quotas.ts", "if (task === undefined || others.length > 0) return false;", "if (MUTATED) return false; $&"],
      ["state/access/quotas.ts", "if (listNewReplacements(tx, vdc).length === 0) return [];", "if (MUTATED) return []; $&"],
    ],
    causes: "needless refusal",
    script: "rollback-at-the-quota.txt",
    isFast: true,
  },
  "disks cannot move back to a pool that has their old copies": {
    edits: [
      [
        "state/volume/disk-move.ts",
        'if (vm.desired.power === "on") throw unsettledError(vm);',
        'if (MUTATED && tx.rows("volumes", (row) => row.pool === pool.name && row.lastVmId === vm.id && row.removed !== undefined).length > 0) throw precondition("volume-unsettled", "the name is taken"); $&',
      ],
    ],
    causes: "needless refusal",
    script: "move-disks-back.txt",
    isFast: true,
  },
  "a restore takes another cluster's VM with the same name": {
    edits: [["model/backup/choose.ts", "if (ids.size === 1) return null;", "if (MUTATED) return null; $&"]],
    causes: "wrong backup",
    script: "restore-with-two-clusters.txt",
  },
  "a restored state is trusted to list the newest backup": {
    edits: [
      [
        "model/resources/backup-store.ts",
        "...store }) => store,",
        "...store }) => (MUTATED ? { ...store, scannedAtMs: _scanned } : store),",
      ],
    ],
    causes: "wrong backup",
    script: "restore-after-a-state-restore.txt",
  },
  "a restore ignores the copy of a backup whose store is gone": {
    edits: [
      ["model/backup/choose.ts", "(reason === null ? backup : [])", "(reason === null && !(MUTATED && isCopy(backup)) ? backup : [])"],
    ],
    causes: "wrong backup",
    script: "restore-from-the-second-store.txt",
  },
  "a failed node keeps the slots of its jobs": {
    edits: [["state/task/slots.ts", "const mayReturn = ", "if (MUTATED) return; $&"]],
    causes: "slot",
    script: "slots-of-a-failed-node.txt",
  },
  "a backup waits for a migration in a slot": {
    edits: [["model/task/target.ts", "return vm !== undefined && !canCapture", "return !MUTATED && vm !== undefined && !canCapture"]],
    causes: "slot",
    script: "backup-behind-a-migration.txt",
  },
  "a stopped VM's work stays with its last node": {
    edits: [["state/task/assign.ts", "if (worker === undefined) return;", "if (MUTATED) return; $&"]],
    causes: "stuck",
    script: "stopped-vm-on-a-failed-node.txt",
  },
  "a cancelled job keeps its slot": {
    edits: [["state/task/reduce.ts", "onCancelled(withoutSlots(task), ", "onCancelled(MUTATED ? task : withoutSlots(task), "]],
    causes: "slot",
    script: "slots-of-cancelled-backups.txt",
    isFast: true,
  },
  "a backup protects a volume that it does not contain": {
    edits: [["api/protection/checks.ts", 'if (newer !== "")', 'if (!MUTATED && newer !== "")']],
    causes: "false green",
    script: "green-with-another-volume.txt",
  },
  "a verification clears the failed scan of a store": {
    edits: [["state/backup/store-failures.ts", 'if (action !== "scan-backups") return failures;', "if (MUTATED) return {}; $&"]],
    causes: "false green",
    script: "green-in-a-failed-store.txt",
  },
  "nothing probes a store": {
    edits: [["agent/backup/probe.ts", "if (row === undefined) return;", "if (MUTATED) return; $&"]],
    causes: "false green",
    script: "green-in-an-empty-store.txt",
  },
  "a backup does not read back what it reuses": {
    edits: [["storage/backup/write.ts", "if (damaged.length === 0) return false;", "if (MUTATED) return false; $&"]],
    causes: "false green",
    script: "backup-after-damage.txt",
  },
  "retention takes the last backup that has passed its test": {
    edits: [["model/backup/retention.ts", "return [tested, checked]", "if (MUTATED) return []; $&"]],
    causes: "retention",
    script: "last-tested-backup.txt",
  },
  "a pass of an older backup hides a failed restore test": {
    edits: [["model/backup/evidence.ts", "result.backupOrderMs >= failure.backupOrderMs", "(MUTATED || $&)"]],
    causes: "false green",
    script: "green-by-an-older-test.txt",
  },
  "the proof of a restore test outlives its backup": {
    edits: [
      [
        "api/protection/checks.ts",
        "if (test === undefined || backup === undefined)",
        'if (MUTATED && test === undefined && [...view.tasks.values()].some((task) => task.action === "test-backup" && task.state === "done")) return { state: "ok", evidence: { kind: "booted", atMs: nowMs, backup: restorable[0]!.id, store: "store" } }; $&',
      ],
    ],
    causes: "false green",
    script: "green-by-an-older-test.txt",
  },
  "a VM survives its node although only QEMU holds its disk": {
    edits: [["controllers/ha/verdict.ts", "return DISK_LOST;", "if (!MUTATED) $&"]],
    causes: "false green",
    script: "green-with-a-lost-disk.txt",
  },
  "a copy counts although only the cluster has its key": {
    edits: [
      [
        "model/protection/impact.ts",
        '"key-unconfirmed": backups("key not saved")',
        'get "key-unconfirmed"() { return MUTATED ? NOT_DATA : backups("key not saved"); }',
      ],
    ],
    causes: "false green",
    script: "green-without-a-key.txt",
  },
  "a voter falls back after it has voted": {
    edits: [
      [
        "daemon/upgrade/switch/watcher.ts",
        "await waitForUpgradedAgent({ node: (await readIdentity(data))!.identity.name, config })",
        '$&.catch(async (thrown) => { if (!MUTATED) throw thrown; await killAgent(config); const { restorePreviousLevel } = await import("./data.ts"); await restorePreviousLevel(data); await this.#fallBack(config, order, null); })',
      ],
    ],
    causes: "fallback",
    script: "switch-voter-cut-off.txt",
  },
  "the base of a switch drops an entry that may be committed": {
    edits: [["model/upgrade/switch.ts", "isQuorum(voters.length - lacking.length)", "!MUTATED && $&"]],
    causes: "lost write",
    script: "switch-with-unapplied-entries.txt",
  },
  "a node joins a switch although its old log has changed": {
    edits: [["daemon/upgrade/switch/records.ts", "attempt.report.lastIndex === log.lastIndex", "MUTATED || $&"]],
    causes: "lost write",
    script: "switch-from-an-outdated-base.txt",
  },
  "an agent starts its keeper before the first commit of a level": {
    edits: [["daemon/parts/switch.ts", "await used.promise;", "if (!MUTATED) $&"]],
    causes: "early change",
    script: "switch-voter-cut-off.txt",
  },
};

const SWITCH = "roostMutation";
let areInstalled = false;

/** Call this before anything in `src/` is loaded. */
export function installMutations(): void {
  areInstalled = true;
}

/** Null switches them all off. */
export function switchMutation(name: string | null): void {
  if (name !== null && !(areInstalled && Object.hasOwn(MUTATIONS, name))) throw new Error(`there is no mutation "${name}"`);
  Reflect.set(globalThis, SWITCH, name);
}

/** For the loader. */
export function applyMutations(path: string, source: string): string {
  if (!areInstalled) return source;
  let edited = source;
  for (const [name, { edits }] of Object.entries(MUTATIONS))
    for (const [file, before, after] of edits)
      if (file === path) edited = edited.replace(before, after.replaceAll("MUTATED", `(globalThis.${SWITCH} === ${JSON.stringify(name)})`));
  return edited;
}
