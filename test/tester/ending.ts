/**
 * How every run ends. Once the faults are over, every task ends. The newest backups that pass a verification restore. After everything is
 * deleted, nothing is left, and `roost doctor` has no findings.
 */
import { basename } from "node:path";
import { seededRandom } from "../../src/base/random.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { isInternalVolume } from "../../src/model/volume/volume.ts";
import type { View } from "../../src/model/view.ts";
import { MARKER_NAME } from "../../src/storage/dir/pool-marker.ts";
import { TAGS_NAME } from "../../src/storage/dir/tags.ts";
import { isStorageClean, listRepairs } from "./cluster-storage.ts";
import { isExcused } from "./excuses.ts";
import { FOREIGN_DISK } from "./foreign-disks.ts";
import { HOME, listHosts } from "./testbed.ts";
import { TENANTS } from "./invariants.ts";
import { isChange, listHints, tryFillHint } from "./hints.ts";
import { listLockedStores, LOCK_MS } from "./object-lock.ts";
import { Picker } from "./picker.ts";
import { checkProtectionAtEnd, stageAnyDisaster } from "./protection.ts";
import type { Run } from "./run.ts";
import { listStoreNodes } from "../../src/model/backup/store.ts";
import { FINISHED_STATES } from "../../src/model/task/task.ts";
import { findAnyBackup, isIntact, listTrashedBackups } from "../../src/model/backup/backup.ts";
import { checkRestored } from "../../src/model/backup/dependencies.ts";
import { formatText } from "../../src/model/messages/format.ts";
import { isSaved } from "../../src/model/vm/memory-image.ts";
import { DEFAULT_VDC } from "../../src/model/vm/vm.ts";
import { REFUSED_CPUS } from "./platform/qemu.ts";
import { RESERVE_NAME } from "../../src/storage/dir/reserve.ts";
import { requireNoGaps } from "./health.ts";
import { isNamedFile } from "./named-files.ts";
import { RECORDS_NAME } from "../../src/storage/dir/records.ts";
import { HEADER_NAME } from "../../src/model/recovery/records.ts";

const SETTLE_LIMIT_MS = 5 * 60_000;
const MAX_RESTORES = 3;
const RESCUE_MS = 660_000;
/** For each finding. One that covers several VMs changes with each that is put right, and then starts again. */
const REMEDY_ROUNDS = 6;
/** So many rounds end with a wait before any finding is given up. */
const REMEDY_WAITS = 2;
const MAX_REMEDY_ROUNDS = 40;
/** A finding may clear by itself, at a controller's next attempt. */
const RETRY_MS = 60_000;
const VERIFY_LIMIT_MS = 2_000;
const DISK_START_MS = 20_000;
/** Each attempt may itself take seconds. */
const READ_LIMIT_MS = 10_000;
const OUTSIDE_SUBJECT = /^(load balancer|certificate|VPN peer|receiver|host device) /;
const EXPORT_PATH = `${HOME}/exported.yaml`;
const UPLOAD = /^\.roost-upload\./;
/** Some things can be deleted only after others. */
const DELETE_ROUNDS = 4;

/** The command that deletes a row, by table, for those that a run creates. */
const DELETE_COMMANDS = {
  schedules: "schedule delete",
  backupSchedules: "backup schedule delete",
  policies: "policy delete",
  services: "service delete --now",
  portForwards: "port-forward delete",
  loadBalancers: "lb delete",
  certificates: "certificate delete",
  floatingIps: "ip delete",
  natGateways: "nat-gateway delete",
  vpnPeers: "vpn peer delete",
  vpns: "vpn delete",
  clusterAddresses: "cluster address delete",
  firewalls: "firewall delete",
} as const satisfies Partial<Record<keyof View, string>>;

const MUST_BE_EMPTY = [
  "certificates",
  "vms",
  "trash",
  "volumes",
  "snapshots",
  "diskReplicas",
  "vmBackups",
  "backupTrash",
  "services",
  "leases",
  "edges",
  "userData",
  "scheduleRuns",
] as const;

export async function endRun(run: Run): Promise<void> {
  for (const phase of [
    endFaults,
    awaitRescues,
    startStoppedVms,
    checkProtectionAtEnd,
    checkStoredBackups,
    attackLockedStores,
    restoreBackups,
    outlastLocks,
    followRemedies,
    stageAnyDisaster,
    outlastLocks,
    deleteEverything,
    checkLeftovers,
  ])
    if (run.violation === null) await phase(run);
}

