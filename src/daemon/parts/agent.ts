/** The parts that work for the cluster on this node: its VMs, pools and probes, and jobs that are not for a hypervisor. */
import { realpath } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { StrandedVms } from "../../controllers/ha/stranded-vms.ts";
import { StrandedWatcher } from "../../controllers/ha/stranded-watcher.ts";
import { Agent, type AgentDeps } from "../../agent/agent.ts";
import { StoreMonitor } from "../../agent/backup/monitor.ts";
import type { BackupStores } from "../../agent/backup/stores.ts";
import { Captures } from "../../agent/capture/captures.ts";
import type { GuestManager } from "../../agent/guest-agents/guests.ts";
import { createVolumeTagger } from "../../agent/pool/tagger.ts";
import { KnownPools } from "../../agent/pool/known-pools.ts";
import { PoolManager } from "../../agent/pool/pools.ts";
import type { HostAccess } from "../../agent/import/reader.ts";
import { JobWorker } from "../../agent/jobs/worker.ts";
import type { NetworkReconciler } from "../../agent/network/networks.ts";
import { createNicUpHook } from "../../agent/network/nic-scripts.ts";
import { LoadMeter } from "../../agent/node/load.ts";
import { ProbeRunner } from "../../agent/node/custom-probes.ts";
import { requirePool, poolsHealthy, cleanDisks, prepareDisks, type PrepareOptions, rollbackPrepare } from "../../agent/vm/disks/disks.ts";
import { storeMemoryImage, unstageMemoryImages, createMemoryImage, findMemoryImage } from "../../agent/vm/disks/memory-image.ts";
import { waitForPendingWrites } from "../../agent/vm/disks/pending-writes.ts";
import type { VmVolumes } from "../../agent/vm/operations.ts";
import { DETACH_RETRIES_MS, detachVolumes, recordClients } from "../../agent/vm/disks/pool-access.ts";
import { DiskRescuer } from "../../agent/vm/disks/rescue.ts";
import { createPoolSurveyor } from "../../agent/pool/survey.ts";
import { createImageExtender } from "../../agent/vm/disks/extend-images.ts";
import { createDiskFencer } from "../../agent/vm/disks/fence-unplaced.ts";
import { createMarkSweeper } from "../../agent/vm/disks/orphaned-marks.ts";
import { SeedStore } from "../../agent/vm/cloud-init/seed.ts";
import type { SerialLogs } from "../../agent/vm/console/serial-logs.ts";
import { listEndpointProblems } from "../../agent/transfer/endpoint.ts";
import type { Tunnels } from "../../agent/transfer/transport.ts";
import { VolumeTransfers } from "../../agent/transfer/volumes.ts";
import { pick } from "../../base/pick.ts";
import { newId } from "../../base/ids.ts";
import { expiresAtMs, fingerprints, issuerFingerprint } from "../../cluster/certificates/ca.ts";
import type { RaftStore } from "../../cluster/raft-store.ts";
import type { Attachments } from "../../hypervisor/driver.ts";
import type { NodeInfo, NodeProblem, NotReadyReason } from "../../model/node/node.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { DEVICE_CONNECTIONS } from "../../model/task/device-jobs.ts";
import { listClaimedVms, type Vm } from "../../model/vm/vm.ts";
import { decryptCloud, readPoolSecrets, readCloud } from "../../cluster/secrets/resource-secrets.ts";
import { openCloud } from "./clouds.ts";
import { openDiskReader } from "../../storage/copy/read-volume.ts";
import { decryptEdgeKey } from "../../cluster/secrets/edge-keys.ts";
import { type Controller, whenChanged } from "../../cluster/controller.ts";
import type { HostDirs } from "../../storage/dir/allowed-paths.ts";
import { exportUnlocked } from "../../storage/copy/export.ts";
import { openHostImage } from "../../storage/images/header.ts";
import { waitForImages } from "../../agent/vm/disks/wait-for-images.ts";
import { isHostShuttingDown } from "../systemd/systemd.ts";
import { ApiListeners } from "../api-listeners.ts";
import { AddressMonitor } from "../host/preflight.ts";
import { collectNodeInfo } from "../host/node-info.ts";
import { publicDir, type PartContext } from "./context.ts";
import { connectToNode } from "./dialer.ts";
import { openBackupStores } from "./backups.ts";
import type { CephPart } from "./ceph-daemons.ts";
import { checkHypervisor } from "./health-checks.ts";
import type { HypervisorPart } from "./hypervisor.ts";
import type { KeeperPart } from "./keeper.ts";
import { BackupExports } from "../../agent/backup/exports.ts";
import { createRestoreServices } from "./restores.ts";
import { offerBootFiles, receiveBootFiles } from "../../agent/migration/boot-files.ts";
import { createLocalFiles, describeLocalFiles } from "../../agent/migration/local-disks.ts";
import { previewHandover } from "../../model/volume/disk-transfer.ts";
import { withIsolatedPools } from "../../model/ceph/links.ts";
import type { View } from "../../model/view.ts";
import type { IscsiHost } from "../../storage/iscsi/host.ts";
import { maintainIscsi, openIscsi } from "./iscsi.ts";
import { findStorageNode } from "../../model/pool/backing.ts";
import type { ReplicaReceiver } from "../../agent/replica/receiver.ts";
import { openReplication } from "./replication.ts";
import type { EdgeReconciler } from "../../agent/edge/reconciler.ts";
import { createFormerAddressWatcher } from "../../agent/network/former-address-watcher.ts";
import { listHostAddresses } from "../../network/host-interfaces.ts";
import { openEdges } from "./edges.ts";
import { runsOnHost } from "../../hypervisor/drivers.ts";
import { OverlayWatcher } from "../../agent/vm/disks/overlay-watcher.ts";
import { createRecorder, createVolumeMeasurer, measureVolumes } from "../../agent/volume/measure.ts";
import { listAttachedVolumes } from "../../model/volume/volume.ts";
import { logFailure } from "../../base/failures.ts";
import { growDiskInUse, locateCopy } from "../../agent/vm/disks/open-disk.ts";
import { vmOwner } from "../../model/volume/names.ts";
import { createStoreProbe } from "../../agent/backup/probe.ts";
import { createPoolRecorder } from "../../agent/pool/recorder.ts";
import { confirmDeletion, confirmStart } from "../../agent/pool/records.ts";
import type { StoragePool } from "../../storage/pool.ts";
import type { VlanNicReconciler } from "../../agent/network/vlan-nics.ts";

