/** Starts the API and provides the hooks through which its services act on this node. */
import { join } from "node:path";
import { deferAsync } from "../../base/defer.ts";
import { sendNotification } from "../../controllers/alert/send.ts";
import type { UsageSource } from "../../agent/usage/meter.ts";
import { Leftovers } from "../../agent/capture/leftovers.ts";
import { inspectStorageHost } from "../../agent/ceph/host.ts";
import type { GuestManager } from "../../agent/guest-agents/guests.ts";
import { INSPECT_TIMEOUT_MS, inspectNode } from "../../agent/node/inspect.ts";
import { NodeProbes } from "../../agent/self-test/probes.ts";
import { Consoles } from "../../agent/vm/console/consoles.ts";
import { checkDisks } from "../../agent/vm/disks/preflight.ts";
import type { SerialLogs } from "../../agent/vm/console/serial-logs.ts";
import type { NetworkReconciler } from "../../agent/network/networks.ts";
import type { Hooks, ServerContext } from "../../api/context.ts";
import { startApi } from "../../api/server.ts";
import { down } from "../../model/health/component.ts";
import { socketPath } from "../../model/node/config.ts";
import { newId, newSecret } from "../../base/ids.ts";
import { readRemoteClock } from "../../base/rpc/remote-clock.ts";
import { asRoostError, unavailable } from "../../base/errors.ts";
import { runInBackground } from "../../base/failures.ts";
import { createClient } from "../../base/rpc/client.ts";
import { openCloud } from "./clouds.ts";
import { updateIdentity } from "../../cluster/joining/identity.ts";
import { allowForSlowNodes } from "../../model/ha/timing.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { checkHostPort } from "../../network/edge/host-port.ts";
import { readVolume } from "../../storage/copy/read-volume.ts";
import { checkPoolPath } from "../../storage/dir/allowed-paths.ts";
import { findPublished } from "../../storage/images/cloud-images.ts";
import { unsupportedError } from "../../storage/pool.ts";
import { AuditFile } from "../audit-file.ts";
import { LINGER_MS } from "../exit-triggers.ts";
import { Readdresser } from "../readdress.ts";
import type { AgentPart } from "./agent.ts";
import type { Consensus } from "./consensus.ts";
import { readLogs } from "../systemd/logs.ts";
import { createUpgradesHook } from "../upgrade/remote.ts";
import { releaseKeyDirectory } from "../upgrade/verify-release.ts";
import type { PartContext } from "./context.ts";
import { fencingHook } from "./fencing.ts";
import { checkConsoleProxy, checkListener } from "./health-checks.ts";
import type { HypervisorPart } from "./hypervisor.ts";
import type { KeeperPart } from "./keeper.ts";
import type { TransferPart } from "./transfer.ts";
import { openWeb, webAddress } from "./web.ts";
import { waitForEdgeRelease } from "../host/shutdown.ts";
import { sleep } from "../../base/async/timeout.ts";
import { backoffMs } from "../../base/backoff.ts";
import type { Addresses } from "../../cluster/joining/addresses.ts";
import { connectToVoters } from "../../cluster/secrets/resource-secrets.ts";
import type { Store } from "../../cluster/store.ts";
import { openFileBrowser } from "./backups.ts";
import { CodeThrottle, LoginThrottle } from "../../api/auth/login-throttle.ts";
import { formatNodeProblem } from "../../model/node/node.ts";

/** For calls that are forwarded to another node. */
const CONNECT_TIMEOUT_MS = 2_000;

export interface ApiDeps {
  consensus: Consensus;
  keeper: KeeperPart;
  hypervisor: HypervisorPart;
  agent: AgentPart;
  transfer: TransferPart;
  usage: UsageSource;
  autoscaling: Hooks["autoscaling"];
  guests: GuestManager | null;
  serialLogs: SerialLogs;
  networks: NetworkReconciler;
}

const PROOF = { timeoutMs: 10_000 };

