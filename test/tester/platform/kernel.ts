/**
 * Machines and their processes, all in one real process and on virtual time. Code belongs to the process that started it, through any
 * number of promises. A process that has exited gets no more timers or I/O, so its code stops where it was, as after `kill -9`.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import type { LogFields, LogLevel } from "../../../src/base/log.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import type { UnmanagedDefinition } from "../../../src/hypervisor/driver.ts";
import { CLUSTER_LINK } from "../../../src/raft/transport/links.ts";
import { EventQueue } from "../../sim/event-queue.ts";
import { SimDisk } from "../../sim/raft/disk.ts";
import { SimNetwork } from "../../sim/raft/network.ts";
import { SimThread } from "../../sim/raft/thread.ts";
import type { Binary } from "../simulated/releases.ts";
import type { Rebuild, SwitchBase } from "../state.ts";
import { type Inode, type LockMode, Mounts } from "./filesystem.ts";
import type { GuestPrograms } from "../../support/fakes/guest-programs.ts";

/** 2031-01-01, 00:00 UTC. */
const START_WALL_MS = 1_924_992_000_000;

/** Every machine is on both. The second becomes a link once it is the setting `transfer.network`. */
export const SUBNETS = { cluster: "192.0.2.0/24", second: "198.51.100.0/24" } as const;
export type NetworkName = keyof typeof SUBNETS;

export function findNetwork(address: string): NetworkName {
  return address.startsWith("198.51.100.") ? "second" : "cluster";
}

const running = new AsyncLocalStorage<Process>();

/** Undefined in the tester's own code. */
export function findProcess(): Process | undefined {
  return running.getStore();
}

export function currentProcess(): Process {
  const process = running.getStore();
  if (process === undefined) throw new Error("simulated code is running outside of a simulated process");
  return process;
}

export function outsideProcesses<T>(work: () => T): T {
  return running.exit(work);
}

/** What the platform tells whoever judges the product. */
export interface Observer {
  onLog(process: Process, level: LogLevel, message: string, fields: LogFields): void;
  /** An API call has succeeded. */
  onCall(path: string, request: object): void;
  /** A consensus thread has sent this to its replica. */
  onConsensusMessage(message: unknown, level: number): void;
  /** A consensus thread begins to talk to its peers. */
  onLinksOpened(process: Process): void;
  /** It has sent a frame, which no link has refused. */
  onFrame(sender: Process, receiver: Process | undefined, payload: Uint8Array): void;
  /** A process calls a pool, a hypervisor, a backup store or a keeper. */
  onHostChange(process: Process, what: string): void;
  /** A process writes to a database that one of another feature level has created. */
  onForeignWrite(process: Process, path: string): void;
  /** A node has migrated its state. The new level may never be used. */
  onSwitchBase(base: SwitchBase): void;
  /** A state restore or a recovery has begun a new history. */
  onRebuild(...args: Rebuild): void;
  /** A process is about to ask for the lock of an image. Only QEMU says by which path. */
  onOpen(process: Process, inode: Inode, mode: LockMode, path?: string): void;
  /** A VM's CPUs have started to run. */
  onGuestResumed(): void;
  /** The product has caught an error that only a bug can cause. */
  onBug(error: Error): void;
  /** The product has used a part of the host that is not simulated. */
  onUnsimulated(what: string): void;
}

export class Simulation {
  readonly queue = new EventQueue();
  readonly random: Random;
  /** The links between consensus threads. */
  readonly peers: SimNetwork;
  readonly machines: Machine[] = [];
  readonly observer: Observer;
  /** How far all wall clocks have been set forward. */
  skippedMs = 0;
  /** For each VM that has a guest agent, the passwords and SSH keys that were set through it, as `USER VALUE`. */
  readonly guestAccounts = new Map<string, Set<string>>();
  /** By VM: the guests that do not act on a request to shut down by themselves. */
  readonly slowGuests = new Map<string, { wasAsked: boolean }>();
  /** By VM. */
  readonly guestPrograms = new Map<string, GuestPrograms>();
  lastPid = 1;
  readonly #isolated = new Set<Machine>();
  /** `A B NETWORK`, by the machines' names, in both orders. */
  readonly #cutPairs = new Set<string>();
  /** Work in the real thread pool. Virtual time stands still for it, so that its duration cannot change a run. */
  readonly #realWork: (() => Promise<void>)[] = [];

