/** The context that services get with each request. All side effects are injected here, so tests can run services without a network. */
import { createHash } from "node:crypto";
import type { Duplex } from "node:stream";
import type { BackupStores } from "../agent/backup/stores.ts";
import type { StorageHost } from "../agent/ceph/host.ts";
import type { GuestManager } from "../agent/guest-agents/guests.ts";
import type { ForeignVolume } from "../storage/pool.ts";
import type { HostInventory } from "../agent/node/discovery.ts";
import type { NodeProbes } from "../agent/self-test/probes.ts";
import type { VolumeTransfers } from "../agent/transfer/volumes.ts";
import type { Consoles } from "../agent/vm/console/consoles.ts";
import { invalid, RoostError, type Violation } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import type { ReleaseSignature } from "../base/crypto/release-signature.ts";
import type { LogLine } from "../base/log-format.ts";
import type { RpcClient } from "../base/rpc/client.ts";
import type { CloudDriver } from "../cloud/driver.ts";
import type { CloudSpec } from "../model/cloud/cloud.ts";
import type { TableSnapshot } from "../cluster/persistence/digest.ts";
import type { Addresses } from "../cluster/joining/addresses.ts";
import type { Vault } from "../cluster/secrets/vault.ts";
import type { Store } from "../cluster/store.ts";
import type { SendNotification } from "../controllers/alert/send.ts";
import type { UsageSource } from "../agent/usage/meter.ts";
import type { UnmanagedDefinition } from "../hypervisor/driver.ts";
import type { Component, ControllerStatus } from "../model/health/component.ts";
import type { Inspection } from "../model/health/doctor.ts";
import type { FenceDevice } from "../model/ha/fencing.ts";
import type { DescribedVm } from "../model/import/request.ts";
import type { ImportFile } from "../model/import/source.ts";
import type { NodeRuns } from "../model/ha/run.ts";
import { formatDuration } from "../base/units.ts";
import type { RoleLoad, Sample } from "../model/service/load.ts";
import type { ExportFormat } from "../model/image/catalog.ts";
import type { Consent } from "../model/disruption/cost.ts";
import type { View } from "../model/view.ts";
import type { Vm, VmDefinition } from "../model/vm/vm.ts";
import type { Command } from "../state/commands.ts";
import type { FilePart } from "../storage/pool.ts";
import type { findPublished } from "../storage/images/cloud-images.ts";
import { findCachedOutcome, requestTime } from "../state/requests/deduplication.ts";
import type { CommandResult } from "../state/outcome.ts";
import type { Consistency, ReadInfo } from "../gen/roost/v1/common.ts";
import type { InspectNodeResponse__Output, Upgrade__Output } from "../gen/roost/v1/node.ts";
import { asState } from "./lookup.ts";
import type { LocalAuditLog } from "./auth/audit-notes.ts";
import { actorName, type Identity } from "./auth/authenticate.ts";
import type { IscsiHost } from "../storage/iscsi/host.ts";
import type { ReplicaReceiver } from "../agent/replica/receiver.ts";
import { referToUserData } from "./vm/cloud-config.ts";
import { hasDefinitions } from "../model/vm/stored-user-data.ts";
import type { Loss } from "../model/volume/data-loss.ts";
import { checkDataLoss } from "./data-loss.ts";
import type { ServiceMethods, ServiceName } from "../base/rpc/rpc.ts";
import type { TimeRange } from "../base/time-range.ts";
import type { FileBrowser } from "../agent/backup/file-browser.ts";
import type { CodeThrottle, LoginThrottle } from "./auth/login-throttle.ts";

/** What the daemon provides to the API. */
export interface ServerContext {
  store: Store;
  /** The serving node. */
  nodeId: string;
  /** The serving node's `uname -m`, which is the default for VM definitions. */
  arch: string;
  /** Wall clock, ms. */
  nowMs: () => number;
  newId: () => string;
  newSecret: (bytes: number) => Uint8Array;
  /** Decrypts secrets in the state, if this node has the key. */
  vault: Vault;
  log: Logger;
  localAudit: LocalAuditLog;
  loginThrottle: LoginThrottle;
  codeThrottle: CodeThrottle;
  hooks: Hooks;
}