/** Listens on the local socket, the API address and the web port. Returns the services' context for other parts to share. */
export async function serveApi(context: PartContext, needs: ApiDeps): Promise<ServerContext> {
  const { config, identity, certificate, vault, stopping, components, clock, log } = context;
  const { consensus, agent } = needs;
  const server: ServerContext = {
    store: consensus.replica,
    nodeId: identity.nodeId,
    arch: process.arch === "arm64" ? "aarch64" : "x86_64",
    nowMs: () => clock.wallMs(),
    newId,
    newSecret,
    vault,
    log: log.child("api"),
    localAudit: new AuditFile(join(config.data, "audit", "notes.log"), { log: log.child("audit") }),
    loginThrottle: new LoginThrottle(),
    codeThrottle: new CodeThrottle(),
    hooks: { ...createHooks(context, needs), readdress: (address, steps) => mover.readdress(address, steps) },
  };
  const api = await startApi(server, {
    socketPath: socketPath(config.data),
    tls: { listen: [identity.apiListen], identity: certificate.served },
  });
  stopping.onStop(() => api.close());
  certificate.onChange(() => api.updateIdentity(certificate.served));
  const listenWeb = openWeb(context, consensus.replica, { calls: api.calls, troubles: agent.troubles });
  const { listeners } = agent;
  await listeners.attach(async (addresses) => {
    await api.listenAt(addresses);
    await listenWeb(addresses);
  });
  components.add("api", () => checkListener(listeners.own));
  components.add("web", () => {
    // If the port is taken, a connection would reach the other process.
    const problem = agent.troubles.get("web");
    return problem === undefined ? checkListener(listeners.own.map(webAddress)) : down(formatNodeProblem(problem));
  });
  const mover = new Readdresser(identity, {
    listenApi: (addresses) => listeners.setOwn(addresses),
    listenPeers: (place) => consensus.listenPeers(place),
    async save(addresses) {
      agent.agent.setAddresses(addresses);
      needs.transfer.setAddresses(addresses);
      await updateIdentity(config.data, addresses);
    },
    log: log.child("address"),
  });
  runInBackground("confirming this node's address", proveAddress(context, consensus.replica, mover));
  return server;
}

/** The hello of a node that does not vote cannot change its address, so a node that has moved while its agent was stopped asks a voter. */
async function proveAddress({ identity, certificate, stopping, log }: PartContext, store: Store, mover: Readdresser): Promise<void> {
  const stop = new AbortController();
  stopping.onStop(() => stop.abort());
  const prove = async ({ apiAddress, peerAddress }: Addresses): Promise<void> => {
    const view = store.view();
    const me = view.nodes.get(identity.nodeId);
    if (me === undefined) throw unavailable("state-not-loaded", "this node has not loaded the cluster state yet");
    if (me.role === "voter" || me.state === "removed" || (me.apiAddress === apiAddress && me.peerAddress === peerAddress)) return;
    const client = connectToVoters(certificate.tls, view);
    const confirming = client.call("NodeService", "ConfirmNodeAddress", { apiAddress, peerAddress }, { ...PROOF, signal: stop.signal });
    await confirming.finally(() => client.close());
  };
  for (let attempt = 0; !stop.signal.aborted; await sleep(backoffMs(attempt++, 500, PROOF.timeoutMs), stop.signal)) {
    try {
      // An outdated state may have another address, or role.
      await store.read(PROOF);
      return await mover.withAddresses(prove);
    } catch (thrown) {
      log.debug("failed to confirm this node's address; will retry", { reason: asRoostError(thrown).message });
    }
  }
}

