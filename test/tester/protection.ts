/**
 * Judges `roost protection`. No cell is green against a finding of `roost doctor` or against what the run has seen happen, and what a green cell
 * claims comes true in a disaster. It decides that by itself, and uses none of the product's verdicts.
 */
import { EXIT } from "../../src/cli/exit.ts";
import { getOrderMs, listVmBackups } from "../../src/model/backup/backup.ts";
import { findPoolByName } from "../../src/model/pool/pool.ts";
import type { Aspect } from "../../src/model/protection/aspects.ts";
import type { View } from "../../src/model/view.ts";
import type { Vm } from "../../src/model/vm/vm.ts";
import { listVmVolumes } from "./data-model.ts";
import { isExcused } from "./excuses.ts";
import { TENANTS } from "./invariants.ts";
import type { Run } from "./run.ts";
import { PATHS } from "./testbed.ts";

interface Cell {
  aspect: Aspect;
  state: string;
  evidence?: { backup: string; store: string } | null;
}

interface Row {
  vm: Vm;
  /** Only the green cells. */
  green: Partial<Record<Aspect, Cell>>;
}

interface Finding {
  code: string;
  subject: string;
}

const SETTLE_LIMIT_MS = 5 * 60_000;
const NOTICE_LIMIT_MS = 60_000;
const ROTTEN_CHUNKS = 2;
const SCHEDULE = "everything";
const LOST_DISK_CODES = ["detached-disk", "lost-volume", "unreadable-disk"];
const DISK_CODES = [...LOST_DISK_CODES, "disk-trouble", "restore-failed"];
const STORE_CODES = ["backup-store", "key-unconfirmed"];

async function readRows(run: Run): Promise<Row[]> {
  const { code, out, err } = await run.roost("protection -o json");
  if (code !== EXIT.ok) run.fail(`refused: roost protection: ${err}`);
  const rows = code === EXIT.ok ? (JSON.parse(out) as { vm: string; checks: Cell[] }[]) : [];
  return rows.flatMap(({ vm: name, checks }) => {
    const vm = run.view.vms.get(run.view.vmIdByName.get(name) ?? "");
    const green = Object.fromEntries(checks.filter(({ state }) => state === "ok").map((cell) => [cell.aspect, cell]));
    return vm === undefined ? [] : { vm, green };
  });
}

async function readFindings(run: Run): Promise<Finding[]> {
  return (JSON.parse((await run.roost("doctor -o json")).out) as { findings: Finding[] }).findings;
}

/** The step `check-protection`. It needs a cluster without lasting faults. */
export async function checkProtection(run: Run): Promise<void> {
  await run.waitUntilIdle(SETTLE_LIMIT_MS);
  const broken = listBrokenVms(run);
  const earlier = await readFindings(run);
  for (const name of listBrokenVms(run).filter((one) => broken.includes(one)))
    if (!earlier.some((finding) => isAboutVm(run.view, finding, name))) run.fail(`false green: the doctor does not report VM ${name}`);
  const knownBefore = describeBackups(run.view);
  const rows = await readRows(run);
  const isUnchanged = describeBackups(run.view) === knownBefore;
  // A finding that is there before and after was open in between.
  const later = earlier.length === 0 ? [] : await readFindings(run);
  const findings = earlier.filter(({ code, subject }) => later.some((one) => one.code === code && one.subject === subject));
  run.checked.add("protection");
  for (const row of rows)
    for (const cell of Object.values(row.green)) {
      const isOfBackup = cell.aspect !== "disks" && cell.aspect !== "failover";
      const objection =
        findOpenFinding(run.view, row.vm, cell, findings) ??
        (isOfBackup && isUnchanged && describeBackups(run.view) === knownBefore ? findContradiction(run, row.vm, cell) : null);
      if (objection !== null) run.fail(`false green: ${cell.aspect} of VM ${row.vm.definition.name} is ok, although ${objection}`);
    }
}

/** VMs that no node can restart, and those that are off and have lost a file in the shared directory. */
function listBrokenVms({ view, testbed, areNodesUp }: Run): string[] {
  if (!areNodesUp) return [];
  const files = findPoolByName(view, "shared")?.kind === "dir" ? testbed.listPoolFiles("n1", "shared") : null;
  const isStuck = ({ state, pendingReasons, history }: Vm): boolean =>
    state === "pending" && pendingReasons.length > 0 && history.at(-2)?.state === "running";
  const hasLostFile = ({ id, state }: Vm): boolean =>
    state === "stopped" &&
    [...listVmVolumes(view, id)].some(([target, volumeId]) => {
      const volume = target.startsWith("vd") ? view.volumes.get(volumeId) : undefined;
      return (
        volume?.pool === "shared" && volume.writtenSince !== undefined && volume.state === "ready" && files?.includes(volume.file) === false
      );
    });
  return [...view.vms.values()].filter((vm) => isStuck(vm) || hasLostFile(vm)).map(({ definition }) => definition.name);
}