export interface Hooks {
  /** The last entry of the serving node's Raft log. */
  lastEntry: () => Promise<{ lastIndex: number; lastTerm: number }>;
  /** The cluster generation that excluded the serving node, or null. */
  excludedInGeneration: () => number | null;
  /** All tables at one index. If it is called right after `view`, both show the same index. */
  snapshotTables: () => TableSnapshot[];
  /** Lists the domains, keeper registrations and volumes on the serving node. */
  inspect: (onlyVmId?: string) => Promise<Inspection>;
  /** Measures something on the serving node for the running self-test. */
  probeNode: NodeProbes["run"];
  /** Cleans up something that `inspect` has found on the serving node. */
  removeLeftover: (leftover: { kind: string; id: string }) => Promise<void>;
  /** Asks another node for the same information, as this node. */
  inspectRemote: (
    apiAddress: string,
    limits: { timeoutMs: number; signal: AbortSignal },
    onlyVmId?: string,
  ) => Promise<InspectNodeResponse__Output>;
  /** The wall clock of another node, ms, accurate to half a second. */
  readRemoteClock: (apiAddress: string, limits: { timeoutMs: number; signal: AbortSignal }) => Promise<number>;
  /** What the serving node's host offers the cluster storage. */
  inspectStorageHost: (network: string | null) => Promise<StorageHost>;
  /** The devices, mounts, NFS exports and iSCSI targets of the serving node's host. */
  inspectHost: () => Promise<HostInventory>;
  /** Returns why the serving node does not allow a pool in that directory, or null. */
  checkPoolPath: (path: string) => Promise<RoostError | null>;
  /** Returns why the serving node could not hold this address on its LAN, or null. */
  checkHostPort: (ip: string) => Promise<RoostError | null>;
  /** Fetches the checksum list of a well-known cloud image from the serving node. */
  findPublished: typeof findPublished;
  fencing: FencingHook;
  /** Opens backup stores on the serving node. */
  backupStores: Pick<BackupStores, "check" | "probe" | "readManifest">;
  /** Reads the files in backups and snapshots on the serving node. */
  files: Pick<FileBrowser, "list" | "download">;
  /** Opens a cloud's driver on the serving node. The cloud's secret must be decrypted, and the caller must close the driver. */
  openCloud: (cloud: CloudSpec) => Promise<CloudDriver>;
  /** Returns, for each VM, the errors that preparing its disks on the serving node would hit. Creates nothing. */
  checkDisks: (definitions: readonly VmDefinition[], signal: AbortSignal) => Promise<Violation[][]>;
  /** Describes an unmanaged VM on the serving node's hypervisor. */
  describeUnmanaged: (name: string) => Promise<UnmanagedDefinition>;
  /** Yields the last lines of this node's log, oldest first, and with `follow` new ones as they are written. */
  readLog: (wish: { lines: number; follow: boolean } & TimeRange, signal: AbortSignal) => AsyncIterable<LogLine>;
  /** Sends test notifications. Real ones come from the leader. */
  sendAlert: SendNotification;
  /** Resource usage of the serving node and its VMs. */
  usage: UsageSource;
  autoscaling: {
    /** Measures the members and load balancers that the serving node is responsible for. */
    measure: () => Promise<Sample[]>;
    /** Undefined unless the serving node is the leader and the service is running. */
    findLoad: (serviceId: string, role: string) => RoleLoad | undefined;
  };
  /** The packets that each firewall rule has matched on the serving node, by `getCounterName`. */
  readFirewallHits: () => Promise<ReadonlyMap<string, number>>;
  /** Runs the health checks of this node's internal services. */
  checkComponents: () => Promise<Component[]>;
  listControllers: () => ControllerStatus[];
  /** This node's run records. */
  runs: () => Promise<NodeRuns>;
  /** A client that calls another node as this one. The caller must close it. */
  nodeClient: (nodeId: string, apiAddress: string) => RpcClient;
  /** Readdresses this node: listens on the new address too, then calls `check` and `commit`. If either throws, nothing changes. */
  readdress: (address: string, steps: { check: ReaddressStep; commit: ReaddressStep }) => Promise<void>;
  /** The consoles of this node's VMs. */
  consoles: Pick<Consoles, "serial" | "screen">;
  /** The guest agents of this node's VMs; null if the hypervisor does not support them. */
  guests: Pick<GuestManager, "get"> | null;
  /** Streams a file in one of the serving node's pools, starting at an offset. */
  readFile: (
    at: { pool: string; file: string; from: number; format?: ExportFormat | undefined },
    signal: AbortSignal,
  ) => AsyncIterable<FilePart>;
  /** Streams one of this node's VMs as an OVA. */
  exportVm: (vm: Vm, signal: AbortSignal) => AsyncIterable<FilePart>;
  /** Stores a chunk of an upload in one of the serving node's pools. Returns the total bytes received. */
  upload: (piece: { pool: string; name: string; offset: number; data: Uint8Array; isForeign: boolean }) => Promise<number>;
  imports: {
    /** Reads the description of VMs from files that are on the serving node, or at a URL. */
    describe: (request: { files: ImportFile[]; pool: string; configuration: string }, signal: AbortSignal) => Promise<DescribedVm[]>;
    inspect: (request: { pool: string; names: string[] }) => Promise<ForeignVolume[]>;
    /** Lets an import read this path on the serving node, although it is outside the allowed directories. */
    permit: (path: string) => Promise<string>;
  };
  /** Serves one of this node's volumes to another node, if that has a reason to read it. */
  exportVolume: VolumeTransfers["export"];
  /** Runs another node's authorized request for an iSCSI pool that this node serves. */
  serveStorage: IscsiHost["serve"];
  /** Fetches a sync of a disk replica that this node holds. */
  syncReplica: ReplicaReceiver["receive"];
  /** Receives a VM from another node's agent. */
  receiveMigration: (from: string, stream: Duplex) => void;
  /** Parks this node's claims for `parkMs` (0: not at all) and resolves once committed. The agent stops after responding. */
  stopAgent: (request: { parkMs: number; actor: string; releasesEdges?: true }) => Promise<void>;
  upgrades: UpgradesHook;
}