function createHooks(
  context: PartContext,
  { consensus, keeper, hypervisor, serialLogs, agent: part, usage, autoscaling, guests, networks }: ApiDeps,
): Omit<Hooks, "readdress"> {
  const { identity, certificate, stopping, components } = context;
  const { replica } = consensus;
  const { agent, pools, hostDirs } = part;
  const leftovers = new Leftovers({
    nodeId: identity.nodeId,
    store: replica,
    pools: () => pools.current(),
    hypervisor: agent.hypervisor,
    guests,
  });
  const consoles = new Consoles({
    nodeId: identity.nodeId,
    view: () => replica.view(),
    driver: hypervisor.driver,
    serialLogPath: (vm) => serialLogs.path(vm),
    log: context.log.child("consoles"),
  });
  const getConnectMs = (): number => allowForSlowNodes(getSettings(replica.view()), CONNECT_TIMEOUT_MS);
  const probes = new NodeProbes({ nodeId: identity.nodeId, dataDir: context.config.data, keeper: keeper.client });
  components.add("console-proxy", () => (identity.witness === true ? null : checkConsoleProxy(consoles, agent)));
  return {
    lastEntry: () => replica.lastEntry(),
    excludedInGeneration: () => replica.excludedInGeneration(),
    snapshotTables: () => replica.snapshotTables(),
    inspect: (onlyVmId) =>
      inspectNode(
        {
          nodeId: identity.nodeId,
          driver: identity.witness === true ? null : hypervisor.driver,
          silence: agent.hypervisorError,
          listVms: () => [...replica.view().vms.values()].filter(({ claim }) => claim?.nodeId === identity.nodeId),
          keeper: keeper.client,
          pools: () => pools.listOpen(),
          leftovers,
        },
        onlyVmId,
        // The doctor shows what it can get in time. A change to one VM waits for the answer.
        onlyVmId ? allowForSlowNodes(getSettings(replica.view()), INSPECT_TIMEOUT_MS) : INSPECT_TIMEOUT_MS,
      ),
    probeNode: (view, request) => probes.run(view, request),
    removeLeftover: (leftover) => leftovers.remove(leftover),
    async inspectRemote(apiAddress, limits, onlyVmId = "") {
      using client = createClient({ endpoints: [apiAddress], tls: certificate.tls, connectMs: getConnectMs() });
      return await client.call("NodeService", "InspectNode", { onlyVmId }, limits);
    },
    readRemoteClock,
    inspectStorageHost: (network) =>
      inspectStorageHost(
        context.config.data,
        replica.view(),
        replica.view().nodes.get(identity.nodeId) ?? { id: identity.nodeId, apiAddress: identity.apiAddress },
        network,
      ),
    inspectHost: async () => (await import("../../agent/node/discovery.ts")).inspectHost(hostDirs),
    // A witness has no pools.
    findPublished,
    checkPoolPath: async (path) => (identity.witness === true ? null : await checkPoolPath(path, hostDirs)),
    checkHostPort: (ip) => checkHostPort(ip, identity.name),
    fencing: fencingHook(context),
    backupStores: part.backupStores,
    files: openFileBrowser(context, replica, part.backupStores, part.transfers),
    openCloud: (cloud) => openCloud(context, replica, cloud),
    async checkDisks(definitions, signal) {
      const vms = definitions.map((definition) => ({ id: newId(), definition }));
      return await checkDisks(vms, await pools.current(), { signal });
    },
    async describeUnmanaged(name) {
      const session = await hypervisor.driver.login();
      await using _ = deferAsync(() => session.logout());
      return await session.describeUnmanaged(name);
    },
    readLog: (wish, signal) => readLogs(context.config, wish, signal),
    usage,
    autoscaling,
    guests,
    sendAlert: sendNotification,
    runs: () => hypervisor.runs(),
    nodeClient: (serverName, address) =>
      createClient({ endpoints: [address], tls: certificate.tls, serverName, connectMs: getConnectMs() }),
    consoles,
    readFirewallHits: () => networks.readFirewallHits(),
    checkComponents: () => components.check(),
    listControllers: () => context.controllers.listStatus(),
    async *readFile({ pool: name, file, from, format: wanted }, signal) {
      const pool = await pools.require(name);
      const format = wanted ?? (pool.staging && (await pool.stat(file))?.format);
      if (format === undefined) yield* readVolume(pool, file, from, signal);
      else yield* (await import("../../storage/import/export.ts")).readConverted(pool, file, format, signal, wanted ? 0 : from);
    },
    async *exportVm(vm, signal) {
      const { exportOva } = await import("../../agent/capture/export-ova.ts");
      yield* exportOva(vm, await pools.current(), (request, use) => part.captures.capture(request, use), signal);
    },
    async upload({ pool: name, ...piece }) {
      const pool = await pools.require(name);
      if (pool.uploads === undefined) throw unsupportedError(pool.pool, "uploading");
      return await pool.uploads.add(piece.name, piece);
    },
    imports: {
      permit: async (path) => (await import("../../agent/import/files.ts")).createPermit(part.hostAccess, path),
      describe: async ({ pool, ...request }, signal) =>
        (await import("../../agent/import/files.ts")).describeFiles(part.hostAccess, await pools.require(pool), request, signal),
      inspect: async ({ pool, names }) => (await import("../../agent/import/in-place.ts")).inspectVolumes(await pools.require(pool), names),
    },
    exportVolume: (peerId, request) => part.transfers.export(peerId, request),
    async serveStorage(...request) {
      await pools.refresh();
      return await part.iscsi.serve(...request);
    },
    syncReplica: (...call) => part.diskReplicas.receive(...call),
    receiveMigration: (from, stream) => agent.receiveMigration(from, stream),
    async stopAgent({ parkMs, releasesEdges }) {
      if (parkMs > 0) await agent.park(parkMs);
      if (releasesEdges === true) {
        agent.leaveEdges();
        await waitForEdgeRelease(identity.nodeId, replica, context.clock);
      }
      await stopping.stopAfter(LINGER_MS);
    },
    upgrades: createUpgradesHook(context.config.data, releaseKeyDirectory(process.env)),
  };
}
