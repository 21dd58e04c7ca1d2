/** Higher-layer functions that the CLI calls. src/handlers.ts supplies them and loads each one lazily. */
import type { ReleaseSignature } from "../base/crypto/release-signature.ts";
import type { LogLine } from "../base/log-format.ts";
import type { DescribedVm } from "../model/import/request.ts";
import type { ConfigKey } from "../model/node/config.ts";
import type {
  DriverTestOptions,
  DriverTestResult,
  ReaddressReport,
  RecoverOptions,
  RecoverReport,
  RejoinReport,
  RestoreReport,
  RestoreSource,
} from "../model/cluster/offline-reports.ts";
import type { LocalUpgrade, PlannedUpgrade, Release } from "../model/upgrade/release.ts";
import type { Io } from "./io.ts";
import type { GlobalOptions, Session } from "./client/session.ts";

/** Flags as the user typed them. The daemon merges them with the environment and the config file (resolveConfig). */
export interface DaemonOptions {
  flags: Partial<Record<ConfigKey, string>>;
  /** Path of the config file, or null for `<data>/config.yaml` if there is one. */
  configFile: string | null;
  /** Stay in the foreground and log to standard error. Otherwise start a daemon and return once it is serving. */
  foreground: boolean;
}

/** Handlers that run as a whole process resolve to its exit code. */
export interface Handlers {
  /** Starts the node in the data directory, or creates a single-node cluster if the directory is empty. */
  up: (options: DaemonOptions & { clusterName: string | null }) => Promise<number>;
  /** `abandon` asks the user to confirm deleting the listed contents of this host's current cluster. */
  join: (
    token: string,
    options: DaemonOptions & { witness?: boolean; abandon?: ((losses: readonly string[]) => Promise<void>) | false },
  ) => Promise<number>;
  /** The daemon itself. `up` and `join` start it without --foreground. */
  daemon: (options: DaemonOptions) => Promise<number>;
  /** The process that enforces claim deadlines. Its arguments are private to the agent that starts it. */
  keeper: (words: string[]) => Promise<number>;
  /** Null if no agent is running, or if the user may not see that. */
  readAgentPhase: (dataDir: string) => Promise<"running" | "ending" | null>;
  /** Waits until the agent that is stopping has exited. False if the signal aborts first. */
  waitForAgentExit: (dataDir: string, signal: AbortSignal) => Promise<boolean>;
  /** Installs this binary as a system service. Returns one line for each step performed or skipped. */
  install: () => Promise<string[]>;
  uninstall: (options: { onlyNetworks: boolean }) => Promise<string[]>;
  /** Upgrades this host's node to another binary. Throws if the upgrade was rolled back. `waitUntilSpared` precedes a restart of the agent. */
  upgrade: (file: string, dataDir: string, waitUntilSpared: () => Promise<void>) => Promise<LocalUpgrade>;
  /** Waits for the switch to this release, and carries it out on this host. */
  watchStagedRelease: (dataDir: string) => Promise<void>;
  /** What `upgrade` would do. Throws if it would refuse the file. */
  planUpgrade: (file: string, dataDir: string) => Promise<PlannedUpgrade>;
  /** Throws unless this host trusts a release with this checksum. */
  verifyRelease: (sha256: string, signature: ReleaseSignature) => Promise<void>;
  /** Runs a binary or package to learn its version. */
  inspectRelease: (path: string) => Promise<Release>;
  /** The ID of the node in this data directory, or null. */
  findLocalNodeId: (dataDir: string) => Promise<string | null>;
  /** Waits for the upgrading process to exit, and completes the upgrade if it did not. */
  superviseUpgrade: (dataDir: string, pid: number) => Promise<void>;
  openToSend: (path: string) => Promise<UploadSource>;
  /** Checks a local image. Returns an archive of its files, or null if it is a single file. */
  packVmdk: (path: string) => Promise<AsyncIterable<Uint8Array> | null>;
  /** Reads the VMs in a local file. `disks` has paths by address. Also returns every file that the import needs. */
  readImport: (
    path: string,
    options: { disks: Readonly<Record<string, string>>; configuration: string },
  ) => Promise<{ vms: DescribedVm[]; files: { name: string; path: string; disk: string; directory: string }[] }>;
  /** Returns the provider's file, and its source address in Terraform. */
  installProvider: (pluginDirectory: string) => Promise<{ path: string; source: string }>;
  /** Resolves when Terraform no longer needs the provider. */
  serveProvider: (io: Io) => Promise<void>;
  /** The bundled packages and their licenses. */
  licenses: () => Promise<string>;
  /** The Markdown pages of the documentation, by path without extension. */
  docs: () => Promise<Map<string, string>>;
  /** The feature level of this binary. */
  level: () => Promise<number>;
  /** Works on the data directory of a stopped agent. Changes nothing without `yes`. */
  recover: (options: RecoverOptions) => Promise<RecoverReport>;
  rejoin: (options: { dataDir: string; address: string; yes: boolean; acceptLoss: boolean }) => Promise<RejoinReport>;
  /** Checks whether this host is fit to be a node. Works without an agent. */
  checkHost: (flags: DaemonOptions["flags"]) => Promise<HostFindingResult[]>;
  /** The last lines of the log of this host's agent and keeper. Works without an agent. */
  readLog: (flags: DaemonOptions["flags"], lines: number, signal: AbortSignal) => Promise<LogLine[]>;
  /** Requires a stopped agent. `addresses` is keyed by node name. */
  readdress: (options: { dataDir: string; addresses: ReadonlyMap<string, string> }) => Promise<ReaddressReport>;
  restore: (options: {
    source: RestoreSource;
    flags: DaemonOptions["flags"];
    as: string | null;
    off: readonly string[];
    recoveryKeyFile: string | null;
    generation: number | null;
    yes: boolean;
  }) => Promise<RestoreReport>;
  /** Takes file paths; `-` is standard input. */
  schedulerPlan: (files: { cluster: string; request: string }) => Promise<OfflineResult>;
  schedulerExplain: (
    files: { cluster: string; request: string },
    question: { vm: string; whyNot: string | null },
  ) => Promise<OfflineResult>;
  /** Plans a request again and compares the result with an earlier one. Without a request, replays the recording in the cluster file. */
  schedulerReplay: (files: { cluster: string; request: string | null }, options: ReplayOptions) => Promise<OfflineResult>;
  /** Plans migrations that balance the cluster in a file. A null limit means unlimited. */
  schedulerRebalance: (cluster: string, options: { maxMib?: number; maxSteps?: number; minGain?: number }) => Promise<OfflineResult>;
  schedulerWhatIf: (cluster: string, script: string) => Promise<OfflineResult>;
  /** Runs the contract suite against a plugin, and yields the result of each case. */
  testPlugin: (program: string, options: DriverTestOptions) => Promise<AsyncIterable<DriverTestResult>>;
  /** Returns an Ansible inventory, or with `host` the variables of one host. */
  inventory: (session: Session, options: SshHostOptions & { host?: string; all?: boolean }) => Promise<object>;
  sshConfig: (session: Session, options: SshHostOptions & { suffix: string }) => Promise<string>;
  /** Writes the script that libvirt starts, and returns the URI that names it. */
  libvirtUri: (session: Session, options: GlobalOptions) => Promise<string>;
  /** Answers libvirt's RPC on standard input and output. */
  serveLibvirt: (session: Session, warningsPath?: string) => Promise<void>;
}

export interface SshHostOptions extends GlobalOptions {
  selector?: string[];
  vdc?: string;
  login?: string;
}

/** A file to upload in chunks. */
export interface UploadSource {
  /** In hex. */
  sha256: string;
  size: number;
  read: (offset: number, length: number) => Promise<Uint8Array>;
  close: () => Promise<void>;
}

export interface ReplayOptions {
  /** Path of earlier `plan -o json` output; null to compare two fresh plans. */
  answer: string | null;
  /** The range of revisions to replay. */
  from: number;
  to: number;
  /** Setting overrides, as the user typed them. */
  settings: Record<string, string>;
}

/** The result of an offline command, both as JSON and as a table. */
export interface OfflineResult {
  json: unknown;
  table: { head: string[]; rows: string[][] };
}

export interface HostFindingResult {
  code: string;
  severity: "error" | "warning";
  what: string;
  do: string;
}