/** Upgrades the serving node. Files are identified by their SHA-256 in hex. */
export interface UpgradesHook {
  /** Appends a chunk if its offset matches the end of the file. Returns the total bytes received. */
  receive: (part: { sha256: string; size: number; offset: number; data: Uint8Array }) => Promise<number>;
  /** What an upgrade would do. Throws if it is not possible now, or if the host does not trust the release. */
  plan: (sha256: string, release: ReleaseSignature) => Promise<UpgradeState>;
  /** Resolves once the upgrade has started. The upgrade stops this agent. */
  begin: (sha256: string, release: ReleaseSignature, accepted: readonly Consent[]) => Promise<UpgradeState>;
  /** The most recent upgrade, or null. */
  last: () => Promise<UpgradeState | null>;
}

export type UpgradeState = Upgrade__Output;

export type ReaddressStep = (to: Addresses) => Promise<void>;

/** Access to fence devices from the serving node. */
export interface FencingHook {
  /** Validates the options against the fence agent's metadata. Throws if that agent is not installed here. */
  validate(device: FenceDevice, signal: AbortSignal): Promise<Violation[]>;
  power(device: FenceDevice, signal: AbortSignal): Promise<"on" | "off">;
}

export interface CallContext extends ServerContext {
  identity: Identity;
  /** The caller's IP address; empty if it uses the local socket. */
  from: string;
  /** A hash of caller, method and request (src/api/requests.ts). */
  fingerprint: () => string;
  /** Throws `denied` if the caller's credential or roles have changed since the call arrived. Call it right before issuing a credential. */
  reauthenticate: () => void;
  /** The caller's deadline in wall-clock ms; Infinity if it has none. */
  deadlineMs: number;
  signal: AbortSignal;
  /** The store is a copy that no node follows (dry-run.ts). Only needed to leave out a wait, or to return a richer preview. */
  isDryRun?: true;
  /** A controller calls as root, but must not wait for the calls of that user (time-slicing.ts). */
  isController?: true;
  /** The codes of the data losses that the caller accepts. */
  acceptLoss?: readonly string[];
  /** Called with what each proposal would destroy, once that is allowed. */
  onLosses?: (losses: readonly Loss[]) => void;
}

