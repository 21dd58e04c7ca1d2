/** Runs the edges whose claims this node holds, by carrying out the steps of plan.ts. A slow edge delays no other. */
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { Clock } from "../../base/clock.ts";
import { asRoostError, nullIfMissing, RoostError, unavailable } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { logFailure } from "../../base/failures.ts";
import type { Store } from "../../cluster/store.ts";
import type { ControllerHandle, Controllers, Requeue } from "../../cluster/controller.ts";
import { type Edge, type EdgeKind, type EdgeStatus, listNodeEdges, STATUS_LIMITS, toClaimId, toEdgeId } from "../../model/edge/edge.ts";
import { tapName } from "../../model/network/network.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { EdgeNamespace, NamespacePort } from "../../network/edge/namespace.ts";
import type { Command } from "../../state/commands.ts";
import type { Keeper, KeeperReply } from "../keeper/client.ts";
import type { KeeperStatus, Registration } from "../keeper/protocol.ts";
import { areEdgesGuarded, type EdgeStep, type LocalEdge, planEdge } from "./plan.ts";
import { type EdgeService, listNamespacePorts } from "./service.ts";

export interface EdgeReconcilerDeps {
  nodeId: string;
  run: string;
  /** Has a directory for each edge that exists on this node. */
  dir: string;
  store: Pick<Store, "view" | "propose">;
  keeper: Pick<Keeper, "list" | "register" | "confirm" | "unregister">;
  /** Resolves once the node's bridges and rules match the current state. */
  applyNetworks: () => Promise<void>;
  open: (dir: string, kind: EdgeKind) => { namespace: EdgeNamespace; service: EdgeService | undefined };
  /** Called when `isGuarded` may have changed. */
  onChange: () => void;
  clock: Clock;
  log: Logger;
}

/** Written before anything else of an edge is created, and deleted last, so that the next agent finds it. */
interface ClaimFile {
  kind: EdgeKind;
  generation: number;
  /** The host's interfaces that carry its addresses. */
  ports: string[];
}

interface Instance extends LocalEdge, ClaimFile, ReturnType<EdgeReconcilerDeps["open"]> {
  /** An earlier agent started it, so it may be serving. */
  isAdopted: boolean;
  /** The ports as they were created, as text. Null until all of them are complete. */
  layout: string | null;
  /** The revision of the state that its service has last accepted. */
  configuredRevision?: number;
  /** Monotonic times: of the last `start`, and since when its status cannot be read. */
  startedMs: number;
  failingSinceMs?: number;
  announceUntilMs?: number;
  /** Other software may have changed its ports since its last `start` began. */
  needsRepair?: boolean;
}

const CLAIM_FILE = "claim.json";
/** Tells the next agent an edge's `layout`. */
const LAYOUT_FILE = "layout.json";
const POLL_MS = 1_000;
/** Services see changes to other objects this much later at most, so that a busy cluster does not keep them configuring. */
const COALESCE_MS = 50;
/** `start` is repeated this often, to repair ports that other software has changed. */
const RESYNC_MS = 30_000;
/** On a busy host, a bridge may take seconds to start forwarding, and the first announcements are lost. */
const ANNOUNCE_MS = 10_000;
/** An edge whose service has been down for this long tries another node. */
const GIVE_UP_MS = 10_000;

export class EdgeReconciler {
  readonly #deps: EdgeReconcilerDeps;
  readonly #locals = new Map<string, Instance>();
  readonly #ended = new Map<string, { generation: number; problem: string }>();
  readonly #busy = new Map<string, { step: EdgeStep; done: Promise<void> }>();
  /** Edges that a pass skipped because they were busy. */
  readonly #skipped = new Set<string>();
  readonly #reporting = new Set<string>();
  /** False once the keeper is known to have no edges, so that a node without any does not poll. */
  #mayBeRegistered = true;
  #isLeaving = false;
  #loop: ControllerHandle | undefined;

  constructor(deps: EdgeReconcilerDeps) {
    this.#deps = deps;
  }

