/** The edges of one simulated host: their ports, and the steps of src/agent/edge/reconciler.ts around the real plan. */
import { areEdgesGuarded, type EdgePlanInput, type LocalEdge, planEdge } from "../../../src/agent/edge/plan.ts";
import { keeperStatus, type KeeperState } from "../../../src/agent/keeper/machine.ts";
import type { KeeperRequest, KeeperResponse } from "../../../src/agent/keeper/protocol.ts";
import { type Edge, listNodeEdges, toClaimId, toEdgeId } from "../../../src/model/edge/edge.ts";
import type { Command } from "../../../src/state/commands.ts";
import { cutOff, loseAgent } from "./faults.ts";
import type { SimHost } from "./node.ts";
import type { Shared } from "./shared.ts";

type Ask = (request: KeeperRequest, done: (answer: KeeperResponse) => void) => void;
/** One part of a step. It calls `next` to go on, or `end` to skip the rest. */
type Part = (next: () => void, end: () => void) => void;

export class SimEdges {
  /** By edge id. */
  readonly ports = new Map<string, { ip: string; isUp: boolean }>();
  /** The claim files, which outlive the agent. */
  readonly #locals = new Map<string, LocalEdge>();
  #ended = new Map<string, { generation: number; problem: string }>();
  #busy = new Set<string>();
  readonly #host: SimHost;
  readonly #shared: Shared;
  readonly #ask: Ask;

  constructor(host: SimHost, shared: Shared, ask: Ask) {
    this.#host = host;
    this.#shared = shared;
    this.#ask = ask;
  }

  powerOff(): void {
    this.ports.clear();
    this.#locals.clear();
  }