const MAX_CONCURRENT_PLANS = 16;

export interface AgentPart {
  agent: Agent;
  edges: EdgeReconciler;
  listeners: ApiListeners;
  pools: PoolManager;
  iscsi: IscsiHost;
  backupStores: BackupStores;
  transfers: VolumeTransfers;
  captures: Pick<Captures, "capture">;
  diskReplicas: ReplicaReceiver;
  hostDirs: HostDirs;
  hostAccess: HostAccess;
  /** Problems of other parts of the agent, by part name. They are included in the node's next report. */
  troubles: Map<string, NodeProblem>;
  /** Identifies this run of the agent. */
  run: string;
  reportUnhandled: (problem: string) => void;
  start(): void;
}

export interface AgentPartDeps {
  store: RaftStore;
  transport: Tunnels;
  keeper: KeeperPart;
  hypervisor: HypervisorPart;
  serialLogs: SerialLogs;
  networks: NetworkReconciler;
  vlans: VlanNicReconciler;
  ceph: CephPart;
  guests: GuestManager | null;
  bootId: string;
}

/** What the agent's parts need from the agent, which is created after them. */
interface AgentHandle {
  holdVm: Agent["holdVm"];
  reportInfo: Agent["reportInfo"];
  requestReport: Agent["requestReport"];
  hypervisor: Pick<Agent["hypervisor"], "withSession" | "detachedDisks">;
}