/** A missing pool is reported once, and not for each VM that uses it. */
function isAboutVm(view: View, { code, subject }: Finding, name: string): boolean {
  const { disks } = view.vms.get(view.vmIdByName.get(name)!)!.definition;
  const pools = disks.flatMap(({ pool, source }) => [pool, source?.split("/")[0]]);
  return subject === `vm ${name}` || (code === "pool" && pools.some((pool) => subject === `pool ${pool}`));
}

function describeBackups({ vmBackups, backupStores }: View): string {
  return JSON.stringify([[...vmBackups.values()], [...backupStores.values()]]);
}

function findOpenFinding(view: View, vm: Vm, { aspect, evidence }: Cell, findings: readonly Finding[]): string | null {
  const ofStore = { codes: STORE_CODES, subject: `backup store ${evidence?.store}` };
  const subject = `vm ${vm.definition.name}`;
  const rules: Record<Aspect, { codes: string[]; subject: string }> = {
    failover: { codes: LOST_DISK_CODES, subject },
    disks: { codes: DISK_CODES, subject },
    backup: ofStore,
    copy: ofStore,
    test: { codes: [], subject },
  };
  const rule = rules[aspect];
  const found = findings.find((one) => rule.codes.includes(one.code) && one.subject.endsWith(rule.subject));
  if (found === undefined) return null;
  const hasReplica = (view.diskReplicas.get(vm.id)?.point ?? null) !== null;
  if (isExcused("failover to a replica despite a lost disk", aspect === "failover" && hasReplica)) return null;
  return `the doctor reports ${found.code} for ${found.subject}`;
}

/** Reads the history of tasks, so that it does not depend on what the product has remembered of them. */
function findContradiction({ view, model }: Run, vm: Vm, { aspect, evidence }: Cell): string | null {
  const { vmBackups, tasks } = view;
  const backup = vmBackups.get(evidence?.backup ?? "");
  if (backup?.vmId !== vm.id || backup.missing === true || backup.damaged !== undefined) return "it names no intact backup of that VM";
  const omitted = aspect === "backup" ? model.findDiskNotIn(backup.id, vm.id) : undefined;
  if (omitted !== undefined) return `backup ${backup.id} does not contain the volume of disk ${omitted}`;
  const ended = [...tasks.values()].filter(({ state }) => state === "done" || state === "failed").toSorted((a, b) => a.number - b.number);
  for (const action of ["scan-backups", "verify-backups", "scrub-backups", "collect-garbage"]) {
    const last = ended.findLast((task) => task.object.id === backup.storeId && task.action === action);
    if (last?.state !== "failed" || isExcused("store with another damaged backup", last.error?.code === "damaged")) continue;
    if (isExcused("test in a store that is not collected", aspect === "test" && action === "collect-garbage")) continue;
    return `task ${last.id} (${action}) has failed in its store`;
  }
  if (aspect !== "test") return null;
  const findTest = (id: string) => ended.findLast(({ action, uses }) => action === "test-backup" && uses?.[0]?.id === id);
  if (findTest(backup.id)?.state !== "done") return `backup ${backup.id} has passed no test`;
  const newer = [...vmBackups.values()].filter((other) => other.vmId === vm.id && getOrderMs(other) > getOrderMs(backup));
  const failed = newer.find(({ id }) => findTest(id)?.state === "failed");
  return failed === undefined ? null : `the newer backup ${failed.id} has failed its test`;
}

/** No backup is green without a schedule. This one never runs, and keeps everything. */
export async function checkProtectionAtEnd(run: Run): Promise<void> {
  if (run.view.vms.size === 0) return;
  await run.roost(`backup schedule create ${SCHEDULE} --cron '0 2 29 2 *' --store store --all`);
  await checkProtection(run);
}