  constructor(seed: number, observer: Observer) {
    this.random = seededRandom(seed);
    this.peers = new SimNetwork(this.queue, this.random, () => {});
    this.observer = observer;
  }

  get nowMs(): number {
    return this.queue.now;
  }

  get wallMs(): number {
    return START_WALL_MS + this.skippedMs + Math.floor(this.queue.now);
  }

  /** Lets time pass until `done` is true. Returns false if that has not happened within the limit. */
  async runUntil(done: () => boolean, limitMs: number): Promise<boolean> {
    const endMs = this.nowMs + limitMs;
    while (!done()) {
      for (const finish of this.#realWork.splice(0)) await finish();
      await this.queue.drainUntil(endMs, () => this.#realWork.length > 0 || done());
      if (this.nowMs >= endMs) break;
    }
    return done();
  }

  async run(durationMs: number): Promise<void> {
    await this.runUntil(() => false, durationMs);
  }

  waitForReal<T>(process: Process, work: Promise<T>): Promise<T> {
    const settled = Promise.allSettled([work]);
    return new Promise((resolve) => {
      this.#realWork.push(() => settled.then(() => void process.after(0, () => resolve(work))));
    });
  }

  isLinked(a: Machine, b: Machine, network: NetworkName = "cluster"): boolean {
    if (a === b) return true;
    return a.isOn && b.isOn && !this.#isolated.has(a) && !this.#isolated.has(b) && !this.#cutPairs.has(`${a.name} ${b.name} ${network}`);
  }

  /** One network no longer carries anything between the two. TCP needs both directions, so it makes no difference if one still works. */
  cutPair(a: Machine, b: Machine, network: NetworkName): void {
    const link = network === "cluster" ? CLUSTER_LINK : SUBNETS[network];
    this.#cutPairs.add(`${a.name} ${b.name} ${network}`).add(`${b.name} ${a.name} ${network}`);
    this.peers.cut(a.peerId, b.peerId, link);
    this.peers.cut(b.peerId, a.peerId, link);
  }

  /** Cuts the machine off from the others. It still reaches the shared storage, which is the dangerous case. */
  isolate(machine: Machine): void {
    this.#isolated.add(machine);
    for (const { peerId } of this.machines) {
      this.peers.cut(machine.peerId, peerId);
      this.peers.cut(peerId, machine.peerId);
    }
  }

  heal(): void {
    this.#isolated.clear();
    this.#cutPairs.clear();
    this.peers.heal();
  }
}

export class Machine {
  readonly simulation: Simulation;
  readonly name: string;
  /** Its IP addresses, newest first. */
  addresses: string[];
  /** Its address on the second network. */
  readonly secondIp: string;
  readonly mounts: Mounts;
  /** The Raft log and the state, by their directory. They lose what was not synced in a power cut. Other files are always durable. */
  readonly databases = new Map<Inode, Database>();
  /** The VMs that its hypervisor had before roost, by name. */
  readonly unmanagedDomains = new Map<string, UnmanagedDefinition>();
  /** The domains whose guests have powered themselves off, by `refKey`. Like libvirt's logs, it outlasts a reboot. */
  readonly poweredOffDomains = new Set<string>();
  readonly processes = new Set<Process>();
  /** Listening TCP ports. */
  readonly ports = new Map<number, Socket>();
  isOn = true;
  boots = 1;
  bootedMs: number;
  /** How far its wall clock is ahead. */
  clockErrorMs = 0;
  /** Its calls to NFS servers hang, while those of other machines work. */
  hasLostNfs = false;
  peerId = 0;
  /** Its latest peer links, and the feature level that they announce. */
  links: { owner: Process; level: number } | null = null;

  constructor(simulation: Simulation, name: string) {
    this.simulation = simulation;
    this.name = name;
    this.addresses = [`192.0.2.${simulation.machines.push(this)}`];
    this.secondIp = `198.51.100.${simulation.machines.length}`;
    this.mounts = new Mounts(() => simulation.wallMs);
    this.bootedMs = simulation.nowMs - 10_000;
  }

  get ip(): string {
    return this.addresses[0]!;
  }

  get uptimeMs(): number {
    return this.simulation.nowMs - this.bootedMs;
  }

  find(name: string): Process | undefined {
    return [...this.processes].find((process) => process.name === name);
  }

  findByPid(pid: number): Process | undefined {
    return [...this.processes].find((process) => process.pid === pid);
  }

  powerOff(): void {
    this.isOn = false;
    for (const process of this.processes) process.exit();
    for (const disk of this.databases.values()) disk.crash(true);
  }

  /** Set by the cluster, which knows how to start the agent afterward. */
  reboot = (): void => {};

  /** Starts a binary of roost in the background. Set by the cluster too. */
  launch!: (program: string, words: readonly string[]) => Process;

  powerOn(): void {
    this.isOn = true;
    this.boots++;
    this.bootedMs = this.simulation.nowMs - 10_000;
    this.mounts.clearTemporary();
  }
}

export class Database extends SimDisk {
  /** That of the process that has created it. */
  readonly level: number;
  /** Who has locked it, unless that process has exited. */
  holder: Process | null = null;

  constructor({ simulation, mounts }: Machine, level: number) {
    super(simulation.queue, simulation.random, {});
    this.level = level;
    this.full = mounts.findFilesystem("/").fault === "full";
  }
}

/** What a process listens on. Clients use `service` directly, in place of a protocol. */
export interface Socket {
  owner: Process;
  service: unknown;
}

export class Process extends SimThread {
  readonly machine: Machine;
  readonly name: string;
  readonly pid: number;
  /** Its copy of the product's module-level variables (loader.ts). */
  readonly variables = new Map<unknown, unknown>();
  /** Null unless it runs a binary of roost. */
  program: { path: string; binary: Binary } | null = null;
  /** The path of the binary that takes it over once its code has unwound, in place of `execve`. */
  nextProgram: string | null = null;
  readonly #exitListeners = new Set<() => void>();

  constructor(machine: Machine, name: string) {
    super(machine.simulation.queue, () => {});
    this.machine = machine;
    this.name = name;
    this.pid = ++machine.simulation.lastPid;
    machine.processes.add(this);
    if (!machine.isOn) this.exit();
  }

  get simulation(): Simulation {
    return this.machine.simulation;
  }

  /** The feature level of its binary. */
  get level(): number {
    return this.program?.binary.level ?? 0;
  }

  override run(action: () => void): void {
    super.run(() => running.run(this, action));
  }

  /** Starts a process that exits with this one. */
  spawn(name: string): Process {
    const child = new Process(this.machine, name);
    child.onExit(this.onExit(() => child.exit()));
    return child;
  }

  /** Runs `work` in this process, for the current one. Rejects with ECONNRESET if this one exits first. */
  call<T>(work: () => Promise<T>): Promise<T> {
    const caller = currentProcess();
    return new Promise((resolve, reject) => {
      const stopWatching = this.onExit(() =>
        caller.after(0, () => reject(new Error(`ECONNRESET: connection reset, because ${this.name} has exited`))),
      );
      this.run(() => {
        const result = work();
        void Promise.allSettled([result]).then(() => {
          stopWatching();
          caller.after(0, () => resolve(result));
        });
      });
    });
  }

  /** The listener runs at once if it has exited already. Returns a function that removes it. */
  onExit(listener: () => void): () => void {
    if (this.dead) listener();
    else this.#exitListeners.add(listener);
    return () => void this.#exitListeners.delete(listener);
  }

  exit(): void {
    if (this.dead) return;
    this.dead = true;
    this.machine.processes.delete(this);
    for (const listener of this.#exitListeners) listener();
  }
}

/** Takes a random time of up to `maxMs`. In a process that exits meanwhile, it never returns. */
export function takeTime(maxMs: number): Promise<void> {
  const process = currentProcess();
  return new Promise((resolve) => void process.after(process.simulation.random.unit() * maxMs, resolve));
}