function deferAgent(getAgent: () => Agent): AgentHandle {
  return {
    holdVm: (ref) => getAgent().holdVm(ref),
    reportInfo: () => getAgent().reportInfo(),
    requestReport: () => getAgent().requestReport(),
    hypervisor: {
      withSession: (work) => getAgent().hypervisor.withSession(work),
      detachedDisks: (ref, options) => getAgent().hypervisor.detachedDisks(ref, options),
    },
  };
}

export async function openAgent(context: PartContext, needs: AgentPartDeps): Promise<AgentPart> {
  const { config, identity, certificate, vault, stopping, components, controllers, clock, log } = context;
  const { store, keeper, serialLogs, networks, transport, ceph } = needs;
  const { nodeId, apiAddress, peerAddress } = identity;
  const { driver } = needs.hypervisor;
  const run = newId();
  const handle = deferAgent(() => agent);

  const storage = await openStorage(context, needs, handle);
  const copying = openCopying(context, needs, storage, handle);
  const jobs = createJobWorker(context, needs, { ...storage, ...copying }, handle);
  const health = openNodeHealth(context, needs, storage, handle);
  const listeners = new ApiListeners(identity.apiListen);
  const edges = await openEdges(context, {
    listeners,
    readEdgeKey: (view, edgeId) => Promise.resolve().then(() => decryptEdgeKey(vault, view, edgeId)),
    store,
    networks,
    run,
    keeper: keeper.client,
    onChange: () => agent.requestReconcile(),
  });

  const { pools, iscsi } = storage;
  const { captures, exports, replication } = copying;
  const seeds = new SeedStore(join(publicDir(context), "seeds"));
  const stranded = new StrandedVms(nodeId);
  const listStranded = (): Set<string> => stranded.list(store.view(), clock.monotonicMs(), ceph.isCutOff(), pools.replacedLuns);
  const overlays = new OverlayWatcher({ nodeId, store, pools: () => pools.byName, driver, clock });
  const runNicScripts = createNicUpHook(join(config.data, "nic-scripts"));
  const agent: Agent = new Agent(
    { nodeId, apiAddress, peerAddress, run, parallel: MAX_CONCURRENT_PLANS },
    {
      store,
      driver,
      keeper: keeper.client,
      ensureKeeper: () => keeper.ensure(),
      keeperProcesses: keeper.processes,
      volumes: createVmVolumes(context, store, pools, {
        waitForImages: (vm, signal) => waitForImages(store, nodeId, vm, signal),
        releaseDisks: (vm) => captures.releaseDisks(vm.id),
        exports,
        seeds,
        overlays,
        hypervisor: handle.hypervisor,
      }),
      nodeInfo: health.describe,
      listStranded,
      serialLogPath: (vm) => serialLogs.path(vm),
      flows: networks,
      async nicsUp(vm, nics, ...rest) {
        await needs.vlans.connect(vm, nics);
        await runNicScripts(vm, nics, ...rest);
      },
      edges,
      isHostShuttingDown: () => isHostShuttingDown(),
      identity: () => certificate.tls,
      transport,
      clock,
      log,
    },
  );
  components.add("hypervisor", () => (identity.witness === true ? null : checkHypervisor(agent, driver.kind)));
  for (const source of [certificate, networks, needs.vlans]) source.onChange(handle.requestReport);
  ceph.onChange(() => {
    agent.requestReport();
    agent.requestReconcile();
  });

  function start(): void {
    const listPools = () => pools.listMaintained();
    stopping.onStop(() => pools.stop());
    stopping.onStop(() => exports.close());
    controllers.start(exports);
    maintainIscsi(context, iscsi, pools);
    stopping.onStop(() => agent.stop());
    agent.start(controllers);
    edges.start(controllers);
    controllers.start(createPoolMonitor(store, pools, agent));
    controllers.start(health.watcher);
    const requestReport = (): void => agent.requestReport();
    controllers.start(
      createFormerAddressWatcher({ nodeId: context.identity.nodeId, store, listAddresses: listHostAddresses, requestReport }),
    );
    jobs.start(controllers);
    stopping.onStop(() => jobs.stop());
    controllers.start(createMarkSweeper({ store, listPools, ready: agent.ready, log }));
    controllers.start(health.probes);
    maintainSeeds(context, store, seeds, agent.ready);
    if (identity.witness === true) return;
    const openPool = (name: string): Promise<StoragePool> => pools.require(name);
    controllers.start(createPoolRecorder({ nodeId, store, openPool, clock }));
    controllers.start(createPoolSurveyor({ nodeId, store, openPool }));
    controllers.start(createVolumeTagger({ nodeId, store, listPools, ready: agent.ready, clock, log }));
    controllers.start(createVolumeMeasurer({ nodeId, store, pools: () => pools.current(), ready: agent.ready }));
    controllers.start(overlays);
    controllers.start(new StrandedWatcher({ nodeId, store, listStranded, requestReconcile: () => agent.requestReconcile(), clock, log }));
    controllers.start({
      name: "overlay-collector",
      duringReview: "runs",
      startsAfter: agent.ready,
      reconcile: () => overlays.recordEndedRuns(),
    });
    captures.start(controllers);
    controllers.start(health.storeMonitor);
    controllers.start(createStoreProbe({ nodeId: context.identity.nodeId, store, stores: copying.backupStores, clock: context.clock }));
    replication.replicator.start(controllers);
  }

  return {
    ...storage,
    ...pick(copying, ["backupStores", "captures", "transfers"]),
    ...pick(health, ["troubles", "reportUnhandled"]),
    diskReplicas: replication.receiver,
    agent,
    edges,
    listeners,
    run,
    start,
  };
}