  /** Finds what an earlier agent left. Call it before `isGuarded` or `start`. */
  async load(): Promise<void> {
    for (const id of (await nullIfMissing(readdir(this.#deps.dir))) ?? []) {
      const text = await nullIfMissing(readFile(join(this.#deps.dir, id, CLAIM_FILE), "utf8"));
      // Without a complete file, it either has no ports yet or has lost them.
      const claim: ClaimFile = text?.endsWith("\n") === true ? (JSON.parse(text) as ClaimFile) : { kind: "vpn", generation: 0, ports: [] };
      const local = this.#track(id, claim, true);
      local.layout = await nullIfMissing(readFile(join(this.#deps.dir, id, LAYOUT_FILE), "utf8"));
    }
  }

  start(controllers: Controllers): void {
    this.#loop = controllers.start({
      name: "edge-reconciler",
      duringReview: "runs",
      watches: ({ changedIds }) => {
        if (this.#locals.size > 0) this.#loop?.wake(COALESCE_MS);
        return [this.#deps.nodeId, ...this.#locals.keys()].some((id) => changedIds.has(id));
      },
      retryMs: { first: POLL_MS, max: POLL_MS },
      reconcile: ({ signal }) => this.#reconcile(signal),
    });
  }

  /** The edges keep running for as long as the keeper allows. */
  async stop(): Promise<void> {
    this.#loop?.stop();
    await this.#loop?.settled();
    await Promise.all([...this.#busy.values()].flatMap(({ step, done }) => (step === "release" ? [] : [done])));
  }

  /** Deletes all edges from the host. Call it after `stop`. */
  async remove(): Promise<void> {
    await Promise.all([...this.#locals].map(([id, { generation }]) => this.#stop(id, generation)));
  }

  /** Stops and releases all edges, including any that are placed here later. */
  leave(): void {
    this.#isLeaving = true;
    this.requestReconcile();
  }

  /** Until this is true, the agent may neither settle a new keeper nor send its hello (never-twice.md, rules 5 and 11). */
  isGuarded(keeper: KeeperStatus): boolean {
    return areEdgesGuarded({ nodeId: this.#deps.nodeId, view: this.#deps.store.view(), keeper, locals: this.#locals });
  }

  /** What the keeper must know of the edges that exist here. */
  listRegistrations(): Registration[] {
    return [...this.#locals].map(([id, local]) => toRegistration(id, local));
  }

  /** True while an edge is starting or stopping. */
  get isBusy(): boolean {
    return [...this.#busy.values()].some(({ step }) => step !== "serve");
  }

  requestReconcile(): void {
    this.#loop?.wake();
  }

  /** Connects all ports again, and does not wait for the next resync. */
  repair(): void {
    for (const local of this.#locals.values()) local.needsRepair = true;
    this.requestReconcile();
  }

  async #reconcile(signal: AbortSignal): Promise<Requeue> {
    const { nodeId, run, store } = this.#deps;
    const ids = new Set([...this.#locals.keys(), ...listNodeEdges(store.view(), nodeId).map(({ id }) => id)]);
    for (const id of this.#ended.keys()) if (!ids.has(id)) this.#ended.delete(id);
    if (ids.size === 0 && !this.#mayBeRegistered) return { afterMs: Infinity };
    // The keeper's answer may not reflect a step that is in progress.
    const busy = new Map(this.#busy);
    const keeper = await this.#deps.keeper.list();
    const kept = new Map(keeper.vms.flatMap(({ vmId, generation }) => (toEdgeId(vmId) === null ? [] : [[toEdgeId(vmId)!, generation]])));
    this.#mayBeRegistered = kept.size + ids.size > 0;
    const input = { nodeId, run, view: store.view(), keeper, locals: this.#locals, ended: this.#ended, isLeaving: this.#isLeaving };
    for (const id of signal.aborted ? [] : new Set([...ids, ...kept.keys()])) {
      const step = planEdge(id, input);
      const local = this.#locals.get(id);
      if (!busy.has(id)) {
        if (step !== null) this.#begin(id, step, kept.get(id) ?? local?.generation ?? 0);
      } else if (!this.#busy.has(id)) this.requestReconcile();
      else {
        this.#skipped.add(id);
        // A new keeper cannot wait for a slow service.
        if (step === "start" && local !== undefined && !kept.has(id)) await this.#register(id, local);
      }
    }
    return { afterMs: POLL_MS };
  }

  #begin(id: string, step: EdgeStep, keptGeneration: number): void {
    const edge = this.#deps.store.view().edges.get(id)!;
    const steps: Record<EdgeStep, () => Promise<void>> = {
      start: () => this.#start(edge),
      serve: () => this.#serve(edge),
      stop: () => this.#stop(id, keptGeneration),
      release: () => this.#release(edge),
    };
    const finish = (isNextDue: boolean): void => {
      this.#busy.delete(id);
      if (step !== "serve") this.#deps.onChange();
      if (isNextDue) this.requestReconcile();
    };
    const done = steps[step]().then(
      () => finish(this.#skipped.delete(id) || step !== "serve"),
      (thrown: unknown) => {
        this.#deps.log.warn(`failed to ${step} an edge; retrying`, { edgeId: id, reason: asRoostError(thrown).message });
        finish(false);
      },
    );
    this.#busy.set(id, { step, done });
  }

  async #start(edge: Edge): Promise<void> {
    const { store, keeper, clock } = this.#deps;
    const { id, kind, generation } = edge;
    const claim = { kind, generation, ports: edge.ports.map(({ ip }) => tapName(ip)) };
    const isNew = !this.#locals.has(id);
    const local = this.#locals.get(id) ?? this.#track(id, claim, false);
    const { namespace, service } = local;
    local.needsRepair = false;
    try {
      if (isNew) await mkdir(namespace.dir, { recursive: true, mode: 0o755 });
      if (isNew) await writeFile(join(namespace.dir, CLAIM_FILE), `${JSON.stringify(claim)}\n`);
    } catch (thrown) {
      return this.#giveUp(edge, asRoostError(thrown).message);
    }
    if (!this.#accept(edge, await this.#register(id, local))) return;
    const ports = listNamespacePorts(store.view(), edge);
    if (!isNew && (await this.#giveUpIfBroken(edge, ports))) return;
    const isSetUp = await this.#attempt(edge, async () => {
      if (service === undefined) throw new RoostError({ kind: "unsupported", what: `edges of kind ${kind}` });
      await this.#deps.applyNetworks();
      if (!local.isStarted) await namespace.prepare(ports);
      local.layout ??= JSON.stringify(ports);
      if (isNew) await writeFile(join(namespace.dir, LAYOUT_FILE), local.layout);
      await service.configure(store.view(), edge).catch((thrown: unknown) => {
        // The previous configuration is still serving, and `serve` reports the problem.
        if (!local.isAdopted && !local.isStarted) throw thrown;
      });
    });
    // The ports exist by now. If the claim expires after this confirmation, the keeper deletes them, and they cannot come up.
    if (!isSetUp || !this.#accept(edge, await keeper.confirm({ vmId: toClaimId(id), generation }))) return;
    local.isStarted = await this.#attempt(edge, async () => {
      await namespace.activate(ports);
      await service?.activate?.();
    });
    local.startedMs = clock.monotonicMs();
    local.announceUntilMs ??= local.startedMs + ANNOUNCE_MS;
  }

  listConfigured(): { id: string; revision: number }[] {
    return [...this.#locals].flatMap(([id, { configuredRevision: revision }]) => (revision === undefined ? [] : { id, revision }));
  }

  async #serve(edge: Edge): Promise<void> {
    const { store, clock, log } = this.#deps;
    const local = this.#locals.get(edge.id)!;
    const service = local.service!;
    const ports = listNamespacePorts(store.view(), edge);
    if (local.needsRepair === true || clock.monotonicMs() - local.startedMs >= RESYNC_MS) return await this.#start(edge);
    if (await this.#giveUpIfBroken(edge, ports)) return;
    // If it fails, the ports are gone, and the next pass notices.
    if (clock.monotonicMs() < (local.announceUntilMs ?? 0))
      await local.namespace.announce(ports).catch(logFailure(log, "failed to announce an edge", { level: "debug" }));
    const describe = (thrown: unknown): string => asRoostError(thrown).message;
    const { index } = store.view();
    const rejected = await service.configure(store.view(), edge).then(() => "", describe);
    if (rejected === "") local.configuredRevision = index;
    let read: EdgeStatus;
    try {
      read = await service.readStatus();
      delete local.failingSinceMs;
    } catch (thrown) {
      local.failingSinceMs ??= clock.monotonicMs();
      if (clock.monotonicMs() - local.failingSinceMs >= GIVE_UP_MS) return this.#giveUp(edge, describe(thrown));
      read = { problem: describe(thrown), members: {} };
    }
    const status = truncateStatus({ ...read, problem: rejected || read.problem });
    if (isDeepEqual(status, edge.status) || this.#reporting.has(edge.id)) return;
    // Not awaited: without a quorum it takes long, and the edge must still be stopped promptly.
    this.#reporting.add(edge.id);
    this.#propose({ type: "edge.report", edgeId: edge.id, generation: edge.generation, status })
      .finally(() => this.#reporting.delete(edge.id))
      .catch(logFailure(log, "failed to report an edge's status; retrying", { edgeId: edge.id }));
  }

  async #stop(id: string, keptGeneration: number): Promise<void> {
    const local = this.#locals.get(id);
    if (local !== undefined) {
      if (this.#ended.get(id)?.generation !== local.generation) this.#ended.set(id, { generation: local.generation, problem: "" });
      await local.namespace.deletePorts(local.ports);
      // Without ports it is harmless, so a program that cannot be stopped does not keep the edge from moving.
      await local.service?.stop().catch(logFailure(this.#deps.log, "failed to stop an edge's service", { edgeId: id }));
      await local.namespace.remove(local.ports);
      this.#locals.delete(id);
    }
    const reply = await this.#deps.keeper.unregister({ vmId: toClaimId(id), generation: keptGeneration });
    if (!reply.ok) throw unavailable("edge-busy", "the keeper is still deleting its ports");
  }

  async #release({ id, generation }: Edge): Promise<void> {
    const ended = this.#ended.get(id);
    const problem = ended?.generation === generation ? ended.problem : "";
    this.#ended.set(id, { generation, problem });
    await this.#propose({ type: "edge.release", edgeId: id, generation, run: this.#deps.run, problem });
  }

  #track(id: string, claim: ClaimFile, isAdopted: boolean): Instance {
    const opened = this.#deps.open(join(this.#deps.dir, id), claim.kind);
    const local = { ...claim, ...opened, isAdopted, isStarted: false, layout: null, startedMs: 0 };
    this.#locals.set(id, local);
    return local;
  }

  async #register(id: string, local: Instance): Promise<KeeperReply> {
    const reply = await this.#deps.keeper.register(toRegistration(id, local));
    this.#deps.onChange();
    return reply;
  }

  /** Gives the edge up if the keeper refused. Running out of time is not a failure of the edge. */
  #accept(edge: Edge, reply: KeeperReply): boolean {
    if (!reply.ok) this.#giveUp(edge, ["guardian", "limit", "invalid"].includes(reply.reason) ? `the keeper refused: ${reply.detail}` : "");
    return reply.ok;
  }

  async #attempt(edge: Edge, work: () => Promise<void>): Promise<boolean> {
    try {
      await work();
      return true;
    } catch (thrown) {
      this.#giveUp(edge, asRoostError(thrown).message);
      return false;
    }
  }

  /** A namespace is never repaired in place: the service would not know that its rules, routes or sockets went with the old ports. */
  async #giveUpIfBroken(edge: Edge, ports: readonly NamespacePort[]): Promise<boolean> {
    const { layout, namespace } = this.#locals.get(edge.id)!;
    if (layout === JSON.stringify(ports) && !(await namespace.isBroken(ports))) return false;
    this.#deps.log.warn("an edge's network interfaces are missing or out of date; restarting it", { edgeId: edge.id });
    this.#giveUp(edge, "");
    return true;
  }

  /** The next passes stop and release it. */
  #giveUp({ id, generation }: Edge, problem: string): void {
    if (problem !== "") this.#deps.log.warn("edge failed on this node", { edgeId: id, reason: problem });
    this.#ended.set(id, { generation, problem: truncate(problem, STATUS_LIMITS.problemLength) });
    this.#skipped.add(id);
  }

  async #propose(command: Command): Promise<void> {
    await this.#deps.store.propose(command, { actor: `node:${this.#deps.nodeId}` });
  }
}

function toRegistration(id: string, { generation, ports }: ClaimFile): Registration {
  const vmId = toClaimId(id);
  // An edge's generation is also the revision of the first claim set that includes it.
  return { vmId, generation, revision: generation, deadline: true, recipe: { kind: "ports", vmId, ports } };
}

function truncate(text: string, length: number): string {
  return text.slice(0, length).toWellFormed();
}

function truncateStatus({ problem, members }: EdgeStatus): EdgeStatus {
  const entries = Object.entries(members).slice(0, STATUS_LIMITS.members);
  const short = entries.map(([name, health]) => [truncate(name, STATUS_LIMITS.memberLength), truncate(health, STATUS_LIMITS.memberLength)]);
  return { problem: truncate(problem, STATUS_LIMITS.problemLength), members: Object.fromEntries(short) as EdgeStatus["members"] };
}
