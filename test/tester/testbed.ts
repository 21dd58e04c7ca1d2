/**
 * Where a run takes place: on simulated hosts (simulated/), in the fast tier without daemons (fast/), or in a lab with libvirt and real guests
 * (lab/). The generator and the model are the same.
 */
import type { LogFields, LogLevel } from "../../src/base/log.ts";
import type { Volume } from "../../src/model/volume/volume.ts";
import type { View } from "../../src/model/view.ts";
import type { DataModel } from "./data-model.ts";
import type { FaultName } from "./faults.ts";
import type { Rebuild, SwitchBase, WatchedState, Watcher } from "./state.ts";

/** The voters, on which commands are typed. */
export const NODES = ["n1", "n2", "n3"] as const;
/** A lab may have this host too. It has VMs and storage disks, but no vote. */
export const FOURTH_NODE = "n4";

export function listHosts({ nodeIdByName }: View): readonly string[] {
  return nodeIdByName.has(FOURTH_NODE) ? [...NODES, FOURTH_NODE] : NODES;
}

/** A disk of each host, and exports of a file server. */
export const PATHS = { local: "/srv/local", shared: "/srv/shared", backups: "/srv/backups", spare: "/srv/spare" } as const;
/** The operator's files, which every host sees and no fault touches. */
export const HOME = "/srv/home";
/** Where roost is installed on a simulated host. */
export const BINARY_PATH = "/opt/roost/roost";
/** An S3 server. Only the simulated hosts have it. */
export const S3_URL = "https://s3.example.org";
/** A raw image among them, and the word in its first block. */
export const DISK_FILE = { path: `${HOME}/disk.raw`, word: "image", content: "image".padEnd(2 ** 21, "\0") };

/** A guest writes a word to the start of one of the first blocks of each disk. Each block with data costs a backup a chunk. */
export const BLOCKS = { bytes: 2 ** 20, written: 3 };

/** The drivers of the pools `fast` and `shared`. */
export type Drivers = Record<"local" | "shared", string>;

export interface PoolPlace {
  node: string;
  pool: keyof Drivers;
}

export interface CommandResult {
  code: number;
  out: string;
  err: string;
}

export interface RunningCommand {
  /** Null until it has ended. A command whose host is powered off may end with 255, like `ssh`. */
  result: CommandResult | null;
  /** Like Ctrl-C. */
  interrupt(): void;
}

export interface Guest {
  vmId: string;
  /** Changes when the guest restarts, but not when it migrates. Empty until it has read its disks in this QEMU. */
  bootId: string;
  isRunning: boolean;
  /** Its file systems are frozen, so it writes nothing. */
  isFrozen?: boolean;
  /** How often a real guest has read its disks in this QEMU. A simulated one cannot hang. */
  reads?: number;
}

/** What a testbed reports to. */
export interface Judge {
  readonly view: View;
  readonly model: DataModel;
  fail: (violation: string) => void;
  watch: (watcher: Watcher) => void;
  onLog(node: string, level: LogLevel, message: string, fields: LogFields): void;
  /** An API method has succeeded. */
  onCall(method: string): void;
  /** A consensus thread has sent this to its replica. */
  onConsensusMessage(message: unknown, level?: number): void;
  onSwitchBase(base: SwitchBase): void;
  onRebuild(...args: Rebuild): void;
  /** For a testbed without consensus, whose only replica is `view`. */
  apply: WatchedState["apply"];
}

/** The agent of a `broken` release exits at once, and a `broken-migration` throws. A `forged` release is signed with a key that no host trusts. */
export type ReleaseKind = "good" | "broken" | "broken-migration" | "forged";

/** What a host goes through in a switch to a new feature level, in order (simulated/switches.ts). */
export const SWITCH_STAGES = [
  "pinned",
  "staged",
  "planned",
  "parked",
  "stopped",
  "reported",
  "migrated",
  "prepared",
  "decided",
  "identity-saved",
  "switched",
  "log-moved",
  "state-moved",
  "renamed",
  "voted",
  "committed",
] as const;
export type SwitchStage = (typeof SWITCH_STAGES)[number];

