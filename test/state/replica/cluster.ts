/** A cluster state with one replicated VM. */
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { diskFileName } from "../../../src/model/volume/volume.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { planReplication } from "../../../src/controllers/replica/controller.ts";
import { createHaEvaluator } from "../../../src/controllers/ha/verdict.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, diskIn, expiry, INFO, pool } from "../log.ts";
import { createVdc } from "../../support/cluster/commands.ts";
import { createRecordedMarks, type GenerationMarks, type MarkRecord } from "../../../src/storage/generation-marks.ts";

export const POOLS = ["local", "shared"].map((name) => ({
  ...INFO.pools[0]!,
  poolId: `p-${name}`,
  totalBytes: 2 ** 40,
  freeBytes: 2 ** 39,
}));
export const NODE: Parameters<CommandLog["hello"]>[1] = {
  firmwares: ["uefi"],
  pools: POOLS,
  actions: ["migrate", "suspend"],
};
export const GIB = 2 ** 30;
export const HA = { enabled: null, priority: 0, onQuorumLoss: "stop", maxLoss: "5m" } as const;
export const disk = (target: string) => ({ ...diskIn("local"), target, sizeBytes: GIB });

/** The VM `v` is running on n2. Its replica is on n3, and has had one sync. */
export class Cluster {
  readonly log = CommandLog.withNodes(3, NODE);

  constructor(changes: Partial<VmDefinition> = {}, diskQuotaBytes = 3 * GIB) {
    const { log } = this;
    for (const name of ["local", "shared"]) log.ok(pool(name, name === "shared"));
    log.ok(createVdc("shop", { diskBytes: diskQuotaBytes }));
    log.running("v", "n2", { vdc: "shop", disks: [disk("vda"), disk("vdb")], ha: { ...HA, replicaNode: "n3" }, ...changes });
    this.plan();
    this.sync();
  }

  get replica() {
    return this.log.state.diskReplicas.get("v")!;
  }

  /** Runs the leader's planner after some time, and returns the types of its commands. */
  plan(afterMs = 0): string[] {
    const commands = planReplication(this.log.state, (this.log.nowMs += afterMs));
    for (const command of commands) this.log.ok(command);
    return commands.map(({ type }) => type);
  }

  report(): Command<"replica.report"> {
    const { claim, generation } = this.log.vm("v");
    const targets = this.replica.disks.map(({ target }) => target);
    const synced = { checkpoint: "c", atMs: this.log.nowMs, targets, ...(claim === null && { stoppedGeneration: generation }) };
    return { type: "replica.report", vmId: "v", revision: this.replica.revision, synced };
  }

  sync(): void {
    this.log.ok(this.report(), { origin: this.log.vm("v").homeNodeId! });
  }

  /** The node's last heartbeat is `afterMs` from now. */
  fail(nodeId: string, afterMs: number): void {
    const lastHeartbeatMs = (this.log.nowMs += afterMs);
    this.log.nowMs += 4_000;
    this.log.ok({ type: "node.suspect", nodeId, silentMs: 4_000 });
    this.log.ok({ ...expiry(nodeId, 1), lastHeartbeatMs }, { term: 1 });
  }

  losePool(nodeId: string): void {
    this.log.hello(nodeId, { ...NODE, pools: POOLS.map((one) => ({ ...one, available: one.poolId !== "p-local" })) });
  }

  promotion(): Command {
    return { type: "replica.promote", vmId: "v", revision: this.replica.revision };
  }

  change(changes: Partial<VmDefinition>): void {
    this.log.ok({ type: "vm.set", vmId: "v", definition: { ...this.log.vm("v").definition, ...changes } });
  }

  stop(): void {
    this.log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
    this.log.done("v", "power-off");
  }

  /** The node cannot prepare the disks, and the start is rolled back. */
  failStart(errorCode: string): void {
    const { log } = this;
    log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
    log.place("v", "n2");
    log.sent("v");
    log.fails("v", errorCode);
    log.done("v", "configure");
  }

  listFiles(): string[] {
    const { definition } = this.log.vm("v");
    return [...definition.disks, ...listNvramDisks(definition)].map((one) => diskFileName(this.log.state, "v", one));
  }

  /** Such as `n3 ready`. */
  listCopies(): string[] {
    return [...this.log.state.volumes.values()]
      .flatMap(({ role, nodeId, state }) => (role.kind === "replica" && role.ownerId === "v" ? `${nodeId} ${state}` : []))
      .sort();
  }

  verdict() {
    return createHaEvaluator(this.log.state)(this.log.vm("v"));
  }
}

/** @param records those of one pool, which a node may inherit */
export function createMarks(nodeId = "n3", records = new Map<string, MarkRecord | null>()): GenerationMarks {
  return createRecordedMarks("local", nodeId, {
    read: async (owner) => records.get(owner) ?? null,
    update: async (owner, change) => records.set(owner, change(records.get(owner) ?? null)).get(owner)!,
  });
}
