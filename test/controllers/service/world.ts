/** The real appliers, scheduler, service controller and autoscaler on a manual clock, with modeled nodes and guests. */
import type { Clock } from "../../../src/base/clock.ts";
import { RoostError, unavailable } from "../../../src/base/errors.ts";
import type { Controller } from "../../../src/cluster/controller.ts";
import { listRoleSources, type Sample, type Source } from "../../../src/model/service/load.ts";
import { findPendingCheck, findProbingNodeId } from "../../../src/model/service/status.ts";
import { listMembers, type MemberVm, type Role, type Service } from "../../../src/model/service/service.ts";
import { isDispatched, type Job } from "../../../src/model/task/task.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { Autoscaler } from "../../../src/controllers/service/autoscaler.ts";
import { createPlacementController } from "../../../src/controllers/placement/controller.ts";
import { createServiceController } from "../../../src/controllers/service/controller.ts";
import type { Command } from "../../../src/state/commands.ts";
import { orchestrate, RoundRobin } from "../../../src/controllers/task/orchestrate.ts";
import { CommandLog, definition, expiry, INFO, pool } from "../../state/log.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";
import { createNetwork } from "../../support/cluster/commands.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";

/** Each node has room for four members. */
const NODE_INFO = { ...INFO, cpus: 32, bridges: ["roost1"] };

export function createRole(name: string, changes: Partial<Role> = {}): Role {
  const nics = [{ network: "inner", bridge: "", mac: "", model: "virtio" as const }];
  return { name, definition: definition("", { nics }), digest: "v1", min: 1, max: 1, after: [], policyIds: [], ...changes };
}

export class ServiceWorld {
  readonly store: MemoryStore;
  readonly clock: Clock;
  readonly nodeIds: string[];
  /** Nodes that do nothing, and never answer the leader. */
  readonly down = new Set<string>();
  /** What the guests do. Null: no value. */
  measure: (source: Source) => number | null = () => 0;
  passes: (vm: Vm, check: "ready" | "drained") => boolean = () => true;
  /** Null: the job is still running. */
  succeeds: (vm: Vm, job: Job) => boolean | null = () => true;
  cloudLoad = new Map<string, number>();
  autoscaler!: Autoscaler;
  #services: Controller<unknown>[] = [];
  #unanswered: (() => void)[] = [];

  constructor(nodes = 3) {
    const log = CommandLog.withNodes(nodes, NODE_INFO);
    log.ok(pool("shared", true));
    log.ok(pool("local", false));
    log.ok(createNetwork({ id: "inner", name: "inner", base: "10.200.0.0", size: 250, prefix: 16, mtu: 1_450 }));
    const store = (this.store = new MemoryStore("n1", log.state));
    this.nodeIds = [...log.state.nodes.keys()];
    this.clock = { monotonicMs: () => store.nowMs, wallMs: () => store.nowMs, after: () => () => {} };
    this.changeLeader();
  }

  get service(): Service {
    return this.store.state.services.get("shop")!;
  }

  listMembers(role?: string): MemberVm[] {
    return listMembers(this.store.state, { id: "shop" }, role);
  }

  /** The new leader remembers nothing. */
  changeLeader(): void {
    const { store, clock } = this;
    store.leads = { ...store.leads, term: ++store.term };
    let seeds = 0;
    const readNodeLoad = (nodeId: string): Promise<Sample[]> => this.#readNodeLoad(nodeId);
    this.autoscaler = new Autoscaler({ store, clock, readNodeLoad, readCloudLoad: () => Promise.resolve(this.cloudLoad) });
    const scheduler = createPlacementController(store, { clock, newId: () => `seed-${store.term}-${++seeds}` });
    this.#services = [this.autoscaler, createServiceController(store, { clock }), scheduler];
  }

  async apply(roles: Role[]): Promise<void> {
    const spec = { id: "shop", name: "shop", vdc: "default", roles };
    const counts = Object.fromEntries(roles.map(({ name, min }) => [name, min]));
    await this.propose({ type: "service.apply", spec, counts, loadBalancers: [], policies: [] });
  }

