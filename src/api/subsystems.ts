/** The parts of the serving node that the API acts on. daemon/parts/api.ts provides them, and tests replace the ones that they need. */
import type { Duplex } from "node:stream";
import type { BackupStores } from "../agent/backup/stores.ts";
import type { StorageHost } from "../agent/ceph/host.ts";
import type { GuestManager } from "../agent/guest-agents/guests.ts";
import type { ForeignVolume, FilePart } from "../storage/pool.ts";
import type { HostInventory } from "../agent/node/discovery.ts";
import type { NodeProbes } from "../agent/self-test/probes.ts";
import type { VolumeTransfers } from "../agent/transfer/volumes.ts";
import type { Consoles } from "../agent/vm/console/consoles.ts";
import type { RoostError, Violation } from "../base/errors.ts";
import type { LogLine } from "../base/log-format.ts";
import type { CloudDriver } from "../cloud/driver.ts";
import type { CloudSpec } from "../model/cloud/cloud.ts";
import type { TableSnapshot } from "../cluster/persistence/digest.ts";
import type { SendNotification } from "../controllers/alert/send.ts";
import type { UsageSource } from "../agent/usage/meter.ts";
import type { SpaceSource } from "../agent/usage/space-meter.ts";
import type { UnmanagedDefinition } from "../hypervisor/driver.ts";
import type { Component, ControllerStatus } from "../model/health/component.ts";
import type { Inspection } from "../model/health/doctor.ts";
import type { DescribedVm } from "../model/import/request.ts";
import type { ImportFile } from "../model/import/source.ts";
import type { NodeRuns } from "../model/ha/run.ts";
import type { RoleLoad, Sample } from "../model/service/load.ts";
import type { ExportFormat } from "../model/image/catalog.ts";
import type { Vm, VmDefinition } from "../model/vm/vm.ts";
import type { findPublished } from "../storage/images/cloud-images.ts";
import type { IscsiHost } from "../storage/iscsi/host.ts";
import type { ReplicaReceiver } from "../agent/replica/receiver.ts";
import type { TimeRange } from "../base/time-range.ts";
import type { FileBrowser } from "../agent/backup/file-browser.ts";
import type { ReleaseSignature } from "../base/crypto/release-signature.ts";
import type { Addresses } from "../cluster/joining/addresses.ts";
import type { FenceDevice } from "../model/ha/fencing.ts";
import type { Consent } from "../model/disruption/cost.ts";
import type { Position } from "../state/state.ts";
import type { Upgrade__Output } from "../gen/roost/v1/node.ts";
import type { Volume } from "../model/volume/volume.ts";
import type { InspectionScope } from "../cluster/node-calls.ts";
import type { LocalShutdown, ShutdownRequest } from "../model/cluster/shutdown.ts";

export interface Subsystems {
  consensus: LocalConsensus;
  daemon: Daemon;
  upgrades: Upgrades;
  host: Host;
  vms: LocalVms;
  consoles: Pick<Consoles, "serial" | "screen">;
  /** Null if the hypervisor does not support guest agents. */
  guests: Pick<GuestManager, "get"> | null;
  volumes: LocalVolumes;
  imports: Imports;
  backupStores: Pick<BackupStores, "check" | "probe" | "readManifest" | "recoverKey">;
  /** Reads the files in backups and snapshots. */
  files: Pick<FileBrowser, "list" | "download">;
  usage: UsageSource;
  space: SpaceSource;
  autoscaling: Autoscaling;
  fencing: FenceDevices;
  external: ExternalServices;
}

interface LocalConsensus {
  /** The last entry of this node's Raft log. */
  lastEntry: () => Promise<{ lastIndex: number; lastTerm: number }>;
  /** The cluster generation that excluded this node, or null. */
  excludedInGeneration: () => number | null;
  /** All tables at one index. If it is called right after `view`, both show the same index. */
  snapshotTables: () => TableSnapshot[];
  /** The last entry that the state has applied, and the membership there. */
  getPosition: () => Position;
}

/** The agent's own process. */
interface Daemon {
  /** Runs the health checks of its parts. */
  checkComponents: () => Promise<Component[]>;
  listControllers: () => ControllerStatus[];
  /** Yields the last lines of its log, oldest first, and with `follow` new ones as they are written. */
  readLog: (request: { lines: number; follow: boolean } & TimeRange, signal: AbortSignal) => AsyncIterable<LogLine>;
  /** Listens on the new address too, then calls `check` and `commit`. If either throws, nothing changes. */
  readdress: (address: string, steps: { check: ReaddressStep; commit: ReaddressStep }) => Promise<void>;
  /** Parks this node's claims for `parkMs` (0: not at all) and resolves once committed. The agent stops after responding. */
  stop: (request: { parkMs: number; actor: string; releasesEdges?: true; keepsQuorum?: true; withNodeIds?: string[] }) => Promise<void>;
  shutdown: {
    /** Null unless this node is shutting down by itself. */
    readonly local: LocalShutdown | null;
    /** The shutdown is complete, and this agent is about to exit. */
    readonly isExiting: boolean;
    /** Begins that unless the cluster has quorum, and returns whether the node is doing so. */
    beginWithoutQuorum: (request: ShutdownRequest) => Promise<boolean>;
  };
}

