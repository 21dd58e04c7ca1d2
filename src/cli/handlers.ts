/** Functions of higher layers that the command line calls. src/main.ts provides them, and they are loaded only when they are called. */
import type { ConfigKey } from "../model/node/config.ts";
import type { ReaddressReport, RecoverOptions, RecoverReport, RejoinReport, RestoreReport } from "../model/cluster/offline-reports.ts";

/** Flags as the user wrote them. The daemon combines them with the environment and the config file (resolveConfig). */
export interface DaemonOptions {
  flags: Partial<Record<ConfigKey, string>>;
  /** Path of the config file, or null for `<data>/config.yaml` if there is one. */
  configFile: string | null;
  /** Stay in the foreground and log to standard error. Otherwise start a daemon, and return when it serves. */
  foreground: boolean;
}

/** Handlers that are processes of their own resolve with the exit code. */
export interface Handlers {
  /** Makes a cluster with one node in an empty data directory, or starts the node that is in the directory. */
  up: (options: DaemonOptions & { clusterName: string | null }) => Promise<number>;
  /** `abandon` asks the user whether the listed contents of this host's present cluster may be deleted. */
  join: (
    token: string,
    options: DaemonOptions & { witness?: boolean; abandon?: ((losses: readonly string[]) => Promise<void>) | false },
  ) => Promise<number>;
  /** The daemon itself. `up` and `join` start it without --foreground. */
  daemon: (options: DaemonOptions) => Promise<number>;
  /** The process that owns the deadlines. Its arguments are only for the agent that starts it. */
  keeper: (words: string[]) => Promise<number>;
  /** Installs this program as the host's service, or removes it. Returns a line for each thing that was done or left unchanged. */
  install: () => Promise<string[]>;
  uninstall: (options: { onlyNetworks: boolean }) => Promise<string[]>;
  /** Gives this host's node another version of roost. Throws if the earlier one had to be restored. */
  upgrade: (file: string, dataDir: string) => Promise<UpgradeResult>;
  /** Waits for the end of the process that upgrades the node, and finishes the upgrade if that process has not. */
  superviseUpgrade: (dataDir: string, pid: number) => Promise<void>;
  openToSend: (path: string) => Promise<UploadSource>;
  /** The packages in this program, with their licences. */
  licenses: () => Promise<string>;
  /** The Markdown pages of the documentation, by path without extension. */
  docs: () => Promise<Map<string, string>>;
  /** The feature level of this program. */
  level: () => Promise<number>;
  /** For a stopped agent, on its data directory. Without `yes` nothing is changed. */
  recover: (options: RecoverOptions) => Promise<RecoverReport>;
  rejoin: (options: { dataDir: string; address: string; yes: boolean; acceptLoss: boolean }) => Promise<RejoinReport>;
  /** Problems that prevent this host from being a good node. Needs no agent. */
  checkHost: (flags: DaemonOptions["flags"]) => Promise<HostFindingResult[]>;
  /** For a stopped agent. `addresses`: by the names of the nodes. */
  readdress: (options: { dataDir: string; addresses: ReadonlyMap<string, string> }) => Promise<ReaddressReport>;
  restore: (options: {
    file: string;
    flags: DaemonOptions["flags"];
    as: string | null;
    off: readonly string[];
    recoveryKeyFile: string | null;
    generation: number | null;
    yes: boolean;
  }) => Promise<RestoreReport>;
  /** Paths of files, `-` for standard input. */
  schedulerPlan: (files: { cluster: string; request: string }) => Promise<OfflineResult>;
  schedulerExplain: (
    files: { cluster: string; request: string },
    question: { vm: string; whyNot: string | null },
  ) => Promise<OfflineResult>;
  /** Makes the plan of a request again, and compares it with an earlier answer. Without a request, uses the recording in the cluster's file. */
  schedulerReplay: (files: { cluster: string; request: string | null }, options: ReplayOptions) => Promise<OfflineResult>;
  /** Migrations that spread the load of a cluster in a file. Null: no limit; `minGain` absent: the default. */
  schedulerRebalance: (
    cluster: string,
    options: { maxMib: number | null; maxSteps: number | null; minGain?: number },
  ) => Promise<OfflineResult>;
  schedulerWhatIf: (cluster: string, script: string) => Promise<OfflineResult>;
}

export interface UpgradeResult {
  node: string;
  /** For people: `0.1.0 (abcdef0)`. */
  from: string;
  to: string;
  /** The node ran this very program already. */
  isSame: boolean;
}

/** A file that is sent in parts. */
export interface UploadSource {
  /** In hex. */
  sha256: string;
  size: number;
  read: (offset: number, length: number) => Promise<Uint8Array>;
  close: () => Promise<void>;
}

export interface ReplayOptions {
  /** Path of what `plan -o json` printed before; null to compare two plans of now. */
  answer: string | null;
  /** Revisions of a recording. */
  from: number;
  to: number;
  /** Settings for which another value is used, as the user wrote them. */
  settings: Record<string, string>;
}

/** The answer of a command without a cluster: data for programs, a table for people. */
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