type Storage = Pick<AgentPart, "pools" | "iscsi" | "hostDirs" | "hostAccess">;

/** Opens the node's pools, and starts what watches over the disks in them. */
async function openStorage(context: PartContext, { store }: AgentPartDeps, { hypervisor }: AgentHandle): Promise<Storage> {
  const { config, identity, certificate, vault, controllers, clock, log } = context;
  const { nodeId } = identity;
  const isRoot = process.getuid?.() === 0;
  const hostDirs = { allowed: config.poolDirs.split(","), data: await realpath(config.data) };
  const known = await KnownPools.open(join(config.data, "pools"));
  const runDir = join(isRoot ? "/run" : tmpdir(), "roost-pools", nodeId);
  const iscsi = await openIscsi(context, store, runDir, (name) => pools.byName.get(name));
  const pools: PoolManager = new PoolManager(nodeId, store, {
    iscsi,
    protectsMounts: isRoot && runsOnHost(config.driver),
    known,
    hostDirs,
    runDir,
    readSecrets: (pool, entity) => readPoolSecrets(vault, certificate.tls, store.view(), pool, entity),
    clock,
    log,
    blockDevices: config.blockDevices,
  });
  const onNode = { nodeId, store, pools: () => pools.byName, clock };
  controllers.start(createDiskFencer(onNode));
  controllers.start(createImageExtender(onNode));
  controllers.start(new DiskRescuer({ ...onNode, hypervisor, log: log.child("disks") }));
  return { pools, iscsi, hostDirs, hostAccess: { hostDirs, readSecret: () => certificate.tls.key } };
}

interface Copying {
  backupStores: BackupStores;
  exports: BackupExports;
  transfers: VolumeTransfers;
  captures: Captures;
  replication: ReturnType<typeof openReplication>;
}