async function settle(run: Run): Promise<void> {
  if (await run.waitUntilIdle(SETTLE_LIMIT_MS)) {
    const isRead = run.testbed.checkIdleVolumes() || (await run.waitUntil(() => run.testbed.checkIdleVolumes(), READ_LIMIT_MS));
    return isRead ? undefined : run.fail("stuck: the volumes cannot be read");
  }
  const tasks = run.listOpenTasks().map(({ id, action, object, jobs }) => {
    const open = jobs.filter(({ state }) => state !== "done").map(({ name, state, error }) => `${name} ${state} ${JSON.stringify(error)}`);
    return `${id} ${action} ${object.name} (${open.join(", ")})`;
  });
  run.fail(`stuck: ${tasks.join("; ") || "the cluster does not come to rest"}`);
}

async function deleteRows(run: Run, tables: readonly (keyof typeof DELETE_COMMANDS)[]): Promise<void> {
  for (const table of tables) for (const { name } of run.view[table].values()) await run.roost(`${DELETE_COMMANDS[table]} ${name} --yes`);
}

async function endFaults(run: Run): Promise<void> {
  await run.step("repair");
  await run.step("interrupt");
  await run.waitUntil(() => run.areNodesUp, SETTLE_LIMIT_MS);
  // Its last reboot may be under way.
  for (let round = 0; round < 3 && ["running", "stopped"].includes(run.view.cluster?.reboot?.state ?? ""); round++) {
    await run.roost("cluster reboot --cancel");
    await run.step("wait 20000");
    await run.waitUntil(() => run.areNodesUp, SETTLE_LIMIT_MS);
  }
  for (const { id, pending } of run.view.scheduleRuns.values()) {
    const open = [...run.view.tasks.values()].filter(
      ({ scheduleRunId, state }) => scheduleRunId === id && !FINISHED_STATES.has(state),
    ).length;
    if (open !== pending) run.fail(`schedule: run ${id} waits for ${pending} tasks, but has ${open}`);
  }
  await deleteRows(run, ["schedules", "backupSchedules", "policies"]);
  for (const { name, disabled, drain } of run.view.nodes.values()) {
    if (drain !== undefined) await run.roost(`node undrain ${name}`);
    if (disabled === true) await run.roost(`node enable ${name}`);
  }
  // A disk that has been replaced is empty. Its node refuses to take it over until it has reported that.
  for (const name of listHosts(run.view)) {
    if (run.testbed.listPoolFiles(name, "local").includes(MARKER_NAME)) continue;
    const isReported = (): boolean => run.view.nodes.get(run.view.nodeIdByName.get(name)!)!.info!.pools.some(({ available }) => !available);
    if (await run.waitUntil(isReported, RETRY_MS)) await run.roost(`pool take-over fast --node ${name} --yes`);
  }
  await healStorage(run);
  // Until its next check, a node still calls a pool full, and rightly gets no VM that needs it.
  await run.waitUntil(() => run.arePoolsUsable, RETRY_MS);
  await settle(run);
}

/** Gives each node a working storage disk again, without accepting any loss, and waits until all replicas are restored. */
async function healStorage(run: Run): Promise<void> {
  for (let round = 0; !(await run.waitUntil(() => isStorageClean(run.view), DISK_START_MS)) && run.violation === null; round++) {
    if (round * DISK_START_MS > SETTLE_LIMIT_MS) return run.fail(`stuck: ${(await run.roost("storage show")).out}`);
    for (const command of listRepairs(run.view, run.testbed.failedStorageDisks)) await run.roost(`${command} --yes`);
  }
}

/** Their guests check the disks. A start may fail over a lost file, but must never find other data. */
async function startStoppedVms(run: Run): Promise<void> {
  for (const { definition } of run.view.vms.values())
    if (definition.cpus === REFUSED_CPUS) await run.roost(`vm set ${definition.name} --cpus 1 --yes`);
  const checkTasks = run.expectTasksToSucceed();
  for (const { state, definition, member } of run.view.vms.values())
    if (state === "stopped" && !member) await run.roost(`vm start ${definition.name}`);
  await settle(run);
  checkTasks("starting the stopped VMs");
  await run.step("wait 0");
  await requireGuestIo(run);
}

