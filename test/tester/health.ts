/** Judges the health checks by what the run has broken. It uses none of the product's verdicts. */
import type { BackupStoreRow } from "../../src/model/backup/store.ts";
import type { Alert } from "../../src/model/health/alert.ts";
import { MAX_INSPECTION_AGE_MS } from "../../src/model/health/observations.ts";
import { isMessage } from "../../src/model/messages/message.ts";
import type { Pool } from "../../src/model/pool/pool.ts";
import type { Vm } from "../../src/model/vm/vm.ts";
import { type Volume, volumeNodeId } from "../../src/model/volume/volume.ts";
import { isResponsive } from "../../src/model/node/node.ts";
import type { View } from "../../src/model/view.ts";
import { isExcused } from "./excuses.ts";
import { type FaultName, FAULTS } from "./faults.ts";
import type { Run } from "./run.ts";
import type { Watcher } from "./state.ts";
import { listHosts } from "./testbed.ts";

interface Diagnosis {
  findings: { code: string; location: string; subject: string; message: string }[];
  gaps: { location: string; reason: string }[];
}

/** For the periodic reports, and for the claims of a failed node to expire. */
const NOTICE_MS = 75_000;
/** The leader may have judged the state this long before its command is applied. */
const PROPOSAL_MS = 10_000;
/** Only the node itself can see these. */
const SEEN_ON_NODE =
  /^(?:pool|pool-room|pool-degraded|network|clock|host|hypervisor|keeper|lost-volume|lost-detached-volume|damaged-volume|controller-failing)$/;

const SEEN_BY_INSPECTION = /^(?:delete-file|truncate-file|swap-format|add-overlay|jump-clock|fill-system) /;
const FILE_CODES = /^(?:lost-volume|unreadable-disk|lost-detached-volume|damaged-volume|detached-disk|external-snapshot)$/;

interface Injected {
  name: FaultName;
  args: readonly string[];
  atMs: number;
  /** The VM that it names, as it was then. */
  vm: Vm | undefined;
  /** The backups that existed then. */
  backupIds: ReadonlySet<string>;
}

type IsShown = (found: Diagnosis) => boolean;

interface Symptom {
  /** What the doctor must show once the fault has lasted. Null: its object is not in use, or has recovered. */
  expect(run: Run, fault: Injected, all: readonly Injected[]): IsShown | null;
  /** True for an alert that must stay open until the repair. */
  holds?(view: View, fault: Injected, alert: Alert): boolean;
}

const NODE_DOWN: Symptom = {
  expect: ({ view }, { args: [node = ""] }) => (view.nodeIdByName.has(node) ? (found) => hasGap(found, node) : null),
  holds(view, { args: [node = ""] }, { code, about }) {
    if (code !== "node-down" || about?.name !== node || !listHosts(view).includes(node)) return false;
    const vms = [...view.vms.values()].filter(({ claim, homeNodeId }) => (claim?.nodeId ?? homeNodeId) === view.nodeIdByName.get(node));
    const isAnyMissed = vms.some(({ desired }) => desired.power === "on");
    return !isExcused("alert about VMs that nobody misses", !isAnyMissed);
  },
};

const STORE: Symptom = {
  expect: ({ view }, fault) => findStore(view, fault) && isAbout(`backup store ${findStore(view, fault)!.name}`),
  holds: (view, fault, { code, about }) => code === "backup-store" && about !== undefined && about.name === findStore(view, fault)?.name,
};

const POOL: Symptom = {
  expect({ view }, fault) {
    const pool = findPool(view, fault);
    const [target = ""] = fault.args;
    return pool && ((found) => isAbout(`pool ${pool.name}`)(found) || hasGap(found, target === "shared" ? undefined : target));
  },
  holds(view, fault, { code, where, about }) {
    const isThere = fault.args[0] === "shared" ? !view.nodeIdByName.has(where) || listHosts(view).includes(where) : where === fault.args[0];
    return (
      code === (fault.name === "fill" ? "pool-room" : "pool") &&
      isThere &&
      about !== undefined &&
      about.name === findPool(view, fault)?.name
    );
  },
};