/** What reads disks at one instant, and copies them to and from backup stores and other nodes. */
function openCopying(context: PartContext, needs: AgentPartDeps, storage: Storage, agent: AgentHandle): Copying {
  const { identity, clock, log } = context;
  const { store, transport, guests } = needs;
  const { hypervisor, holdVm, reportInfo } = agent;
  const { nodeId } = identity;
  const onNode = { nodeId, store, pools: () => storage.pools.current() };
  const backupStores = openBackupStores(context, store, storage.hostDirs);
  const exports = new BackupExports(nodeId, {
    view: () => store.view(),
    hypervisor,
    openBackupDisk: (...disk) => backupStores.openDisk(...disk),
    log: log.child("restores"),
  });
  const transfers = new VolumeTransfers({
    ...onNode,
    transport,
    connect: (node) => connectToNode(context, store.view(), node),
  });
  const captures = new Captures({
    ...onNode,
    hypervisor,
    holdVm,
    guests,
    exportVolume: exportUnlocked,
    blockDevices: context.config.blockDevices,
    clock,
    log: log.child("captures"),
  });
  const replication = openReplication(context, {
    ...onNode,
    hypervisor,
    reportInfo,
    transport,
    captureVm: (request, use) => captures.capture(request, use),
  });
  return { backupStores, exports, transfers, captures, replication };
}

function createJobWorker(context: PartContext, needs: AgentPartDeps, parts: Storage & Copying, { hypervisor }: AgentHandle): JobWorker {
  const { identity, certificate, vault, clock, log } = context;
  const { store, networks, serialLogs } = needs;
  const { pools, hostAccess, hostDirs, backupStores, exports, transfers, captures } = parts;
  return new JobWorker(identity.nodeId, store, {
    hypervisor,
    applyRules: (signal) => networks.applyRules(signal),
    restores: createRestoreServices(exports, needs.hypervisor.driver, serialLogs),
    pools: () => pools.current(),
    hostAccess,
    openHostImage: (path) => openHostImage(path, hostDirs),
    transferImage: async (...args) => (await import("../../agent/node/plugins.ts")).transferImage(listPlugins(context), ...args),
    openImage: (volume, signal) => transfers.openImage(volume, signal),
    captureVm: (request, use) => captures.capture(request, use),
    openVolume: (volume, signal) => transfers.open(volume, signal),
    readVolume: async (volume, signal) => await openDiskReader(await transfers.open(volume, signal), signal),
    openCloud: (cloud) => openCloud(context, store, decryptCloud(vault, store.view(), cloud)),
    decryptCloud: (cloud) => readCloud(vault, certificate.tls, store.view(), cloud),
    backupStores,
    openBackupDisk: (backupId, target) => backupStores.openDisk(backupId, target),
    clock,
    log: log.child("jobs"),
  });
}

function listPlugins({ config }: PartContext): string[] {
  return config.plugins === "" ? [] : config.plugins.split(",");
}

interface NodeHealth extends Pick<AgentPart, "troubles" | "reportUnhandled"> {
  describe: AgentDeps["nodeInfo"];
  probes: ProbeRunner;
  storeMonitor: StoreMonitor;
  watcher: Controller;
}

