/** What this node learns about its daemons and disks over time: crashes, SMART warnings, and the speed of its monitor's disk. */
import { open } from "node:fs/promises";
import { unavailable } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import type { ServiceStatus } from "../../base/process/services.ts";
import { findCurrentStatus } from "../../model/ceph/ceph.ts";
import { CRASH_LIMIT, type NodeCeph } from "../../model/ceph/node-info.ts";
import { isDiskUp } from "../../model/ceph/safety.ts";
import { findSlowdown, toSlowdown } from "../../model/ceph/slowdown.ts";
import { scaleTimeouts } from "../../storage/ceph/timeouts.ts";
import { askDaemon } from "./admin-socket.ts";
import type { DaemonEffects } from "./daemons.ts";

/** The parts of `smartctl --json` that predict a failure. */
interface SmartReport {
  smart_status?: { passed: boolean };
  ata_smart_attributes?: { table: { id: number; raw: { value: number } }[] };
  nvme_smart_health_information_log?: { media_errors: number; percentage_used: number };
}

const CRASH_WINDOW_MS = 3_600_000;
/** The median counts, so that one slow fsync changes nothing. A disk that was slow, such as during a backup, will be slow again. */
const FSYNC = { samples: 5, holdMs: 10 * 60_000 };
/** A few sectors that were reallocated are normal. These have lost data. */
const ATA_ERRORS: Readonly<Record<number, string>> = { 197: "pending sectors", 198: "uncorrectable sectors" };
/** Its exit code is a bit mask, which also reports what is wrong with the disk. */
const SMARTCTL = { privileges: PRIVILEGES.blockDevice, timeoutMs: 30_000, okExitCodes: Array.from({ length: 256 }, (_, code) => code) };

export class CephVitals {
  readonly #effects: Pick<DaemonEffects, "nodeId" | "store" | "clock">;
  /** The daemons whose current process Ceph has counted on. The others exit for harmless reasons, such as a network that is not up yet. */
  readonly #serving = new Set<string>();
  #crashes: { daemon: string; atMs: number }[] = [];
  readonly #smart = new Map<string, string[]>();
  #fsyncsMs: number[] = [];
  /** By slowdown: when it was last needed. */
  readonly #neededMs = new Map<number, number>();
  /** By admin socket: the process, and the slowdown that it was last told. */
  readonly #tuned = new Map<string, string>();

  constructor(effects: Pick<DaemonEffects, "nodeId" | "store" | "clock">) {
    this.#effects = effects;
    this.#neededMs.set(effects.store.view().nodes.get(effects.nodeId)?.info?.ceph?.slowdown ?? 1, effects.clock.monotonicMs());
  }

  /** @param problems those of the daemons that are not running now. Readers take the first, and a count says more than a stack trace. */
  describe(problems: NodeCeph["problems"]): Pick<NodeCeph, "problems" | "crashes" | "smart" | "slowdown"> {
    const nowMs = this.#effects.clock.monotonicMs();
    this.#crashes = this.#crashes.filter(({ atMs }) => nowMs - atMs < CRASH_WINDOW_MS);
    const crashes = [...Map.groupBy(this.#crashes, ({ daemon }) => daemon)].map(([daemon, { length }]) => [daemon, length] as const);
    const looping = crashes.filter(([, count]) => count >= CRASH_LIMIT);
    const slowdown = Math.max(...[...this.#neededMs].map(([factor, atMs]) => (nowMs - atMs < FSYNC.holdMs ? factor : 1)));
    return {
      problems: [...looping.map(([daemon, count]) => ({ daemon, message: `it has crashed ${count} times in the last hour` })), ...problems],
      ...(crashes.length > 0 && { crashes: Object.fromEntries(crashes) }),
      ...(this.#smart.size > 0 && { smart: Object.fromEntries(this.#smart) }),
      ...(slowdown > 1 && { slowdown }),
    };
  }

  /** @param daemon `mon`, `mgr`, or the id of a disk */
  observe(daemon: string, service: ServiceStatus | null): void {
    const { store, nodeId, clock } = this.#effects;
    const status = findCurrentStatus(store.view());
    const isUp = daemon === "mon" || daemon === "mgr" ? status?.quorum.includes(nodeId) === true : isDiskUp(status, { id: daemon });
    if (service?.hasExited === true) {
      if (this.#serving.delete(daemon)) this.#crashes.push({ daemon, atMs: clock.monotonicMs() });
    } else if (isUp && typeof service?.pid === "number") this.#serving.add(daemon);
  }

  async measureFsync(path: string): Promise<void> {
    const { clock } = this.#effects;
    await using file = await open(path, "w", 0o600);
    await file.write(Buffer.alloc(4_096));
    const startedMs = clock.monotonicMs();
    await file.datasync();
    this.#fsyncsMs = [...this.#fsyncsMs, clock.monotonicMs() - startedMs].slice(-FSYNC.samples);
    this.#neededMs.set(toSlowdown(this.#fsyncsMs.toSorted((a, b) => b - a)[FSYNC.samples >> 1] ?? 0), clock.monotonicMs());
  }

  /** Uses the daemon's admin socket, because the central configuration cannot change while the monitors keep losing their quorum. */
  async tune(socketPath: string, pid: number): Promise<void> {
    const { factor } = findSlowdown(this.#effects.store.view());
    if (this.#tuned.get(socketPath) === `${pid} ${factor}`) return;
    this.#tuned.delete(socketPath);
    const ask = async (prefix: string, words: { var: string; val?: string[] }): Promise<string> => {
      const reply = await askDaemon(socketPath, { prefix, ...words });
      if (reply.includes("ERROR")) throw unavailable("ceph-failed", `Ceph refused ${prefix} ${words.var}`);
      return reply;
    };
    for (const [name, value] of Object.entries(scaleTimeouts(factor))) {
      if (factor === 1) await ask("config unset", { var: name });
      // An administrator may have chosen a longer timeout.
      else if (name.endsWith("_factor") || !(Number(/: ?"([\d.]+)"/.exec(await ask("config get", { var: name }))?.[1]) >= value))
        await ask("config set", { var: name, val: [String(value)] });
    }
    this.#tuned.set(socketPath, `${pid} ${factor}`);
  }

  async readSmart(id: string, device: string): Promise<void> {
    const run = runProgram("smartctl", ["--json", "--health", "--attributes", device], SMARTCTL);
    const warnings = await run.then(({ stdout }) => parseSmartWarnings(stdout)).catch(ignore(["RoostError", "SyntaxError"], null));
    if (warnings === null) this.#smart.delete(id);
    else this.#smart.set(id, warnings);
  }
}

/** Null if the disk gives no verdict, as behind many RAID controllers. */
export function parseSmartWarnings(json: string): string[] | null {
  const { smart_status: status, ata_smart_attributes: ata, nvme_smart_health_information_log: nvme } = JSON.parse(json) as SmartReport;
  const warnings = [
    ...(status?.passed === false ? ["the disk predicts its own failure"] : []),
    ...(ata?.table ?? []).flatMap(({ id, raw }) => (id in ATA_ERRORS && raw.value > 0 ? `${ATA_ERRORS[id]}: ${raw.value}` : [])),
    ...(nvme !== undefined && nvme.media_errors > 0 ? [`media errors: ${nvme.media_errors}`] : []),
    ...(nvme !== undefined && nvme.percentage_used >= 100 ? ["its rated endurance is used up"] : []),
  ];
  return status === undefined && warnings.length === 0 ? null : warnings;
}