/** What the procedures do to the hosts and their surroundings, other than through roost. */
export interface Hosts {
  /** The true time, which is also that of the S3 server. */
  readonly wallMs: number;
  /** Sets every wall clock forward, as if nothing had happened for that long. Timers do not notice. */
  skipTime(durationMs: number): void;
  /** Deletes each version in an S3 store that has no lock, and buries the others under forged ones and delete markers. */
  attackStore(name: string): void;
  getApiAddress(node: string): string;
  /** Powers it on, but does not start its agent. */
  boot(node: string): void;
  deleteDataDirectory(node: string): void;
  /** Deletes the key with which the node decrypts the cluster's secrets. */
  deleteKeys(node: string): void;
  /** Gives the host a second IP address, and returns it. */
  addAddress(node: string): string;
  removeOldAddress(node: string): void;
  /** Returns the path of its binary. By default it has the cluster's feature level. */
  publishRelease(version: string, kind: ReleaseKind, level?: number): string;
  /** That of the agent. Undefined if none is running. */
  readVersion(node: string): string | undefined;
  /** Undefined if no keeper is running. */
  readKeeperVersion(node: string): string | undefined;
  /** Makes the running keeper one of an earlier release. */
  outdateKeeper(node: string): void;
  /** Kills a process when the node's next keeper replacement reaches the stage. Returns a function that cancels that. */
  planKeeperKill(node: string, stage: string, victim: string): () => void;
  /** Runs a binary other than the installed one. */
  runBinary(node: string, path: string, words: readonly string[]): Promise<CommandResult>;
  readLevel(node: string): number | undefined;
  /** Stands for the database that is in place as the node's state. */
  findState(node: string): object | undefined;
  /** Each function says whether the host has reached that stage since this call. */
  watchSwitch(node: string, level: number): Record<SwitchStage, () => boolean>;
  /** True while a process upgrades the node, or supervises that. */
  isUpgrading(node: string): boolean;
  /** Returns the passwords and SSH keys that the agent sets from now on, as `USER VALUE`. */
  installGuestAgent(vmId: string): ReadonlySet<string>;
  /** Freezes a guest's file systems behind roost's back. */
  freezeGuest(vmId: string): void;
  /** The guest leaves requests to shut down unanswered, until the result is called. That says whether it has had one. */
  stallShutdown(vmId: string): () => boolean;
  /** Defines a stopped VM in the host's hypervisor, and returns its ID. */
  defineDomain(node: string, domain: { name: string; diskPath: string }): string;
  /** The IDs of the VMs in the vCenter. */
  listInstances(): string[];
  /** Adds one that has the cluster's tag, but belongs to none of its VMs. Returns its ID. */
  addStrayInstance(): string;
  /** @param words `up`, or `join` with its flags */
  startAgent(node: string, words: readonly string[]): void;
}

export interface Testbed {
  readonly nowMs: number;
  /** The commands that create the pool `shared`, and whatever else only this testbed has. */
  readonly setup: readonly string[];
  /** The flags that create the pool `fast`, unless it is a directory. */
  readonly localPool?: string;
  /** The files that faults have destroyed. Each entry ends with the file's name. */
  readonly lostFiles: ReadonlySet<string>;
  /** The IDs of the cluster storage's disks that a fault has destroyed. */
  readonly failedStorageDisks: readonly string[];
  readonly hosts: Hosts | null;
  /** False for a step that needs what this testbed lacks. */
  canRun(line: string): boolean;
  /** Lets time pass until `done` is true. Returns false if that has not happened within the limit. */
  runUntil(done: () => boolean, limitMs: number): Promise<boolean>;
  /** Starts `roost WORDS` on a node. */
  start(node: string, command: { words: readonly string[]; input: string }, onEnd: (result: CommandResult) => void): RunningCommand;
  writeFile(path: string, content: string): void;
  /** Puts a disk, by default a copy of `DISK_FILE`, into a pool's storage, behind roost's back. False if that is not possible now. */
  createForeignDisk(place: PoolPlace, name: string, content?: string): boolean;
  isOn(node: string): boolean;
  /** Stands for one process, so it differs after a restart. Undefined if none is running. */
  findAgent(node: string): object | undefined;
  inject(fault: FaultName, args: readonly string[]): Promise<void> | void;
  /** Ends every fault. What was destroyed stays so, and a failed disk is replaced by an empty one. */
  repair(): Promise<void> | void;
  listGuests(): Guest[];
  /** Shows the model what the volumes hold that no guest has open. False if the storage does not respond. */
  checkIdleVolumes(): boolean;
  /** What faults have done to a volume's file. Absent if the testbed cannot tell. */
  inspectFile?(volume: Volume): "missing" | "damaged" | null;
  /** The names of the files in a pool, as the node sees it. */
  listPoolFiles(node: string, pool: "local" | "shared"): string[];
  close(): Promise<void> | void;
}

/** Resolves when the nodes have formed a cluster. A lab has its own drivers. */
export type OpenTestbed = (seed: number, judge: Judge, drivers?: Drivers) => Promise<Testbed>;
