/** Keeps this node's Ceph daemons running as its replica of the state says (docs/design/network-storage.md). */
import { existsSync } from "node:fs";
import { realpath } from "node:fs/promises";
import { join } from "node:path";
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { MONITOR_PORT } from "../../base/host-port.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import type { ServiceStatus } from "../../base/process/services.ts";
import type { NodeCeph } from "../../model/ceph/node-info.ts";
import { DAEMON_PORTS, findCeph, findCurrentStatus, MONITOR_KEY } from "../../model/ceph/ceph.ts";
import { isStorageSilent } from "../../model/ceph/monitors.ts";
import { listHostAddresses } from "../../network/host-interfaces.ts";
import { computeCephMemoryMib } from "./config.ts";
import { CephVersion, findStorageAddress } from "./host.ts";
import { deleteMonitor, inspectMonitor, isMember, reconcileManager, reconcileMonitor, refreshMonitorKeys } from "./monitor.ts";
import { deleteOsd, isPurged, listLocalOsds, OSD_PREFIX, reconcileOsd } from "./osd.ts";
import { CephVitals } from "./vitals.ts";
import { requireNoNewerMaps, surveyMaps } from "./recovery.ts";
import { mayRestart, needsRestart } from "./restarts.ts";
import {
  CEPH_DIR,
  type LocalCeph,
  requireCurrent,
  selectLocalCeph,
  SERVICE_PREFIX,
  stopDaemons,
  Workspace,
  type WorkspaceEffects,
} from "./workspace.ts";

export interface DaemonEffects extends WorkspaceEffects {
  clock: Clock;
  /** Called when `describe` would return something new. */
  onChange: () => void;
}

interface DaemonState {
  problem: string | null;
  isOutdated: boolean;
}

/** Long enough for the coordinator to report the effect of the previous node's restart. */
const RESTART_TURN_MS = 15_000;
/** Asking the monitors takes a process. */
const RETRY_MS = 3_000;
const PURGE_CHECK_MS = 30_000;
const MONITOR_CHECK_MS = 1_000;
const FSYNC_CHECK_MS = 2_000;
const SMART_CHECK_MS = 30 * 60_000;

export class CephDaemons {
  readonly #effects: DaemonEffects;
  readonly #version = new CephVersion();
  readonly #vitals: CephVitals;
  #reportedVitals = "";
  /** By `mon`, `mgr` or disk id. */
  readonly #states = new Map<string, DaemonState>();
  readonly #busy = new Map<string, Promise<void>>();
  readonly #pausedUntilMs = new Map<string, number>();
  #workspace: Workspace | null = null;
  #turnSinceMs: number | null = null;
  #formerAddress: string | null = null;
  #survey: NodeCeph["survey"];
  #monitor: NodeCeph["monitor"];

  constructor(effects: DaemonEffects) {
    this.#effects = effects;
    this.#vitals = new CephVitals(effects);
  }