/** A guest writes between two reads, and responds to neither while its disks are blocked. */
async function requireGuestIo(run: Run): Promise<void> {
  const before = new Map(run.testbed.listGuests().map(({ vmId, reads = 0 }) => [vmId, reads]));
  const listBlocked = (): string[] =>
    run.testbed.listGuests().flatMap(({ vmId, reads = Infinity, isFrozen = false }) => {
      const vm = run.view.vms.get(vmId);
      return vm?.state === "running" && (isFrozen || reads < (before.get(vmId) ?? 0) + 2) ? vm.definition.name : [];
    });
  if (!(await run.waitUntil(() => listBlocked().length === 0, RETRY_MS))) run.fail(`stuck: the I/O of ${listBlocked().join()} is blocked`);
}

/** Every backup that was made, and that neither a user nor its time in the trash has purged, is in its store with all of its data. */
async function checkStoredBackups(run: Run): Promise<void> {
  const { view, retention } = run;
  if (view.vmBackups.size + view.backupTrash.size + retention.listStored().length === 0) return;
  // Nodes notice that a store is back only at their next check.
  const areStoresBack = (): boolean => [...view.backupStores.values()].every((store) => listStoreNodes(view, store).length > 0);
  if (!areStoresBack()) await run.waitUntil(areStoresBack, RETRY_MS);
  for (const { name } of view.backupStores.values()) await run.roost(`backup store scan ${name} --wait`);
  const trashed = listTrashedBackups(view).map(({ backup }) => backup.id);
  if (trashed.length > 0) await run.roost(`backup undelete ${trashed.join(" ")}`);
  // Otherwise `restoreBackups` decides whether a verification or a restore finds the damage.
  for (const { id, name } of view.backupStores.values())
    if (!retention.mayBeDamaged(id)) await run.roost(`backup verify --all --store ${name} --wait`);
  for (const { id } of retention.listStored()) {
    const backup = findAnyBackup(view, id);
    if (backup === undefined || backup.missing === true) run.fail(`data loss: backup ${id} is gone from its store`);
    else if (backup.damaged !== undefined && !isExcused("backup on a failing disk", retention.mayBeDamaged(backup.storeId)))
      run.fail(`data loss: backup ${id} has lost chunks without a fault`);
  }
}

async function attackLockedStores(run: Run): Promise<void> {
  for (const { name } of listLockedStores(run.view)) await run.step(`attack-store ${name}`);
}

/** Until then, no backup in a locked store can be deleted. */
async function outlastLocks(run: Run): Promise<void> {
  if (listLockedStores(run.view).length === 0) return;
  const hosts = run.testbed.hosts!;
  hosts.skipTime(2 * LOCK_MS);
  // At its next tick, the leader takes that for a clock jump.
  const nowMs = hosts.wallMs;
  await run.waitUntil(() => (run.view.trashClock.get("self")?.wallMs ?? 0) >= nowMs, RETRY_MS);
  await run.acceptAnyLoss("retention release --yes");
}

/** The model checks the content of what is restored. */
async function restoreBackups(run: Run): Promise<void> {
  const { vmBackups } = run.view;
  if (vmBackups.size === 0) return;
  // A fault may have kept the script from lifting this quota.
  if (run.view.vdcs.has(DEFAULT_VDC)) await run.roost(`vdc set ${DEFAULT_VDC} --max-disk none`);
  for (const name of TENANTS) await run.roost(`vdc set ${name} --max-vms 99 --max-cpus 99 --max-disk 1T`);
  // Only a verification or a restore can know of damage, so runs differ in which comes first.
  const isVerified = run.seed % 2 === 0 && (await run.roost("backup verify --all --store store --wait")).code !== EXIT.timeout;
  const isOk = (id: string): boolean => vmBackups.has(id) && isIntact(vmBackups.get(id)!);
  for (const [i, { id, vmId, vmName }] of [...vmBackups.values()].slice(-MAX_RESTORES).entries()) {
    if (!isOk(id)) continue;
    const { code, err } = await run.roost(
      `restore ${run.view.vms.get(vmId)?.definition.name ?? vmName} --backup ${id} --name restored${i} --pool shared --skip-missing --wait`,
    );
    if (code === EXIT.ok || isExcused("failure over a damaged chunk", run.retention.hasDamage && !isVerified && !isOk(id))) continue;
    run.fail(`backup: ${id} is called ok, but does not restore: ${err}`);
  }
  await settle(run);
}