/** The implementation of a service, or of some of its methods. */
export type ApiHandlers<Service extends ServiceName, Method extends keyof AllHandlers<Service> = keyof AllHandlers<Service>> = Pick<
  AllHandlers<Service>,
  Method
>;
type AllHandlers<Service extends ServiceName> = ServiceMethods<Service, CallContext>;

/** No call waits for the cluster longer than this, even if the caller would. */
export const MAX_WAIT_MS = 30_000;
const DEFAULT_WAIT_MS = 10_000;

/** A tenth of the remaining time, within these bounds, is reserved so that the caller gets the actual error instead of a timeout. */
const REPLY_MARGIN_MIN_MS = 50;
/** If less time than this is left, a larger part of it is used. */
const REPLY_MARGIN_MAX_RATIO = 0.5;
const REPLY_MARGIN_MAX_MS = 500;

/** The time left for the call, minus a margin for sending the response. Throws `timeout` if none is left. */
export function timeLeftMs(context: CallContext): number {
  if (context.deadlineMs === Infinity) return DEFAULT_WAIT_MS;
  const all = context.deadlineMs - context.nowMs();
  const left = all - Math.min(REPLY_MARGIN_MAX_MS, all * REPLY_MARGIN_MAX_RATIO, Math.max(REPLY_MARGIN_MIN_MS, all / 10));
  if (left <= 0) throw new RoostError({ kind: "timeout", what: "the request", afterMs: 0 }, "increase `--timeout`");
  return Math.min(left, MAX_WAIT_MS);
}

/** Calls another node as this one. Each call has a connection of its own. */
export function nodeCaller(hooks: Hooks, node: { id: string; apiAddress: string }): RpcClient["call"] {
  return async (service, method, request, limits) => {
    using client = hooks.nodeClient(node.id, node.apiAddress);
    return await client.call(service, method, request, limits);
  };
}

export interface ReadResult {
  view: View;
  info: ReadInfo;
}

/** Reads linearizably, unless the request asks for a stale read. */
export async function readState(context: CallContext, consistency: Consistency): Promise<ReadResult> {
  if (consistency === "CONSISTENCY_STALE") {
    const view = context.store.view();
    const { ageMs } = context.store.leadership();
    const info = {
      revision: view.index,
      nodeId: context.nodeId,
      linearizable: false,
      ageMs: Number.isFinite(ageMs) ? Math.round(ageMs) : -1,
    };
    return { view, info };
  }
  const view = await context.store.read({ timeoutMs: timeLeftMs(context) });
  return { view, info: { revision: view.index, nodeId: context.nodeId, linearizable: true, ageMs: 0 } };
}

/** Serves a `Get…` or `List…` method: reads with the consistency of the request, and says in the response how fresh that was. */
export function serveRead<Request extends { consistency: Consistency }, Response extends object>(
  respond: (view: View, request: Request, context: CallContext) => Response | Promise<Response>,
): (request: Request, context: CallContext) => Promise<Response> {
  return async (request, context) => {
    const { view, info } = await readState(context, request.consistency);
    return { ...(await respond(view, request, context)), read: info };
  };
}