const FILESYSTEM: Symptom = {
  expect: (run, fault, all) => (fault.args[0] === "backups" ? STORE : POOL).expect(run, fault, all),
  holds: (view, fault, alert) => (fault.args[0] === "backups" ? STORE : POOL).holds!(view, fault, alert),
};

/** Judged by the files as they are now, because a rescue, a rollback or a deletion may have followed. */
const FILE: Symptom = {
  expect({ view, testbed, model }) {
    const affected = [...view.volumes.values()].filter((volume) => {
      const vm = view.vms.get(volume.vmId ?? "");
      const isGoing = volume.state !== "ready" || volume.isGivenUp === true || vm?.desired.deleted === true;
      const damage = isGoing ? null : testbed.inspectFile?.(volume);
      return damage === "damaged" || (damage === "missing" && model.destroyed.has(volume.id) && volume.writtenSince !== undefined);
    });
    const isShown = (found: Diagnosis, volume: Volume): boolean => {
      const vm = view.vms.get(volume.vmId ?? "");
      if (found.findings.some(({ subject, message }) => `${subject} ${message}`.includes(volume.file))) return true;
      if (found.findings.some(({ code, subject }) => FILE_CODES.test(code) && (vm === undefined || subject === `vm ${vm.definition.name}`)))
        return true;
      // The files of a pool that does not work cannot be checked.
      return isAbout(`pool ${volume.pool}`)(found) || hasGap(found, view.nodes.get(volumeNodeId(view, volume) ?? "")?.name);
    };
    return affected.length === 0 ? null : (found) => affected.every((volume) => isShown(found, volume));
  },
};

const RESTARTED = "Its supervisor starts the process again at once.";
const IN_UPGRADE = "It interrupts an upgrade, whose procedure checks the outcome and the hints.";
const BRIEF = "It ends by itself before it has to be noticed.";

/** A text says why the doctor has nothing to show. */
const SYMPTOMS: Readonly<Record<FaultName, Symptom | string>> = {
  "kill-agent": RESTARTED,
  "kill-keeper": RESTARTED,
  "kill-upgrade": IN_UPGRADE,
  "kill-watcher": IN_UPGRADE,
  "kill-command": IN_UPGRADE,
  "pause-agent": BRIEF,
  "stall-system": BRIEF,
  "fail-call": "Only one call fails.",
  "guest-shutdown": "A guest may power itself off.",
  "foreign-backup": "Clusters may share a store.",
  "damage-chunk": "Only reading the chunk shows it, which a scrub has 30 days for. `ending.ts` restores the backups that are called ok.",
  "fill-system": {
    expect: ({ view }, { args: [node = ""] }) =>
      listHosts(view).includes(node)
        ? (found) => hasGap(found, node) || found.findings.some(({ code, location }) => /^(?:host|node)$/.test(code) && location === node)
        : null,
  },
  "kill-qemu": {
    expect({ view, testbed }, { vm: was }) {
      const vm = view.vms.get(was?.id ?? "");
      if (vm === undefined || was?.state !== "running" || was.desired.power !== "on" || vm.desired.deleted) return null;
      const isUp = testbed.listGuests().some(({ vmId }) => vmId === vm.id);
      // Whoever has asked for something since knows its state, and a restart that fails is reported as any start that fails.
      const isAsked = vm.history.some(({ why, atMs }) => atMs > was.stateSinceMs && isMessage(why, "action-requested-by"));
      if (isUp || isAsked || vm.generation !== was.generation || vm.state === "pending" || vm.state === "recovering") return null;
      return (found) =>
        found.findings.some(({ code, subject }) => code.startsWith("vm-") && subject === `vm ${vm.definition.name}`) ||
        hasGap(found, view.nodes.get(was.claim?.nodeId ?? "")?.name);
    },
  },
  "power-off": NODE_DOWN,
  partition: NODE_DOWN,
  "cut-link": "only scripts inject it",
  "cut-nfs": "only scripts inject it",
  "cut-pair": "only scripts inject it",
  "jump-clock": {
    expect({ view }, { args: [node = ""] }, all) {
      const errors = new Map(all.flatMap(({ name, args }) => (name === "jump-clock" ? [[args[0], Number(args[1])] as const] : [])));
      const hosts = listHosts(view);
      // Clocks are compared only with each other.
      if (!hosts.includes(node) || new Set(hosts.map((host) => errors.get(host) ?? 0)).size < 2) return null;
      return (found) => hasGap(found) || found.findings.some(({ code }) => code === "clock");
    },
  },
  fill: FILESYSTEM,
  stall: FILESYSTEM,
  "fail-disk": POOL,
  "delete-file": FILE,
  "truncate-file": FILE,
  "swap-format": FILE,
  "add-overlay": FILE,
  "hide-store": STORE,
  "hide-manifests": {
    expect({ view }, fault) {
      const store = findStore(view, fault);
      const hasBackups = view.vmBackups.values().some(({ id, storeId }) => storeId === store?.id && fault.backupIds.has(id));
      return hasBackups
        ? (found) => isAbout(`backup store ${store!.name}`)(found) || found.findings.some(({ code }) => code === "backup-missing")
        : null;
    },
  },
};

