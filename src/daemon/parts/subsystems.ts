/** Connects the API's subsystems (api/subsystems.ts) to the parts of this agent. */
import { deferAsync } from "../../base/defer.ts";
import { sendNotification } from "../../controllers/alert/send.ts";
import type { UsageSource } from "../../agent/usage/meter.ts";
import type { SpaceSource } from "../../agent/usage/space-meter.ts";
import { Leftovers } from "../../agent/capture/leftovers.ts";
import { inspectStorageHost } from "../../agent/ceph/host.ts";
import type { GuestManager } from "../../agent/guest-agents/guests.ts";
import { OutdatedNvram } from "../../agent/node/outdated-nvram.ts";
import { INSPECT_TIMEOUT_MS, inspectNode } from "../../agent/node/inspect.ts";
import { NodeProbes } from "../../agent/self-test/probes.ts";
import { Consoles } from "../../agent/vm/console/consoles.ts";
import { checkDisks } from "../../agent/vm/disks/preflight.ts";
import type { SerialLogs } from "../../agent/vm/console/serial-logs.ts";
import type { NetworkReconciler } from "../../agent/network/networks.ts";
import { newId } from "../../base/ids.ts";
import { openCloud } from "./clouds.ts";
import { allowForSlowNodes } from "../../model/ha/timing.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { checkHostPort } from "../../network/edge/host-port.ts";
import { readVolume } from "../../storage/copy/read-volume.ts";
import { checkPoolPath } from "../../storage/dir/allowed-paths.ts";
import { findPublished } from "../../storage/images/cloud-images.ts";
import { unsupportedError } from "../../storage/pool.ts";
import { LINGER_MS } from "../exit-triggers.ts";
import type { AgentPart } from "./agent.ts";
import type { Consensus } from "./consensus.ts";
import { readLogs } from "../systemd/logs.ts";
import { waitForOtherParks } from "./switch.ts";
import { openUpgrades } from "../upgrade/remote.ts";
import { releaseKeyDirectory } from "../upgrade/verify-release.ts";
import type { PartContext } from "./context.ts";
import { openFenceDevices } from "./fencing.ts";
import { checkConsoleProxy } from "./health-checks.ts";
import type { HypervisorPart } from "./hypervisor.ts";
import type { KeeperPart } from "./keeper.ts";
import type { TransferPart } from "./transfer.ts";
import { waitForEdgeRelease } from "../host/shutdown.ts";
import { expectVolume } from "../../model/volume/expected-file.ts";
import { openFileBrowser } from "./backups.ts";
import type { Subsystems, Autoscaling } from "../../api/subsystems.ts";
import { findFirewallsRevision, FIREWALLS_ID } from "../../model/health/applied.ts";

export interface SubsystemDeps {
  consensus: Consensus;
  keeper: KeeperPart;
  hypervisor: HypervisorPart;
  agent: AgentPart;
  transfer: TransferPart;
  usage: UsageSource;
  space: SpaceSource;
  autoscaling: Autoscaling;
  guests: GuestManager | null;
  serialLogs: SerialLogs;
  networks: NetworkReconciler;
  shutdown: Subsystems["daemon"]["shutdown"];
}

export function createSubsystems(context: PartContext, deps: SubsystemDeps, readdress: Subsystems["daemon"]["readdress"]): Subsystems {
  const { consensus, agent, usage, autoscaling, guests } = deps;
  const { store } = consensus;
  return {
    consensus: store,
    daemon: { ...openDaemon(context, deps), readdress },
    upgrades: openUpgrades(context.config.data, releaseKeyDirectory(process.env)),
    host: openHost(context, deps),
    vms: openVms(context, deps),
    consoles: openConsoles(context, deps),
    guests,
    volumes: openVolumes(agent),
    imports: openImports(agent),
    backupStores: agent.backupStores,
    files: openFileBrowser(context, store, agent.backupStores, agent.transfers),
    usage,
    space: deps.space,
    autoscaling,
    fencing: openFenceDevices(context),
    external: { openCloud: (cloud) => openCloud(context, store, cloud), findPublished, sendAlert: sendNotification },
  };
}

function openDaemon(
  context: PartContext,
  { consensus, agent: { agent }, shutdown }: SubsystemDeps,
): Omit<Subsystems["daemon"], "readdress"> {
  const { config, identity, components, controllers, stopping, clock } = context;
  return {
    shutdown,
    checkComponents: () => components.check(),
    listControllers: () => controllers.listStatus(),
    readLog: (request, signal) => readLogs(config, request, signal),
    async stop({ parkMs, releasesEdges, keepsQuorum, withNodeIds }) {
      const confirm = withNodeIds === undefined ? undefined : () => waitForOtherParks(context, consensus.store, withNodeIds);
      if (parkMs > 0) await agent.park(parkMs, keepsQuorum, confirm);
      if (releasesEdges === true) {
        agent.leaveEdges();
        await waitForEdgeRelease(identity.nodeId, consensus.store, clock);
      }
      await stopping.stopAfter(LINGER_MS);
    },
  };
}