/** Each stages its disaster if a green cell claims to survive it, and returns whether it did. */
const DISASTERS: Readonly<Record<string, (run: Run, rows: readonly Row[]) => Promise<boolean>>> = {
  async node(run, rows) {
    const promised = rows.filter(({ green }) => green.failover !== undefined).map(({ vm }) => vm);
    const node = run.view.nodes.get(promised[0]?.claim?.nodeId ?? "");
    if (node === undefined) return false;
    await run.step(`power-off ${node.name}`);
    // Their guests check the disks.
    await run.requireRunning(
      promised.filter(({ claim }) => claim?.nodeId === node.id).map(({ id }) => id),
      { mustFit: true },
    );
    return true;
  },

  async pool(run, rows) {
    const row = rows.find(({ green }) => green.backup !== undefined);
    if (row === undefined) return false;
    await loseDisksAndRestore(run, row.vm, row.green.backup!);
    return true;
  },

  async store(run, rows) {
    const row = rows.find(({ green }) => green.copy !== undefined && green.copy.evidence?.store !== "store");
    if (row === undefined || !run.testbed.canRun("stall backups")) return false;
    await run.step("stall backups");
    await loseDisksAndRestore(run, row.vm, row.green.copy!);
    return true;
  },

  /** Nothing uses the store, and yet no cell may rely on it a minute later. */
  async emptied(run, rows) {
    const name = rows.find(({ green }) => green.backup !== undefined)?.green.backup?.evidence?.store;
    const store = [...run.view.backupStores.values()].find((one) => one.name === name);
    const fault = store?.address.kind === "dir" ? `hide-manifests ${name} moved` : `hide-store ${name}`;
    if (store === undefined || !run.testbed.canRun(fault)) return false;
    await run.step(fault);
    await run.step(`wait ${NOTICE_LIMIT_MS}`);
    for (const { vm, green } of await readRows(run))
      for (const { aspect, evidence } of Object.values(green))
        if (evidence?.store === name) run.fail(`false green: ${aspect} of VM ${vm.definition.name} is ok, although store ${name} is empty`);
    return true;
  },

  /** A backup that is made after its store was damaged owes nothing to that damage. */
  async rot(run, rows) {
    const row = rows.find(({ green }) => green.backup?.evidence?.store === "store");
    const isSampled = run.view.backupStores.values().some(({ name, address }) => name === "store" && address.kind === "s3");
    if (row === undefined || isSampled || !run.testbed.canRun("damage-chunk flip 0")) return false;
    const { id, definition } = row.vm;
    for (let i = 0; i < ROTTEN_CHUNKS; i++) await run.step(`damage-chunk flip ${run.seed + i}`);
    if ((await run.roost(`backup create ${definition.name} --store store --wait`)).code !== EXIT.ok) return true;
    const { code, err } = await run.roost(`backup verify ${listVmBackups(run.view, id)[0]!.id} --wait`);
    if (code !== EXIT.ok) run.fail(`false green: the new backup of VM ${definition.name} has inherited damage: ${err}`);
    return true;
  },
};

/** The model checks the content of what is restored. */
async function loseDisksAndRestore(run: Run, { id: vmId, definition: { name } }: Vm, { aspect, evidence }: Cell): Promise<void> {
  const id = evidence!.backup;
  for (const target of listVmVolumes(run.view, vmId).keys()) if (target.startsWith("vd")) await run.step(`delete-file ${name} ${target}`);
  for (const tenant of TENANTS) await run.roost(`vdc set ${tenant} --max-vms 99 --max-cpus 99 --max-disk 1T`);
  const copy = `survivor${run.view.index}`;
  const { code, err } = await run.roost(`restore ${name} --backup ${id} --name ${copy} --pool shared --skip-missing --wait`);
  if (code === EXIT.ok) return;
  if (!isExcused("failure over a damaged chunk", run.retention.hasDamage && run.view.vmBackups.get(id)?.damaged !== undefined))
    run.fail(`false green: ${aspect} of VM ${name} was ok, but backup ${id} does not restore: ${err}`);
}

/** The step `disaster KIND`. */
export async function stageDisaster(run: Run, kind: string): Promise<boolean> {
  await run.waitUntilIdle(SETTLE_LIMIT_MS);
  if (!(await DISASTERS[kind]!(run, await readRows(run)))) return false;
  run.checked.add(`disaster ${kind}`);
  await run.step("repair");
  await run.waitUntilIdle(SETTLE_LIMIT_MS);
  return true;
}

/** The seed chooses which one is tried first. */
export async function stageAnyDisaster(run: Run): Promise<void> {
  if (run.view.vms.size === 0) return;
  const kinds = Object.keys(DISASTERS);
  for (let turn = 0; turn < kinds.length && run.violation === null; turn++) {
    const kind = kinds[(run.seed + turn) % kinds.length]!;
    if (kind === "store") await createSecondCopy(run);
    if (await stageDisaster(run, kind)) return;
  }
}

/** Few runs have a second copy by chance, and none has confirmed the key of its store. */
async function createSecondCopy(run: Run): Promise<void> {
  const { vms, vmBackups, backupStores } = run.view;
  const backup = [...vmBackups.values()].findLast(({ vmId, storeId }) => vms.has(vmId) && backupStores.get(storeId)?.name === "store");
  if (backup === undefined) return;
  if (backupStores.size === 1) await run.roost(`backup store create far --path ${PATHS.spare}/a --encrypt`);
  const second = [...backupStores.values()].find(({ name }) => name !== "store");
  if (second === undefined) return;
  await run.waitUntilIdle(SETTLE_LIMIT_MS);
  if (second.keyUnconfirmed === true) {
    const key = (await run.roost(`backup store show-key ${second.name}`)).out.trim();
    await run.roost(`backup store confirm-key ${second.name} --file - <<< '${key}'`);
  }
  await run.roost(`backup copy ${backup.id} --store ${second.name} --wait`);
}