  /** Null if Ceph is not installed. */
  async describe(): Promise<{ ceph: NodeCeph; memoryMib: number } | null> {
    const { store, nodeId } = this.#effects;
    const node = store.view().nodes.get(nodeId);
    const version = await this.#version.read();
    if (version === null || node === undefined || node.witness === true) return null;
    const local = selectLocalCeph(store.view(), nodeId);
    const address = await this.#findAddress(node.apiAddress, local?.network ?? null);
    const problems = [...this.#states].flatMap(([daemon, { problem }]) => (problem === null ? [] : [{ daemon, message: problem }]));
    const outdated = this.#findOutdated();
    const survey = local?.rebuild?.source === null && this.#survey;
    const memoryMib =
      local === null ? 0 : computeCephMemoryMib(local.profile, { hasMonitor: local.wantsMonitor, disks: local.disks.length });
    const monitor = local !== null && this.#monitor;
    return {
      ceph: {
        version,
        address,
        ...this.#vitals.describe(problems),
        ...(monitor && { monitor }),
        ...(survey && { survey }),
        ...(outdated !== null && { outdated }),
      },
      memoryMib,
    };
  }

  /** Does not wait for the daemons, so that a slow disk delays none of the others. Resolves to false if there is no cluster storage. */
  async reconcile(): Promise<boolean> {
    const effects = this.#effects;
    const local = selectLocalCeph(effects.store.view(), effects.nodeId);
    const known = local === null ? [] : ["mon", "mgr", ...local.disks.map(({ id }) => id)];
    for (const daemon of this.#states.keys()) if (!known.includes(daemon)) this.#setState(daemon, null);
    if (local === null) {
      await this.settle();
      await stopDaemons(effects, null, () => true);
      return false;
    }
    this.#launch("inspection", () => this.#inspectMonitor(local), MONITOR_CHECK_MS);
    if (local.isIsolated) {
      this.#launch("isolation", () => stopDaemons(effects, local, () => true));
      return true;
    }
    const address = await this.#findAddress(local.apiAddress, local.network);
    // The link may only be down. The daemons keep running, and are reachable again when it is back.
    if (address === null) return true;
    const workspace = new Workspace(effects, local, address);
    const isNew = this.#workspace?.local.fsid !== local.fsid || this.#workspace.address !== address;
    await workspace.writeConfig();
    if (this.#workspace !== null && this.#workspace.address !== address) this.#formerAddress = this.#workspace.address;
    if (this.#formerAddress !== null) this.#launch("connections", () => this.#closeDeadConnections(this.#formerAddress!));
    this.#workspace = workspace;
    const vitals = JSON.stringify(this.#vitals.describe([]));
    if (isNew || vitals !== this.#reportedVitals) effects.onChange();
    this.#reportedVitals = vitals;
    if (findCeph(effects.store.view())?.keys[MONITOR_KEY] === undefined) return true;
    const isSurveyed =
      this.#survey?.rebuiltIn === local.rebuiltIn && this.#survey.copies.every(({ diskId, epoch }) => diskId === null || epoch > 0);
    if (local.rebuild?.source === null && !isSurveyed) this.#launch("survey", () => this.#surveyMaps(workspace));
    if (local.rebuild?.source === null || this.#busy.has("survey")) return true;
    this.#launch("keys", () => refreshMonitorKeys(workspace));
    // After a restore, Ceph may not have the state's keys yet, and guests still depend on these disks.
    for (const { id } of findCurrentStatus(effects.store.view()) === null ? [] : local.disks)
      this.#launch(`key ${id}`, () => workspace.dropStaleKeyring(`osd-${id}.keyring`, `osd.${id}`, OSD_PREFIX + id));
    this.#supervise("mon", () => reconcileMonitor(workspace), "mon");
    // The new monitor may be reading one of the disks.
    if (local.rebuild !== null) return true;
    this.#supervise("mgr", () => reconcileManager(workspace));
    for (const disk of local.disks)
      this.#supervise(disk.id, () => reconcileOsd(workspace, disk, () => requireNoNewerMaps(workspace, disk.id)), `osd.${disk.osdId}`);
    if (local.wantsMonitor) this.#launch("fsync", () => this.#vitals.measureFsync(workspace.path("fsync-probe")), FSYNC_CHECK_MS);
    for (const { id } of local.disks.filter(({ device }) => device !== null)) {
      const link = workspace.path(`osd-${id}`, "block");
      this.#launch(`smart ${id}`, async () => this.#vitals.readSmart(id, await realpath(link)), SMART_CHECK_MS);
    }
    this.#launch("cleanup", () => this.#deleteRemovedDisks(workspace));
    this.#launch("upgrade", () => this.#restartOutdated(workspace));
    return true;
  }

  /** Resolves when the work that `reconcile` has started is done. */
  async settle(): Promise<void> {
    await Promise.all(this.#busy.values());
  }

  /** For a node that has been removed from the cluster. It keeps whatever Ceph still counts on. */
  async retire(): Promise<void> {
    const { services, log } = this.#effects;
    await this.settle();
    await Promise.all((await services.list(SERVICE_PREFIX)).map((name) => services.stop(name)));
    const workspace = this.#workspace;
    if (workspace === null) return;
    for (const id of await listLocalOsds(workspace))
      if (await isPurged(workspace, id).catch(ignore("RoostError", false))) await deleteOsd(workspace, id);
    if (!existsSync(workspace.path("mon"))) return;
    if (await isMember(workspace).catch(ignore("RoostError", true)))
      log.warn("this removed node still has the keys of the cluster storage; delete them once the storage is healthy", {
        path: workspace.path(),
      });
    else await deleteMonitor(workspace);
  }

  /** Clients cannot choose their source address. Once the host has given it up, their connections would hang for a quarter of an hour. */
  async #closeDeadConnections(address: string): Promise<void> {
    if (listHostAddresses().some((own) => own.address === address)) return;
    const toCeph = `dport = ${MONITOR_PORT} or ( dport >= ${DAEMON_PORTS.first} and dport <= ${DAEMON_PORTS.last} )`;
    const options = { privileges: PRIVILEGES.networkTool, timeoutMs: 5_000, package: "iproute2" };
    await runProgram("ss", ["--kill", "--tcp", `src [${address}] and ( ${toCeph} )`], options);
    this.#formerAddress = null;
  }

  /** Only when it matters, because the monitors write each query to their log. */
  async #inspectMonitor({ fsid, monitors, apiAddress, network }: LocalCeph): Promise<void> {
    const { store, dataDir, nodeId, onChange } = this.#effects;
    const listed = monitors.find((monitor) => monitor.nodeId === nodeId);
    const dir = join(dataDir, CEPH_DIR, fsid);
    const state = isStorageSilent(store.view())
      ? await inspectMonitor(dir, listed, await this.#findAddress(apiAddress, network))
      : undefined;
    if (state === this.#monitor) return;
    this.#monitor = state;
    onChange();
  }

  async #surveyMaps(workspace: Workspace): Promise<void> {
    await this.settle();
    this.#survey = await surveyMaps(workspace);
    this.#pausedUntilMs.set("survey", this.#effects.clock.monotonicMs() + RETRY_MS);
    this.#states.clear();
    this.#effects.onChange();
  }

  #findAddress(apiAddress: string, network: string | null): Promise<string | null> {
    const { store, nodeId } = this.#effects;
    return findStorageAddress(apiAddress, network, this.#workspace?.address ?? store.view().nodes.get(nodeId)?.info?.ceph?.address);
  }

  #launch(key: string, work: () => Promise<void>, everyMs = 0): void {
    const { clock, log } = this.#effects;
    if (this.#busy.has(key) || clock.monotonicMs() < (this.#pausedUntilMs.get(key) ?? 0)) return;
    this.#pausedUntilMs.set(key, clock.monotonicMs() + everyMs);
    const done = work().catch((error: unknown) => {
      this.#pausedUntilMs.set(key, clock.monotonicMs() + RETRY_MS);
      log.debug("failed to manage a Ceph daemon; will retry", { daemon: key, reason: asRoostError(error).message });
    });
    this.#busy.set(
      key,
      done.finally(() => this.#busy.delete(key)),
    );
  }

  #supervise(daemon: string, reconcile: () => Promise<ServiceStatus | null>, socketName = ""): void {
    this.#launch(daemon, async () => {
      const status = await reconcile();
      this.#vitals.observe(daemon, status);
      const socket = this.#workspace!.path("run", `${socketName}.asok`);
      if (socketName !== "" && typeof status?.pid === "number")
        this.#launch(`tune ${daemon}`, () => this.#vitals.tune(socket, status.pid!));
      const isOutdated = typeof status?.pid === "number" && (await needsRestart(this.#workspace!, daemon, status.pid));
      this.#setState(daemon, status && { problem: status.problem, isOutdated });
    });
  }

  #setState(daemon: string, state: DaemonState | null): void {
    const before = this.#states.get(daemon);
    if (state === null) this.#states.delete(daemon);
    else this.#states.set(daemon, state);
    if (before?.problem === state?.problem && before?.isOutdated === state?.isOutdated) return;
    if (state !== null && state.problem !== null) this.#effects.log.warn("a Ceph daemon is not running", { daemon, reason: state.problem });
    this.#effects.onChange();
  }

  async #deleteRemovedDisks(workspace: Workspace): Promise<void> {
    const { local } = workspace;
    const ids = [...new Set([...local.disks.map(({ id }) => id), ...(await listLocalOsds(workspace))])];
    // These belong to an earlier cluster storage.
    await stopDaemons(this.#effects, local, (name) => name.startsWith(OSD_PREFIX) && !ids.includes(name.slice(OSD_PREFIX.length)));
    for (const id of ids.slice(local.disks.length)) {
      if (await isPurged(workspace, id)) await deleteOsd(workspace, id);
      else this.#pausedUntilMs.set("cleanup", this.#effects.clock.monotonicMs() + PURGE_CHECK_MS);
    }
  }

  #findOutdated(): NonNullable<NodeCeph["outdated"]> | null {
    const daemons = [...this.#states].filter(([, { isOutdated }]) => isOutdated).map(([daemon]) => daemon);
    return daemons.includes("mon") || daemons.includes("mgr") ? "mon" : daemons.length > 0 ? "osd" : null;
  }

  async #restartOutdated({ local }: Workspace): Promise<void> {
    const { store, nodeId, clock } = this.#effects;
    const outdated = this.#findOutdated();
    this.#turnSinceMs = outdated !== null && mayRestart(store.view(), nodeId, outdated) ? (this.#turnSinceMs ?? clock.monotonicMs()) : null;
    if (outdated === null || this.#turnSinceMs === null || clock.monotonicMs() - this.#turnSinceMs < RESTART_TURN_MS) return;
    this.#turnSinceMs = null;
    if ((await this.#version.read()) === null || !mayRestart(await requireCurrent(this.#effects, local), nodeId, outdated)) return;
    await stopDaemons(this.#effects, local, (name) => name.startsWith(OSD_PREFIX) === (outdated === "osd"));
  }
}