/** The machine that the agent runs on. */
interface Host {
  /** Lists its devices, mounts, NFS exports and iSCSI targets. */
  discover: () => Promise<HostInventory>;
  /** What it offers the cluster storage. */
  inspectStorage: (network: string | null) => Promise<StorageHost>;
  /** Returns why it does not allow a pool in that directory, or null. */
  checkPoolPath: (path: string) => Promise<RoostError | null>;
  /** Returns why it could not hold this address on its LAN, or null. */
  checkPort: (ip: string) => Promise<RoostError | null>;
  /** The packets that each firewall rule has matched, by `getCounterName`. */
  readFirewallHits: () => Promise<ReadonlyMap<string, number>>;
  /** The revision of the state whose firewall rules are in force, after a try to reach this one. */
  confirmRules: (revision: number) => Promise<number>;
  /** Measures something for the running self-test. */
  probe: NodeProbes["run"];
}

interface LocalVms {
  /** Lists the domains, keeper registrations and volumes. */
  inspect: (scope?: InspectionScope) => Promise<Inspection>;
  /** Cleans up something that `inspect` has found. */
  removeLeftover: (leftover: { kind: string; id: string }) => Promise<void>;
  /** Returns, for each VM, the errors that preparing its disks here would hit. Creates nothing. */
  checkDisks: (definitions: readonly VmDefinition[], signal: AbortSignal) => Promise<Violation[][]>;
  describeUnmanaged: (name: string) => Promise<UnmanagedDefinition>;
  /** When each VM has run here. */
  listRuns: () => Promise<NodeRuns>;
  /** Streams a VM as an OVA. */
  export: (vm: Vm, signal: AbortSignal) => AsyncIterable<FilePart>;
  /** Receives a VM from another node's agent. */
  receiveMigration: (from: string, stream: Duplex) => void;
}

interface LocalVolumes {
  /** Streams a file in a pool, starting at an offset. */
  read: (at: { volume: Volume; from: number; format?: ExportFormat | undefined }, signal: AbortSignal) => AsyncIterable<FilePart>;
  /** Stores a chunk of an upload in a pool. Returns the total bytes received. */
  upload: (piece: {
    pool: string;
    name: string;
    offset: number;
    data: Uint8Array;
    zeroBytes: number;
    isForeign: boolean;
  }) => Promise<number>;
  /** Deletes what has arrived of an upload. */
  dropUpload: (pool: string, name: string) => Promise<void>;
  /** Serves a volume to another node, if that has a reason to read it. */
  export: VolumeTransfers["export"];
  /** Runs another node's authorized request for an iSCSI pool that this node serves. */
  serveIscsi: IscsiHost["serve"];
  /** Fetches a sync of a disk replica that this node holds. */
  syncReplica: ReplicaReceiver["receive"];
}

interface Imports {
  /** Reads the description of VMs from files that are on this node, or at a URL. */
  describe: (request: { files: ImportFile[]; pool: string; configuration: string }, signal: AbortSignal) => Promise<DescribedVm[]>;
  inspect: (request: { pool: string; names: string[] }) => Promise<ForeignVolume[]>;
  /** Lets an import read this path, although it is outside the allowed directories. */
  permit: (path: string) => Promise<string>;
}

export interface Autoscaling {
  /** Measures the members and load balancers that this node is responsible for. */
  measure: () => Promise<Sample[]>;
  /** Undefined unless this node is the leader and the service is running. */
  findLoad: (serviceId: string, role: string) => RoleLoad | undefined;
}

/** Servers outside the cluster. */
interface ExternalServices {
  /** The cloud's secret must be decrypted, and the caller must close the driver. */
  openCloud: (cloud: CloudSpec) => Promise<CloudDriver>;
  /** Fetches the checksum list of a well-known cloud image. */
  findPublished: typeof findPublished;
  /** Sends test notifications. Real ones come from the leader. */
  sendAlert: SendNotification;
}

/** Upgrades the serving node. Files are identified by their SHA-256 in hex. */
export interface Upgrades {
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
export interface FenceDevices {
  /** Validates the options against the fence agent's metadata. Throws if that agent is not installed here. */
  validate(device: FenceDevice, signal: AbortSignal): Promise<Violation[]>;
  power(device: FenceDevice, signal: AbortSignal): Promise<"on" | "off">;
}