/** What the node reports about itself, and the controllers that notice when it changes. */
function openNodeHealth(context: PartContext, needs: AgentPartDeps, { pools, hostDirs }: Storage, agent: AgentHandle): NodeHealth {
  const { config, identity, certificate, vault, controllers } = context;
  const { store, keeper, hypervisor, networks, vlans, ceph, bootId } = needs;
  const isWitness = identity.witness === true;
  const storeMonitor = new StoreMonitor({ store, hostDirs, onChange: agent.requestReport });
  const probes = new ProbeRunner(join(config.data, "probes"), { plugins: listPlugins(context), changed: agent.requestReport });
  const load = new LoadMeter();
  const addresses = new AddressMonitor();
  const troubles = new Map<string, NodeProblem>();
  let unhandledError: string | undefined;
  // A witness transfers nothing.
  const getTransferNetwork = (): string => (isWitness ? "" : getSettings(store.view())["transfer.network"]);

  async function describe(notReady: NotReadyReason | null): Promise<NodeInfo> {
    const node = store.view().nodes.get(identity.nodeId);
    const apiAddress = node?.apiAddress ?? identity.apiAddress;
    const info = await collectNodeInfo({
      notReady,
      before: node?.info ?? null,
      config,
      driver: hypervisor.driver,
      pools,
      probes,
      networks,
      vlans,
      storage: await ceph.describe(),
      load,
      apiAddress,
      bootId,
      certificateEndsMs: expiresAtMs(certificate.tls.cert),
      cas: { trusted: fingerprints(certificate.tls.ca), own: issuerFingerprint(certificate.tls) },
      publicKey: vault.own.publicKey,
      connections: isWitness ? [] : DEVICE_CONNECTIONS,
      backupStores: storeMonitor.statuses(),
      keeper: () => keeper.client.list(),
      wantedGuardian: keeper.guardian,
      diskStuck: store.diskStuck,
      unhandledError,
      failingControllers: controllers.listLastingFailures(),
      problems: [
        ...troubles.values(),
        ...listEndpointProblems(apiAddress, getTransferNetwork(), node).map((what): NodeProblem => ({ code: "transfer-address", what })),
      ],
      lostAddress: addresses.findLost(apiAddress),
      resetFor: hypervisor.resetFor,
      isAdopted: (id) => store.view().vms.has(id),
    });
    return isWitness ? { ...info, driver: "none", hypervisor: "" } : withIsolatedPools(store.view(), info);
  }

  return {
    describe,
    probes,
    storeMonitor,
    troubles,
    reportUnhandled(problem) {
      unhandledError = problem;
      agent.requestReport();
    },
    // Other nodes record that this node's disk is stuck, since it cannot write that itself.
    watcher: {
      name: "node-watcher",
      duringReview: "runs",
      watches: whenChanged(() => `${store.diskStuck} ${getTransferNetwork()}`),
      reconcile: agent.requestReport,
    },
  };
}

/** Keeps the seeds of running VMs in step with their NICs, and deletes those of VMs that no longer exist. */
function maintainSeeds({ identity: { nodeId }, controllers }: PartContext, store: RaftStore, seeds: SeedStore, ready: Promise<void>): void {
  controllers.start<Vm>({
    name: "seed-updater",
    duringReview: "runs",
    watches: ["vms"],
    restMs: () => store.view().claimsByNode.get(nodeId)?.size ?? 0,
    select: () =>
      listClaimedVms(store.view(), nodeId).flatMap((vm) => (vm.claim?.nodeId === nodeId && vm.state === "running" ? [[vm.id, vm]] : [])),
    reconcile: (_run, vm) => seeds.refresh(store.view(), nodeId, vm).then(() => ({ afterMs: Infinity })),
  });
  controllers.start({
    name: "seed-sweeper",
    duringReview: "waits",
    // Until then, the state may lack some VMs that are running here.
    startsAfter: ready,
    watches: ({ events }) => events.some(({ kind }) => kind === "vm.deleted"),
    restMs: () => store.view().vms.size,
    reconcile: () => seeds.prune(() => store.view()),
  });
}

interface DiskSources {
  exports: BackupExports;
  /** Resolves when the node has the source images of the VM's disks. */
  waitForImages: (vm: Vm, signal: AbortSignal | undefined) => Promise<void>;
  /** Ends captures of the stopped VM. */
  releaseDisks: (vm: Vm) => Promise<void>;
  seeds: SeedStore;
  overlays: OverlayWatcher;
  hypervisor: AgentHandle["hypervisor"];
}