/**
 * Returns the original result of a retried request, or null if the request is new. Call this before validating against the current state,
 * which the first attempt has already changed. A client that lost the response retries on the next node.
 * @throws RoostError the original error, if the first attempt failed
 */
export function findCachedResult(context: CallContext, view: View, requestId: string): CommandResult | null {
  if (requestId === "") return null;
  const outcome = findCachedOutcome(asState(view), { requestId: scopeRequestId(context, requestId), asked: context.fingerprint() });
  if (outcome === undefined) return null;
  if (!outcome.ok) throw new RoostError(outcome.fault, outcome.hint);
  return outcome.result;
}

/** How far a caller's clock may be ahead of the serving node's. */
const MAX_CLOCK_SKEW_MS = 10_000;

/** Proposes a command on behalf of the caller, unless it would destroy data without their consent. An empty `requestId` is replaced by a unique one. */
export async function propose(context: CallContext, given: Command, requestId: string): Promise<CommandResult> {
  const isNamed = requestId !== "" && context.identity.kind !== "anonymous";
  if (isNamed) checkRequestId(requestId, context.nowMs());
  const view = context.store.view();
  const command = hasDefinitions(given) ? referToUserData(view, given) : given;
  const named = isNamed ? { requestId: scopeRequestId(context, requestId), asked: context.fingerprint() } : null;
  const isRetry = named !== null && findCachedOutcome(asState(view), named) !== undefined;
  const acceptedLosses = isRetry ? [] : await checkDataLoss(context, command);
  return await context.store.propose(command, {
    actor: actorName(context.identity),
    ...named,
    ...(context.from === "" ? {} : { via: context.from }),
    ...(acceptedLosses.length > 0 && { acceptedLosses }),
    timeoutMs: timeLeftMs(context),
  });
}

/**
 * The usual way to make a change: builds a command from the latest state, and proposes it. A retried request gets its first result instead, even
 * if its names no longer resolve. `id` and `taskId` are the first of their lists, or empty. A method may return the result as its response.
 */
export async function proposeOnce(
  context: CallContext,
  requestId: string,
  toCommand: (view: View) => Command | Promise<Command>,
): Promise<{ id: string; ids: string[]; taskId: string; taskIds: string[] }> {
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  const { ids = [], taskIds = [] } =
    findCachedResult(context, view, requestId) ?? (await propose(context, await toCommand(view), requestId));
  return { id: ids[0] ?? "", ids, taskId: taskIds[0] ?? "", taskIds };
}

/** The id under which the log records a caller's request. Each caller has their own ids, so nobody can use up the id of someone else's next request. */
function scopeRequestId({ identity }: CallContext, requestId: string): string {
  const time = requestTime(requestId);
  const actor = actorName(identity);
  if (time?.kind !== "caller") return requestId;
  const hash = createHash("sha256").update(`${actor}\n${requestId}`).digest("base64url").slice(0, 22);
  return `${hash}@${String(time.madeMs).padStart(12, "0")}`;
}

export function checkRequestId(requestId: string, nowMs: number): void {
  if (requestId.length > 128) throw invalid("request_id", "expected at most 128 characters");
  const time = requestTime(requestId);
  // Ids with an @ and a revision belong to nodes.
  if (time?.kind !== "caller") {
    throw invalid(
      "request_id",
      `expected an ID that contains its creation time (a UUIDv7 or TEXT@UNIX_MS), not ${JSON.stringify(requestId)}`,
      "use an ID in one of these formats, or leave the field empty to have one generated; the timestamp is needed to distinguish a late retry from a new request",
    );
  }
  const aheadMs = time.madeMs - nowMs;
  if (aheadMs <= MAX_CLOCK_SKEW_MS) return;
  throw invalid(
    "request_id",
    `is dated ${formatDuration(Math.round(aheadMs / 1_000) * 1_000)} in the future according to this node's clock (${new Date(nowMs).toISOString()})`,
    "use `timedatectl` to check that the clocks on the client and this node are synchronized",
  );
}