function openHost(
  { config, identity, log }: PartContext,
  { consensus, keeper, agent: { hostDirs }, networks }: SubsystemDeps,
): Subsystems["host"] {
  const { nodeId, apiAddress } = identity;
  const probes = new NodeProbes({ nodeId, dataDir: config.data, keeper: keeper.client }, log);
  return {
    discover: async () => (await import("../../agent/node/discovery.ts")).inspectHost(hostDirs),
    inspectStorage(network) {
      const view = consensus.store.view();
      return inspectStorageHost(config.data, view, view.nodes.get(nodeId) ?? { id: nodeId, apiAddress }, network);
    },
    // A witness has no pools.
    checkPoolPath: async (path) => (identity.witness === true ? null : await checkPoolPath(path, hostDirs)),
    checkPort: (ip) => checkHostPort(ip, identity.name),
    confirmRules: (revision) => networks.confirmRules(revision),
    readFirewallHits: () => networks.readFirewallHits(),
    probe: (view, request) => probes.run(view, request),
  };
}

function openVms(
  { identity, config, clock }: PartContext,
  { consensus: { store }, keeper, hypervisor, agent: part, guests, networks }: SubsystemDeps,
): Subsystems["vms"] {
  const { nodeId } = identity;
  const { agent, pools, captures } = part;
  const leftovers = new Leftovers({ nodeId, store, pools: () => pools.current(), hypervisor: agent.hypervisor, guests });
  const outdatedNvram = new OutdatedNvram({ nodeId, view: () => store.view(), pools: () => pools.current(), clock });
  const host = {
    hostFindings: async () => (await import("../host/preflight.ts")).listHostFindings(config, identity.witness === true),
    applied: async () => [
      { id: FIREWALLS_ID, revision: await networks.confirmRules(findFirewallsRevision(store.view())) },
      ...part.edges.listConfigured(),
    ],
  };
  return {
    inspect({ onlyVmId, withHost = false } = {}) {
      const sources = {
        nodeId,
        driver: identity.witness === true ? null : hypervisor.driver,
        silence: agent.hypervisorError,
        listVms: () => [...store.view().vms.values()].filter(({ claim }) => claim?.nodeId === nodeId),
        keeper: keeper.client,
        pools: () => pools.listOpen(),
        leftovers,
        ...(withHost && { host, outdatedNvram }),
      };
      // The doctor shows what it can get in time. A change to one VM waits for the answer.
      const timeoutMs = onlyVmId ? allowForSlowNodes(getSettings(store.view()), INSPECT_TIMEOUT_MS) : INSPECT_TIMEOUT_MS;
      return inspectNode(sources, onlyVmId, timeoutMs);
    },
    removeLeftover: (leftover) => leftovers.remove(leftover),
    async checkDisks(definitions, signal) {
      const vms = definitions.map((definition) => ({ id: newId(), definition }));
      return await checkDisks(store.view(), nodeId, vms, await pools.current(), { signal });
    },
    async describeUnmanaged(name) {
      const session = await hypervisor.driver.login();
      await using _ = deferAsync(() => session.logout());
      return await session.describeUnmanaged(name);
    },
    listRuns: () => hypervisor.runs(),
    async *export(vm, signal) {
      const { exportOva } = await import("../../agent/capture/export-ova.ts");
      yield* exportOva(vm, await pools.current(), (request, use) => captures.capture(request, use), signal);
    },
    receiveMigration: (from, stream) => agent.receiveMigration(from, stream),
  };
}

function openConsoles(
  { identity, components, log }: PartContext,
  { consensus, hypervisor, serialLogs, agent: { agent } }: SubsystemDeps,
): Consoles {
  const consoles = new Consoles({
    nodeId: identity.nodeId,
    view: () => consensus.store.view(),
    driver: hypervisor.driver,
    serialLogPath: (vm) => serialLogs.path(vm),
    log: log.child("consoles"),
  });
  components.add("console-proxy", () => (identity.witness === true ? null : checkConsoleProxy(consoles, agent)));
  return consoles;
}

function openVolumes({ pools, transfers, iscsi, diskReplicas }: AgentPart): Subsystems["volumes"] {
  return {
    async *read({ volume, from, format: wanted }, signal) {
      const pool = await pools.require(volume.pool);
      const file = expectVolume(volume);
      const format = wanted ?? (pool.staging && (await pool.stat(volume.file))?.format);
      if (format === undefined) yield* readVolume(pool, file, from, signal);
      else yield* (await import("../../storage/import/export.ts")).readConverted(pool, file, format, signal, wanted ? 0 : from);
    },
    async upload({ pool: name, ...piece }) {
      const pool = await pools.require(name);
      if (pool.uploads === undefined) throw unsupportedError(pool.pool, "uploading");
      return await pool.uploads.add(piece.name, piece);
    },
    dropUpload: async (pool, name) => await (await pools.require(pool)).uploads?.drop(name),
    export: (peerId, request) => transfers.export(peerId, request),
    async serveIscsi(...request) {
      await pools.refresh();
      return await iscsi.serve(...request);
    },
    syncReplica: (...call) => diskReplicas.receive(...call),
  };
}

function openImports({ pools, hostAccess }: AgentPart): Subsystems["imports"] {
  return {
    permit: async (path) => (await import("../../agent/import/files.ts")).createPermit(hostAccess, path),
    describe: async ({ pool, ...request }, signal) =>
      (await import("../../agent/import/files.ts")).describeFiles(hostAccess, await pools.require(pool), request, signal),
    inspect: async ({ pool, names }) => (await import("../../agent/import/in-place.ts")).inspectVolumes(await pools.require(pool), names),
  };
}