function createVmVolumes(
  context: PartContext,
  store: RaftStore,
  pools: PoolManager,
  { waitForImages, releaseDisks, seeds, exports, overlays, hypervisor }: DiskSources,
): VmVolumes {
  const { nodeId } = context.identity;
  const record = createRecorder(store, nodeId);
  const withSeed = async (vm: Vm, options: PrepareOptions, rows?: Pick<View, "volumes">): Promise<Attachments> => {
    await releaseDisks(vm);
    if (options.arriving !== true) await confirmStart(() => store.view(), nodeId, vm, await pools.current());
    const prepared = await prepareDisks(rows ?? store.view(), vm, await pools.current(), {
      ...options,
      record,
      backings: await exports.openBackings(vm),
      hostDisks: { blockDevices: context.config.blockDevices, cephDisks: store.view().cephDisks },
    });
    if (options.only !== undefined) return prepared;
    const seed = await seeds.create(store.view(), context.identity.nodeId, vm);
    const ignition = await seeds.createIgnitionFile(store.view(), vm);
    return {
      ...prepared,
      ...ignition,
      disks: [...prepared.disks, ...(seed === null ? [] : [seed]), ...(await exports.openAllAttached(vm))],
    };
  };
  return {
    async prepare(vm, call) {
      await waitForImages(vm, call.signal);
      return await withSeed(vm, call);
    },
    async prepareIncoming(vm, signal, files) {
      await waitForImages(vm, signal);
      await createLocalFiles(store.view(), vm, await pools.current(), files, signal);
      const view = store.view();
      const arrived = previewHandover(view, vm);
      return await withSeed(arrived.vm, { signal, arriving: true }, arrived.view);
    },
    describeLocalFiles: async (vm, session, ref) =>
      await describeLocalFiles({ view: () => store.view(), pools: await pools.current(), hypervisor }, vm, session, ref),
    offerBootFiles: async (vm, peer) => await offerBootFiles(store.view(), vm, await pools.current(), peer),
    receiveBootFiles: async (vm, offered, peer) => await receiveBootFiles(store.view(), vm, await pools.current(), offered, peer),
    createMemoryImage: async (vm, signal) => await createMemoryImage(store.view(), vm, await pools.current(), { signal }),
    findMemoryImage: async (vm, purpose) => await findMemoryImage(store.view(), vm, await pools.current(), purpose),
    storeMemoryImage: async (vm) => await storeMemoryImage(store.view(), vm, await pools.current(), record),
    unstageMemoryImage: (vmId) => unstageMemoryImages(store.view(), vmId, pools.byName),
    locateCopy: (copy, ref) => locateCopy(requirePool(pools.byName, copy.pool, copy.file), copy, ref),
    rollbackPrepare: async (vm, call) => await rollbackPrepare(store.view(), vm, await pools.current(), call),
    async clean(vm, call) {
      const open = await pools.current();
      for (const [name, volumes] of Map.groupBy(listAttachedVolumes(store.view(), vm), ({ pool }) => pool))
        if (open.has(name)) await confirmDeletion(store.view(), nodeId, open.get(name)!, volumes);
      await cleanDisks(store.view(), vm, open, call);
    },
    grow: async (vm, disk) => await growDiskInUse(store.view(), vm, await pools.current(), disk),
    measure: (vm) =>
      measureVolumes(store.view(), nodeId, pools.byName, listAttachedVolumes(store.view(), vm))
        .then(record)
        .catch(logFailure(context.log, "failed to measure a VM's volumes")),
    recordOverlays: (vmId) => overlays.record(vmId),
    recordClients: ({ vmId, generation }) => recordClients(pools.byName.values(), { owner: vmOwner(vmId), generation }, context.log),
    detach: ({ vmId, generation }) =>
      detachVolumes(pools.byName.values(), { owner: vmOwner(vmId), generation }, context, DETACH_RETRIES_MS),
    poolsHealthy: async (vm) => exports.isServing(vm) && (await poolsHealthy(vm, pools.byName)),
    waitForWrites: waitForPendingWrites,
  };
}

/** Has new pools reported, which placement requires, and retries unavailable ones. */
function createPoolMonitor(store: RaftStore, pools: PoolManager, agent: Agent): Controller {
  const hasStorageNodeChanged = whenChanged(() =>
    [...store.view().pools.values()].flatMap((pool) => findStorageNode(store.view(), pool)?.state ?? []).join(),
  );
  return {
    name: "pool-monitor",
    duringReview: "runs",
    startsAfter: agent.ready,
    watches: ({ tables }) => hasStorageNodeChanged() || tables.has("pools"),
    async reconcile() {
      // Read the time before the report. So a pool that appears in between is in the report, and a later one is checked again.
      const afterMs = (await pools.retryDelayMs()) ?? Infinity;
      agent.requestReport();
      if (pools.replacedLuns.size > 0) agent.requestReconcile();
      return { afterMs };
    },
  };
}