interface Finding {
  code: string;
  subject: string;
  message: string;
  hint: string;
}

async function listFindings(run: Run): Promise<Finding[]> {
  const { findings } = JSON.parse((await run.roost("doctor -o json")).out) as { findings: Finding[] };
  const hasNoKey = run.view.cluster?.keyring?.recovery === undefined;
  return findings.filter(
    ({ code, subject }) =>
      !isExcused("unconfirmed key", code === "key-unconfirmed" || (hasNoKey && ["no-recovery-key", "no-state-backup"].includes(code))) &&
      !isExcused("slow storage heartbeats", subject.startsWith("Ceph check OSD_SLOW_PING_TIME_")),
  );
}

/** Failed attempts may have made the node wait for up to ten minutes. */
async function awaitRescues(run: Run): Promise<void> {
  const canBeRescued = ({ subject, message }: Finding): boolean => {
    const vm = [...run.view.vms.values()].find(({ definition }) => subject === `vm ${definition.name}`);
    const isRestoring = vm !== undefined && checkRestored(run.view, vm) !== null;
    return !isExcused("disk that cannot be rescued", isRestoring || !/\b[vsh]d[a-z] \(/.test(message));
  };
  for (let waitedMs = 0; run.violation === null; waitedMs += RETRY_MS) {
    const held = (await listFindings(run)).find((finding) => finding.code === "detached-disk" && canBeRescued(finding));
    if (held === undefined) return;
    if (waitedMs > RESCUE_MS) return run.fail(`stuck: nothing saves ${held.subject}: ${held.message}`);
    await run.step(`wait ${RETRY_MS}`);
  }
}

/** The commands that a finding suggests, with the blanks filled in that its reader would know how to fill. */
function listRemedies({ code, subject, message, hint }: Finding): string[] {
  const [firstVm] = subject.split(/[, ]/);
  return listHints(`${hint} ${message}`).map((command) => {
    if (code === "not-protected") return command.replace(" VM ", ` ${firstVm} `).replace("POOL", "shared");
    if (command.startsWith("service apply ")) return command.replace("FILE", EXPORT_PATH);
    // The cause of a failed test is that nothing shows the boot.
    return command.startsWith("backup test ") ? `${command} --pattern booted` : command;
  });
}

function isAboutOutside({ code, subject, message }: Finding): boolean {
  const isSecondCopy = code === "orphan-volume" && isNamedFile(subject) && message.endsWith("expects it on another node");
  if (isExcused("hand-placed file on two nodes", isSecondCopy)) return true;
  const isOutside = OUTSIDE_SUBJECT.test(subject) || message.startsWith("a firewall of ");
  return isExcused("finding about the outside world", (code === "degraded" || code === "not-serving") && isOutside);
}

async function deleteUnfitServices(run: Run): Promise<void> {
  for (const { id, name, refusal } of run.view.services.values()) {
    const members = [...run.view.vms.values()].filter(({ member }) => member?.serviceId === id);
    const isUnfit = refusal !== undefined || members.some(({ claim, pendingReasons }) => claim === null && pendingReasons.length > 0);
    if (!isExcused("service that fits nowhere", isUnfit)) continue;
    for (const { definition } of members) if (definition.protected === true) await run.roost(`vm unprotect ${definition.name} --yes`);
    await run.roost(`${DELETE_COMMANDS.services} ${name} --yes`);
  }
}

async function stopUnfitResumes(run: Run): Promise<void> {
  for (const vm of run.view.vms.values()) {
    const isUnfit = isSaved(vm) && vm.state === "pending" && vm.pendingReasons.length > 0;
    if (isExcused("resume that fits nowhere", isUnfit)) await run.acceptAnyLoss(`vm stop ${vm.definition.name} --force --yes`);
  }
}

async function deleteVmsWithoutSource(run: Run): Promise<void> {
  for (const { state, reason, definition } of run.view.vms.values()) {
    const why = formatText(reason);
    const isSourceLost = [...run.testbed.lostFiles].some((lost) => isNamedFile(lost) && why.includes(`${basename(lost)}"`));
    if (state !== "failed" || !(run.isAboutUnimportedFile(why) || isExcused("failure over a lost file", isSourceLost))) continue;
    if (definition.protected === true) await run.roost(`vm unprotect ${definition.name} --yes`);
    await run.acceptAnyLoss(`vm delete ${definition.name} --yes`);
  }
}

/** An earlier remedy may have done the same, so the doctor must still suggest it afterwards. */
async function isUseless(run: Run, command: string): Promise<boolean> {
  if (!isChange(command) || (await run.roost(`${command} --dry-run`)).out !== "Nothing would change\n") return false;
  return (await listFindings(run)).some(({ hint }) => listHints(hint).includes(command));
}

/** Runs a command that each finding suggests, and in the next round another one, until none is left. One finding may wait for another. */
async function followRemedies(run: Run): Promise<void> {
  const pick = new Picker(run.view, seededRandom(0), { user: "root", step: 0, focus: { isPinned: false, maxVms: 0 } });
  const followOne = async (hints: readonly string[], turn: number): Promise<boolean> => {
    const changes = hints
      .flatMap((hint) => tryFillHint(hint, pick))
      .filter((command) => isChange(command) || command.startsWith("doctor --fix"));
    for (const command of changes[turn % changes.length]?.split(" && roost ") ?? []) {
      if (await isUseless(run, command)) run.fail(`hint: the doctor suggests roost ${command}, which would change nothing`);
      const { code } = await run.acceptAnyLoss(`${command} --yes`);
      await settle(run);
      if (code !== EXIT.ok) return false;
    }
    return true;
  };
  const attempts = new Map<string, number>();
  const toKey = (finding: Finding): string => [finding.code, finding.subject, ...listRemedies(finding).filter(isChange)].join();
  for (let round = 0, waits = 0; run.violation === null; round++) {
    await deleteUnfitServices(run);
    await stopUnfitResumes(run);
    await deleteVmsWithoutSource(run);
    await settle(run);
    const findings = (await listFindings(run)).filter((finding) => !isAboutOutside(finding));
    if (findings.length === 0) return;
    // A finding may wait for another, so none is given up while one still has attempts left.
    const fewestAttempts = Math.min(...findings.map((finding) => attempts.get(toKey(finding)) ?? 0));
    for (const finding of findings) {
      const { code, subject, message, hint } = finding;
      const remedies = listRemedies(finding);
      const attempt = attempts.get(toKey(finding)) ?? 0;
      attempts.set(toKey(finding), attempt + 1);
      if ((fewestAttempts >= REMEDY_ROUNDS && waits >= REMEDY_WAITS) || round === MAX_REMEDY_ROUNDS)
        return run.fail(`finding ${code}: nothing helps ${subject}: ${message}; ${hint}`);
      for (const command of remedies) if (command.startsWith("service export ")) await run.require(`${command} > ${EXPORT_PATH}`);
      // If the remedy is refused, its error may say what to do first.
      if (!(await followOne(remedies, attempt)) && (await followOne(run.hints, attempt >> 1))) await followOne(remedies, attempt);
    }
    waits = fewestAttempts >= REMEDY_ROUNDS - REMEDY_WAITS ? waits + 1 : 0;
    if (waits > 0) await run.step(`wait ${RETRY_MS}`);
  }
}

async function deleteEverything(run: Run): Promise<void> {
  const { view } = run;
  const runAcceptingLoss = (command: string): Promise<unknown> => run.acceptAnyLoss(`${command} --yes`);
  for (let round = 0; round < DELETE_ROUNDS && run.violation === null && MUST_BE_EMPTY.some((table) => view[table].size > 0); round++) {
    if ([...view.vms.values()].some(({ definition }) => definition.protected)) await runAcceptingLoss("vm unprotect --all");
    await deleteRows(run, Object.keys(DELETE_COMMANDS) as (keyof typeof DELETE_COMMANDS)[]);
    for (const { definition } of view.vms.values()) await runAcceptingLoss(`vm delete ${definition.name} --now`);
    await settle(run);
    for (const { id, kind, inTrash } of view.snapshots.values())
      if (inTrash !== true) await runAcceptingLoss(`${kind === "template" ? "template" : "snapshot"} delete ${id}`);
    for (const image of new Set([...view.volumes.values()].flatMap(({ image }) => image ?? [])))
      await runAcceptingLoss(`image delete ${image}`);
    for (const volume of view.volumes.values())
      if (!isInternalVolume(volume) && volume.vmId === null && !volume.image && volume.state !== "deleting")
        await runAcceptingLoss(`volume delete ${volume.id} --now`);
    if (view.trash.size + view.volumes.size + view.backupTrash.size > 0) await runAcceptingLoss("trash empty --include-held");
    if (view.vmBackups.size > 0) await runAcceptingLoss(`backup delete ${[...view.vmBackups.keys()].join(" ")} --now`);
    await settle(run);
  }
}

async function checkLeftovers(run: Run): Promise<void> {
  const { view, testbed } = run;
  for (const table of MUST_BE_EMPTY)
    for (const row of view[table].values()) run.fail(`leftover: ${table} still has ${JSON.stringify(row)}`);
  for (const [slot, used] of view.slots) if (used > 0) run.fail(`leftover: slot ${slot} is still in use`);
  for (const { vmId } of testbed.listGuests()) run.fail(`leftover: VM ${vmId} still has a QEMU`);
  // Faults may have earned a node a quarantine, which lasts an hour unless the user follows the doctor's advice.
  for (const { name, state, isQuarantined } of view.nodes.values())
    if (isQuarantined === true && state !== "removed") await run.roost(`node enable ${name}`);
  const [left] = await listFindings(run);
  if (left !== undefined) {
    if (!isExcused("leftover of a fault", run.mayHaveLeftovers)) run.fail(`leftover: ${left.subject}: ${left.message}`);
    await run.roost("doctor --fix --yes");
    // A restored state does not know the instances that were created since.
    for (const { name, strays = [] } of view.clouds.values())
      if (strays.length > 0) await run.roost(`cloud terminate-strays ${name} --yes`);
    // That is no task, so nothing else waits for it.
    await run.waitUntil(() => view.clouds.values().every(({ strays = [] }) => strays.length === 0), 60_000);
    await settle(run);
    await deleteEverything(run);
    for (const { code, message } of await listFindings(run)) run.fail(`finding ${code}: it outlives what it was about: ${message}`);
  }
  await requireNoGaps(run);
  const isRecovered = view.cluster?.recoveredAtMs !== undefined;
  // The name of a device has dots for the dashes in that of its volume.
  const isOfLostFile = (file: string): boolean => [...testbed.lostFiles].some((lost) => file.includes(basename(lost).replaceAll("-", ".")));
  // A device that was taken over is named after the other hypervisor's disk.
  const mayBeOfLostImport = (file: string): boolean => testbed.lostFiles.size > 0 && /-vm\.\d+\.disk\.\d+\/checkpoint\//.test(file);
  const mayBeForgotten = (file: string): boolean =>
    run.filesAtRecovery.has(file) || (isRecovered && (isOfLostFile(file) || mayBeOfLostImport(file)));
  const isExpected = (file: string): boolean =>
    file === MARKER_NAME ||
    file === TAGS_NAME ||
    file === `${RECORDS_NAME}/${HEADER_NAME}` ||
    // It stays with a mark that is excused.
    file === RESERVE_NAME ||
    FOREIGN_DISK.test(file) ||
    isExcused("interrupted upload", UPLOAD.test(file)) ||
    isExcused("checkpoint after a recovery", file.includes("/checkpoint/") && mayBeForgotten(file)) ||
    isExcused("generation mark after a recovery", isRecovered && file.includes(".generation-"));
  const listLeftFiles = (): string[] =>
    listHosts(run.view).flatMap((node) =>
      (["local", "shared"] as const).flatMap((pool) =>
        testbed.listPoolFiles(node, pool).flatMap((file) => (isExpected(file) ? [] : `${pool}/${file} on ${node}`)),
      ),
    );
  if (!(await run.waitUntil(() => listLeftFiles().length === 0, RETRY_MS))) run.fail(`leftover: ${listLeftFiles().join(", ")}`);
  for (const name of run.foreignDisks.listMissing(testbed)) run.fail(`data loss: the foreign disk ${name} is gone`);
  for (const { name } of view.clouds.values()) await run.require(`cloud delete ${name} --yes`);
  const askedMs = testbed.nowMs;
  await run.require("cluster verify");
  // Only simulated time is independent of the machine's load.
  if (testbed.hosts !== null && testbed.nowMs - askedMs > VERIFY_LIMIT_MS)
    run.fail("stuck: roost cluster verify goes on waiting after all nodes have reported");
  if (view.ceph.size > 0) await run.require("storage delete --yes");
}