  startAgent(): void {
    this.#ended = new Map();
    this.#busy = new Set();
    for (const local of this.#locals.values()) local.isStarted = false;
  }

  get isBusy(): boolean {
    return this.#busy.size > 0;
  }

  listLocals(): { vmId: string; generation: number }[] {
    return [...this.#locals].map(([id, { generation }]) => ({ vmId: toClaimId(id), generation }));
  }

  /** The keeper's kill. */
  withdraw(id: string, done: () => void): void {
    const { world, mutation } = this.#shared;
    world.afterIn(this.#host.hostProcess, world.between(5, 100), () => {
      if (mutation !== "keep-the-address") this.ports.delete(id);
      done();
    });
  }

  /** One pass. Returns whether the agent may settle the keeper and send its hello. */
  look(state: KeeperState, run: string): boolean {
    if (!this.#shared.edges) return true;
    const { nodeId, state: view } = this.#host.peer;
    const keeper = keeperStatus(state, this.#host.bootMs(), { pid: 0, guardian: null });
    const input: EdgePlanInput = { nodeId, run, view, keeper, locals: this.#locals, ended: this.#ended, isLeaving: false };
    if (this.#shared.mutation === "restart-released") input.run = view.nodes.get(nodeId)?.run ?? "";
    const kept = new Map(keeper.vms.flatMap(({ vmId, generation }) => (toEdgeId(vmId) === null ? [] : [[toEdgeId(vmId)!, generation]])));
    for (const id of new Set([...this.#locals.keys(), ...kept.keys(), ...listNodeEdges(view, nodeId).map((edge) => edge.id)])) {
      const step = planEdge(id, input);
      const edge = view.edges.get(id)!;
      if (step === null) continue;
      if (this.#busy.has(id)) {
        if (step === "start" && this.#locals.has(id) && !kept.has(id)) this.#ask(toRegistration(edge), () => {});
        continue;
      }
      this.#busy.add(id);
      if (step === "stop") this.#carryOut(id, this.#stop(id, kept.get(id) ?? this.#locals.get(id)!.generation, run));
      else this.#carryOut(id, step === "start" ? this.#start(edge) : step === "serve" ? this.#serve(edge) : this.#release(edge, run));
    }
    return areEdgesGuarded(input);
  }

  /** Any part may be slow, some for longer than a claim lasts. */
  #carryOut(id: string, [part, ...rest]: Part[]): void {
    const { world } = this.#shared;
    const end = (): void => void this.#busy.delete(id);
    if (part === undefined) return end();
    const tookMs = world.nowMs < this.#shared.edgesCalmFromMs && world.chance(0.04) ? world.between(100, 7_000) : world.between(0.2, 30);
    world.afterIn(this.#host.peer.process, tookMs, () => part(() => this.#carryOut(id, rest), end));
  }

  #start(edge: Edge): Part[] {
    const { id, generation, ports } = edge;
    const local = this.#locals.get(id) ?? { generation, isStarted: false };
    this.#locals.set(id, local);
    const giveUp = (end: () => void): void => {
      this.#ended.set(id, { generation, problem: "" });
      end();
    };
    const ask =
      (request: KeeperRequest): Part =>
      (next, end) =>
        this.#ask(request, ({ ok }) => (ok ? next() : giveUp(end)));
    const prepare: Part = (next) => {
      if (!this.ports.has(id)) this.ports.set(id, { ip: ports[0]!.ip, isUp: false });
      next();
    };
    const activate: Part = (next, end) => {
      const port = this.ports.get(id);
      if (port === undefined) return giveUp(end);
      if (!port.isUp) this.#shared.activated(port.ip, this.#host);
      port.isUp = local.isStarted = true;
      next();
    };
    const confirm = this.#shared.mutation === "activate-unconfirmed" ? [] : [ask({ op: "confirm", vmId: toClaimId(id), generation })];
    return [ask(toRegistration(edge)), prepare, ...confirm, activate];
  }

  #serve({ id, generation, status }: Edge): Part[] {
    const { world, edgesCalmFromMs } = this.#shared;
    if (world.nowMs < edgesCalmFromMs && world.chance(0.004)) this.#ended.set(id, { generation, problem: "its program keeps exiting" });
    else if (status === undefined) this.#propose({ type: "edge.report", edgeId: id, generation, status: { problem: "", members: {} } });
    return [];
  }

  #stop(id: string, keptGeneration: number, run: string): Part[] {
    const generation = this.#locals.get(id)?.generation;
    if (generation !== undefined && this.#ended.get(id)?.generation !== generation) this.#ended.set(id, { generation, problem: "" });
    if (this.#shared.mutation === "release-before-stop")
      this.#propose({ type: "edge.release", edgeId: id, generation: keptGeneration, run, problem: "" });
    return [
      (next) => (this.ports.delete(id), next()),
      (next) => (this.#locals.delete(id), next()),
      (next) => this.#ask({ op: "unregister", vmId: toClaimId(id), generation: keptGeneration }, next),
    ];
  }

  #release({ id, generation }: Edge, run: string): Part[] {
    const { world, edgesCalmFromMs } = this.#shared;
    const problem = this.#ended.get(id)?.generation === generation ? this.#ended.get(id)!.problem : "";
    this.#ended.set(id, { generation, problem });
    const propose: Part = (next) => {
      this.#propose({ type: "edge.release", edgeId: id, generation, run, problem });
      if (problem === "" || world.nowMs > edgesCalmFromMs || world.chance(0.7)) return world.afterIn(this.#host.peer.process, 300, next);
      // The next agent does not know whether the release got through.
      loseAgent(world, this.#host, world.between(50, 500));
      world.after(world.between(0, 10), () => cutOff(world, this.#host, world.between(500, 3_000)));
    };
    return [propose];
  }

  #propose(command: Command): void {
    this.#host.peer.consensus.propose(this.#host.peer, command, {}, () => {});
  }
}

function toRegistration({ id, generation }: Edge): KeeperRequest {
  const vmId = toClaimId(id);
  return { op: "register", vmId, generation, revision: generation, deadline: true, recipe: { kind: "ports", vmId, ports: [] } };
}