function isAbout(subject: string): IsShown {
  return (found) => found.findings.some((one) => one.subject === subject);
}

/** @param node undefined: any */
function hasGap({ gaps }: Diagnosis, node?: string): boolean {
  return gaps.some(({ location }) => node === undefined || location === node);
}

function findPool(view: View, { args: [target = ""] }: Injected): Pool | null {
  const pool = view.pools.get(view.poolIdByName.get(target === "shared" ? "shared" : "fast") ?? "");
  return pool?.kind === "dir" && (target === "shared" || listHosts(view).includes(target)) ? pool : null;
}

function findStore(view: View, { name, args: [target] }: Injected): BackupStoreRow | null {
  const storeName = name === "fill" || name === "stall" ? "store" : target;
  return view.backupStores.values().find((store) => store.name === storeName && store.address.kind !== "s3") ?? null;
}

export class HealthModel {
  readonly #run: Run;
  /** A fault that lasts stays until the repair, and any other until the next check. */
  #faults: Injected[] = [];

  constructor(run: Run) {
    this.#run = run;
  }

  get hasUncheckedFaults(): boolean {
    return this.#faults.length > 0;
  }

  /** Call it before the fault is injected. */
  noteFault(name: FaultName, args: readonly string[]): void {
    if (typeof SYMPTOMS[name] === "string") return;
    const { view, testbed } = this.#run;
    // A file system has one fault at a time. It keeps the first, unless its disk fails.
    const isRival = (other: Injected): boolean => /^(?:fill|stall|fail-disk)$/.test(other.name) && other.args[0] === args[0];
    if ((name === "fill" || name === "stall") && this.#faults.some(isRival)) return;
    if (name === "fail-disk") this.#faults = this.#faults.filter((other) => !isRival(other));
    const vm = view.vms.get(view.vmIdByName.get(args[0] ?? "") ?? "");
    const backupIds = new Set(view.vmBackups.keys());
    this.#faults.push({ name, args, atMs: testbed.nowMs, vm, backupIds });
  }

  noteRepair(): void {
    this.#faults = this.#faults.filter(({ name }) => FAULTS[name].isInstant === true);
  }

  /** The step `check-health`: the object of each fault has stopped being ok, for the doctor and for `roost status`. */
  async check(): Promise<void> {
    const run = this.#run;
    const faults = this.#faults;
    this.#faults = faults.filter(({ name }) => FAULTS[name].isInstant !== true);
    const listSymptoms = (): { fault: string; isShown: IsShown }[] =>
      faults.flatMap((fault) => {
        const isShown = (SYMPTOMS[fault.name] as Symptom).expect(run, fault, faults);
        return isShown === null ? [] : { fault: [fault.name, ...fault.args].join(" "), isShown };
      });
    const isCut = (node: string): boolean =>
      faults.some(({ name, args }) => /^(?:power-off|partition|jump-clock|fill-system)$/.test(name) && args[0] === node);
    const node = listHosts(run.view).find((name) => !isCut(name) && run.testbed.findAgent(name) !== undefined);
    if (listSymptoms().length === 0 || node === undefined) return;
    await run.waitUntil(() => false, NOTICE_MS);
    const { out } = await run.roost("doctor -o json", node);
    const symptoms = listSymptoms();
    // Without a quorum it fails, which is not ok either.
    if (out === "" || symptoms.length === 0) return;
    run.checked.add("health");
    const found = JSON.parse(out) as Diagnosis;
    for (const { fault, isShown } of symptoms) if (!isShown(found)) run.fail(`false green: the doctor does not show ${fault}`);
    const isOk = async (): Promise<boolean> => /"health": "ok"/.test((await run.roost("status -o json", node)).out);
    if (!(await isOk())) return;
    // What only an inspection finds reaches the status with the leader's next one.
    if (symptoms.every(({ fault }) => SEEN_BY_INSPECTION.test(fault))) await run.waitUntil(() => false, MAX_INSPECTION_AGE_MS);
    if (listSymptoms().length > 0 && (await isOk())) run.fail(`false green: the status is ok in spite of ${symptoms[0]!.fault}`);
  }

  /** No alert about a node, a pool or a store ends while its fault lasts. */
  readonly watch: Watcher = ({ command }) => {
    if (command.type !== "alert.change") return;
    const { view, testbed } = this.#run;
    for (const alert of command.end.flatMap((id) => view.alerts.get(id) ?? [])) {
      // An alert from an earlier fault may end before this one is noticed.
      const isHeld = (one: Injected): boolean =>
        testbed.nowMs - one.atMs > NOTICE_MS && (SYMPTOMS[one.name] as Symptom).holds?.(view, one, alert) === true;
      const fault = alert.endedAtMs === undefined ? this.#faults.find(isHeld) : undefined;
      if (fault !== undefined)
        this.#run.fail(`false green: the alert ${alert.code} about ${alert.subject} has ended in spite of ${fault.name} ${fault.args[0]}`);
    }
  };
}

/** Once everything is repaired, every check can run. */
export async function requireNoGaps(run: Run): Promise<void> {
  for (const { reason } of (JSON.parse((await run.roost("doctor -o json")).out) as Diagnosis).gaps) run.fail(`unknown: ${reason}`);
}

/** No alert ends while nobody can see its object, or while its VM is still down. */
export function watchAlerts(view: View, fail: (violation: string) => void): Watcher {
  return ({ command, atMs }) => {
    if (command.type !== "alert.change") return;
    for (const { code, where, subject, about, storedIn, endedAtMs } of command.end.flatMap((id) => view.alerts.get(id) ?? [])) {
      if (endedAtMs !== undefined) continue;
      const node = view.nodes.get(view.nodeIdByName.get(storedIn?.node ?? where) ?? "");
      const isSilent = node !== undefined && node.state !== "removed" && !isResponsive(node) && atMs - node.stateSinceMs > PROPOSAL_MS;
      const pool = storedIn?.pool ?? (about?.kind === "pool" ? about.name : undefined);
      if (isSilent && SEEN_ON_NODE.test(code) && (pool === undefined || view.poolIdByName.has(pool)))
        fail(`false green: the alert ${code} about ${subject} has ended while ${node.name} is ${node.state}`);
      const vm = view.vms.get(view.vmIdByName.get(about?.kind === "vm" ? about.name : "") ?? "");
      if (
        /^vm-(?:down|stranded)$/.test(code) &&
        vm?.state === "pending" &&
        atMs - vm.stateSinceMs > PROPOSAL_MS &&
        vm.desired.power === "on"
      )
        fail(`false green: the alert ${code} has ended while VM ${vm.definition.name} is pending`);
    }
  };
}