  propose(command: Command, nodeId?: string): Promise<unknown> {
    const { store } = this;
    store.origin = nodeId ?? "n1";
    const proposed = store.propose(command, { actor: nodeId === undefined ? "user:ann" : `node:${nodeId}`, term: store.term });
    store.origin = "n1";
    return proposed;
  }

  /** For a command that the state may refuse. */
  async attempt(command: Command, nodeId?: string): Promise<void> {
    await this.propose(command, nodeId).catch((thrown: unknown) => (thrown instanceof RoostError ? null : Promise.reject(thrown)));
  }

  async disconnect(nodeId: string): Promise<void> {
    this.down.add(nodeId);
    await this.attempt({ type: "node.suspect", nodeId, silentMs: 1_500 });
  }

  async expire(nodeId: string): Promise<void> {
    await this.attempt(expiry(nodeId, this.store.term));
  }

  /** @param hasRebooted its guests are gone */
  async reconnect(nodeId: string, hasRebooted = false): Promise<void> {
    const { state } = this.store;
    this.down.delete(nodeId);
    for (const fail of this.#unanswered.splice(0)) fail();
    await this.attempt({ type: "node.alive", nodeId });
    const { parkRevision, apiAddress, peerAddress } = state.nodes.get(nodeId)!;
    await this.propose(
      { type: "node.hello", nodeId, info: { ...NODE_INFO, bootId: `boot-${nodeId}` }, parkRevision, apiAddress, peerAddress },
      nodeId,
    );
    for (const vm of [...state.vms.values()].filter((one) => one.claim?.nodeId === nodeId && one.state === "unknown"))
      await this.report(vm, hasRebooted ? { kind: "gone", cause: "crashed", detail: "" } : { kind: "running" });
  }

  async report({ id: vmId, claim }: Vm, observed: Command<"vm.report">["observed"]): Promise<void> {
    if (claim !== null)
      await this.attempt({ type: "vm.report", vmId, nodeId: claim.nodeId, generation: claim.generation, observed }, claim.nodeId);
  }

  /** Lets time pass in steps, in each of which every part runs once. */
  async run(seconds: number, stepMs = 1_000): Promise<void> {
    const { store } = this;
    for (const endMs = store.nowMs + seconds * 1_000; store.nowMs < endMs;) {
      store.nowMs += stepMs;
      for (const service of this.#services) await reconcileAll(service, store.term);
      const sends = orchestrate(store.state, { inFlight: [], roundRobin: new RoundRobin(), atMs: store.nowMs, max: 100 });
      if (sends.length > 0) await store.propose({ type: "task.dispatch", sends }, { actor: "orchestrator", term: store.term });
      for (const vm of store.state.vms.values()) await this.#serve(vm);
    }
  }

  async #serve(vm: Vm): Promise<void> {
    const { state } = this.store;
    const check = findPendingCheck(state, vm);
    const prober = findProbingNodeId(state, vm);
    if (check !== null && prober !== null && !this.down.has(prober) && this.passes(vm, check.kind))
      await this.propose({ type: "member.report", vmId: vm.id, generation: vm.claim!.generation, passed: check.kind }, prober);
    for (const task of (state.tasksByObject.get(vm.id) ?? []).map((id) => state.tasks.get(id)!))
      for (const job of task.jobs.filter(isDispatched)) {
        const { path, attempt, nodeId, generation } = job;
        if (nodeId === null || this.down.has(nodeId)) continue;
        const isOk = this.succeeds(vm, job);
        const outcome =
          isOk === true ? { ok: true as const } : { ok: false as const, error: { code: "broken", message: "it broke", hint: "" } };
        if (isOk !== null)
          await this.attempt({ type: "task.answer", taskId: task.id, path, attempt, nodeId, generation, outcome, steps: [] }, nodeId);
      }
  }

  async #readNodeLoad(nodeId: string): Promise<Sample[]> {
    if (this.down.has(nodeId))
      await new Promise((_, reject) => this.#unanswered.push(() => reject(unavailable("injected", "it timed out"))));
    const sources = listRoleSources(this.store.state).flatMap((role) => role.sources.filter((source) => source.nodeId === nodeId));
    return sources.map((source) => {
      const value = source.kind === "check" ? null : this.measure(source);
      return { key: source.key, value: value ?? 0, problem: value === null ? "connection refused" : "" };
    });
  }
}
