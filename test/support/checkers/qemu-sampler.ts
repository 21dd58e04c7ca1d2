/**
 * Looks at a lab over and over, whatever a test does meanwhile, and keeps every sight of a VM that runs twice: two live QEMU
 * processes with one VM id (their domains may be of different generations), or a list that shows one VM in two places.
 */
import { readdirSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { Lab } from "../../../scripts/lab/lab.ts";
import type { VmRow } from "../real/e2e.ts";

const PS_EVERY_MS = 200;
const LIST_EVERY_MS = 1_000;

type Row = Pick<VmRow, "id" | "name" | "state" | "node" | "generation">;

export class Sampler {
  readonly #list: () => Promise<Row[]>;
  readonly #abort = new AbortController();
  #loops: Promise<void>[] = [];
  /** What must not be, in words; empty at the end of a good test. */
  readonly violations: string[] = [];
  /** Ids of VMs that migrate: of these two processes are right, as long as one stands still, which is not seen from here. */
  readonly migrating = new Set<string>();
  psLooks = 0;
  listLooks = 0;
  /** Longest time between two looks at the processes. */
  worstGapMs = 0;
  readonly #generations = new Map<string, { generation: number; node: string }>();
  readonly #emulators: Emulators;

  constructor(lab: Lab, list: () => Promise<Row[]>) {
    this.#emulators = new Emulators(lab.base);
    this.#list = list;
  }

  start(): void {
    if (this.#loops.length === 0) this.#loops = [this.#watchProcesses(), this.#watchList()];
  }

  async stop(): Promise<void> {
    this.#abort.abort();
    await Promise.all(this.#loops);
  }

  summary(): string {
    return `sampler: ${this.psLooks} looks at ps (worst gap ${this.worstGapMs.toFixed(0)} ms), ${this.listLooks} lists, ${this.violations.length} violations`;
  }

  async #watchProcesses(): Promise<void> {
    let lastMs = performance.now();
    while (await this.#pause(PS_EVERY_MS)) {
      const running = new Map<string, string[]>();
      for (const { uuid, sight } of this.#emulators.running()) running.set(uuid, [...(running.get(uuid) ?? []), sight]);
      for (const [uuid, sights] of running)
        if (sights.length > 1 && !this.migrating.has(uuid)) this.#violation(`VM ${uuid} runs ${sights.length} times: ${sights.join("; ")}`);
      this.psLooks += 1;
      this.worstGapMs = Math.max(this.worstGapMs, performance.now() - lastMs);
      lastMs = performance.now();
    }
  }

  async #watchList(): Promise<void> {
    while (await this.#pause(LIST_EVERY_MS)) {
      // Without a leader there is no list; that is for the tests to judge.
      const rows = await this.#list().catch(() => null);
      if (rows === null) continue;
      this.listLooks += 1;
      for (const key of ["id", "name"] as const) {
        const seen = new Set<string>();
        for (const vm of rows) {
          if (seen.has(vm[key])) this.#violation(`two rows with ${key} ${vm[key]}`);
          seen.add(vm[key]);
        }
      }
      for (const vm of rows) this.#judge(vm);
    }
  }

  /** A generation belongs to one node, and never comes back. */
  #judge(vm: Row): void {
    // Its row has the generation to come already, and the node of now.
    if (vm.state === "migrating") return;
    if (vm.state === "running" && vm.node === "") this.#violation(`${vm.name} runs on no node`);
    const before = this.#generations.get(vm.id);
    if (before !== undefined && vm.generation < before.generation)
      this.#violation(`${vm.name} went back from generation ${before.generation} to ${vm.generation}`);
    if (before?.generation === vm.generation && before.node !== "" && vm.node !== "" && before.node !== vm.node)
      this.#violation(`${vm.name}: generation ${vm.generation} on ${before.node} and on ${vm.node}`);
    const node = vm.node || (before?.generation === vm.generation ? before.node : "");
    this.#generations.set(vm.id, { generation: vm.generation, node });
  }

  #violation(text: string): void {
    if (this.violations.length < 50) this.violations.push(`${new Date().toISOString()} ${text}`);
  }

  async #pause(ms: number): Promise<boolean> {
    await sleep(ms, undefined, { signal: this.#abort.signal }).catch(() => {});
    return !this.#abort.signal.aborted;
  }
}

/** Kernel, include/linux/sched.h: the process is ending, or a signal has killed it. */
const PF_EXITING_OR_SIGNALED = 0x4 | 0x400;
const SIGKILL_PENDING = 1n << 8n;

/** The QEMU processes whose command line names a file below a lab's folder. */
export class Emulators {
  readonly #base: string;
  readonly #procPath: string;
  /** Those that a signal had stopped at the last look, by pid and start time. */
  #stopped = new Set<string>();

  constructor(base: string, procPath = "/proc") {
    this.#base = base;
    this.#procPath = procPath;
  }

  /**
   * Those that may run or write. One that a signal has stopped does neither. If it is killed then, it never returns to its program, although the kernel
   * shows it for some more milliseconds. One that ran until it was killed counts until it has gone, because its last writes may be under way.
   */
  running(): { uuid: string; sight: string }[] {
    const found: { uuid: string; sight: string }[] = [];
    const stopped = new Set<string>();
    for (const pid of readdirSync(this.#procPath)) {
      if (!/^\d+$/.test(pid)) continue;
      try {
        // A zombie has no command line any more.
        const line = this.#read(pid, "cmdline");
        if (!line.startsWith("/usr/bin/qemu-system-") || !line.includes(`${this.#base}/`)) continue;
        const stat = this.#read(pid, "stat");
        const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
        const key = `${pid} ${fields[19]}`;
        if (fields[0] === "T" || (this.#stopped.has(key) && this.#isKilled(pid, Number(fields[6])))) {
          stopped.add(key);
          continue;
        }
        const argv = line.split("\0");
        const uuid = argv[argv.indexOf("-uuid") + 1] ?? "";
        const domain = /guest=([^,]*)/.exec(argv[argv.indexOf("-name") + 1] ?? "")?.[1] ?? "";
        found.push({ uuid, sight: `${domain} pid ${pid}` });
      } catch {
        // It ended while it was looked at.
      }
    }
    this.#stopped = stopped;
    return found;
  }

  #isKilled(pid: string, flags: number): boolean {
    if ((flags & PF_EXITING_OR_SIGNALED) !== 0) return true;
    const pending = /^ShdPnd:\s*([0-9a-f]+)$/m.exec(this.#read(pid, "status"))?.[1] ?? "0";
    return (BigInt(`0x${pending}`) & SIGKILL_PENDING) !== 0n;
  }

  #read(pid: string, file: "cmdline" | "stat" | "status"): string {
    return readFileSync(`${this.#procPath}/${pid}/${file}`, "latin1");
  }
}
