/** On the leader: collects the load of services from the nodes and clouds, and sets the counts of their roles (docs/design/services.md). */
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Controller, Run } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { listRoleSources, measureRole, type RoleLoad, type Sample, type Source } from "../../model/service/load.ts";
import {
  addPeak,
  AUTOSCALER,
  computeDemand,
  decideCount,
  findHeldScaling,
  getRange,
  MAX_LOAD,
  type Peak,
} from "../../model/service/scaling.ts";
import type { Role, ScalingProblem, Service } from "../../model/service/service.ts";
import type { Command } from "../../state/commands.ts";
import { findScheduledFloor } from "../../model/schedule/schedule.ts";

const SAMPLE_MS = 5_000;
/** An older sample counts as missing. */
const FRESH_MS = 20_000;
/** How long a problem must last before it is reported, and be gone before it is cleared. */
const PROBLEM_DELAY_MS = { report: 120_000, clear: 15_000 };
const MAX_PROBLEM_LENGTH = 300;

export interface AutoscalerDeps {
  store: Pick<Store, "view" | "propose" | "leadership">;
  /** Both must give up after some seconds. */
  readNodeLoad: (nodeId: string) => Promise<Sample[]>;
  /** By instance id, where 1 is one busy vCPU. */
  readCloudLoad: (cloudId: string, instanceIds: string[]) => Promise<ReadonlyMap<string, number>>;
  clock: Clock;
}

/** The latest answer of a node or cloud. Times are monotonic. */
interface Feed {
  askedMs: number;
  isBusy: boolean;
  answeredMs: number;
  samples: Map<string, Sample>;
  /** Why the last request failed, or empty. */
  problem: string;
}

interface RoleState extends RoleLoad {
  /** The problem that was last observed, and since when. */
  observed: { problem: ScalingProblem | undefined; sinceMs: number };
}

export class Autoscaler implements Controller {
  readonly name = "autoscaler";
  readonly duringReview = "waits";
  readonly leaderOnly = true;
  readonly resyncMs = 1_000;
  readonly #deps: AutoscalerDeps;
  #term = 0;
  /** By the id of the node or cloud. */
  #feeds = new Map<string, Feed>();
  /** By `SERVICE_ID/ROLE`. */
  #roles = new Map<string, RoleState>();

  constructor(deps: AutoscalerDeps) {
    this.#deps = deps;
  }

  /** Undefined unless this node is the leader and the service is running. */
  findLoad(serviceId: string, role: string): RoleLoad | undefined {
    const { leading, term } = this.#deps.store.leadership();
    return leading && term === this.#term ? this.#roles.get(`${serviceId}/${role}`) : undefined;
  }

  async reconcile({ term }: Run): Promise<void> {
    const { store } = this.#deps;
    if (store.view().services.size + this.#roles.size === 0) return;
    // Another leader may have seen a higher demand in the meantime.
    if (term !== this.#term) this.#roles.clear();
    this.#term = term;
    const roles = listRoleSources(store.view());
    this.#collect(roles.flatMap(({ sources }) => sources));
    const before = this.#roles;
    this.#roles = new Map();
    const commands = roles.flatMap(({ service, role, sources }) => {
      const key = `${service.id}/${role.name}`;
      const state = this.#assess(service, role, sources, before.get(key));
      this.#roles.set(key, state);
      return this.#listCommands(service, role, state);
    });
    await Promise.all(commands.map((command) => store.propose(command, { actor: AUTOSCALER, term })));
  }

  /** Starts the requests that are due and waits for none, so an unreachable node or cloud delays nothing. */
  #collect(sources: readonly Source[]): void {
    const { clock } = this.#deps;
    const before = this.#feeds;
    this.#feeds = new Map();
    for (const [id, own] of Map.groupBy(sources, getFeedId)) {
      if (id === "") continue;
      const feed = before.get(id) ?? { askedMs: -Infinity, isBusy: false, answeredMs: -Infinity, samples: new Map(), problem: "" };
      this.#feeds.set(id, feed);
      // Half an interval early, or a timer that is slightly fast would skip a whole one.
      if (feed.isBusy || clock.monotonicMs() - feed.askedMs < SAMPLE_MS - this.resyncMs / 2) continue;
      feed.askedMs = clock.monotonicMs();
      feed.isBusy = true;
      this.#read(id, own)
        .then((samples) => {
          // A node is trusted only with its own sources.
          const keys = new Set(own.map(({ key }) => key));
          const valid = samples.filter(({ key, value }) => keys.has(key) && value >= 0 && value <= MAX_LOAD);
          feed.samples = new Map(valid.map((one) => [one.key, { ...one, problem: one.problem.slice(0, MAX_PROBLEM_LENGTH) }]));
          feed.answeredMs = clock.monotonicMs();
          feed.problem = "";
        })
        .finally(() => (feed.isBusy = false))
        .catch((thrown: unknown) => (feed.problem = asRoostError(thrown).message.slice(0, MAX_PROBLEM_LENGTH)));
    }
  }

  async #read(feedId: string, sources: readonly Source[]): Promise<Sample[]> {
    if (sources[0]?.nodeId === feedId) return await this.#deps.readNodeLoad(feedId);
    const instances = sources.flatMap((source) =>
      source.kind === "cpu" ? [{ key: source.key, id: source.vm.instance?.id ?? "", cpus: source.vm.definition.cpus }] : [],
    );
    const ids = instances.map(({ id }) => id);
    const load = await this.#deps.readCloudLoad(feedId, ids);
    return instances.flatMap(({ key, id, cpus }) =>
      load.has(id) ? [{ key, value: Math.min(100, (load.get(id)! * 100) / cpus), problem: "" }] : [],
    );
  }

  #findSample(source: Source): Sample | undefined {
    const feed = this.#feeds.get(getFeedId(source));
    if (feed === undefined) return undefined;
    if (this.#deps.clock.monotonicMs() - feed.answeredMs <= FRESH_MS) return feed.samples.get(source.key);
    return feed.problem === "" ? undefined : { key: source.key, value: 0, problem: feed.problem };
  }

  #assess(service: Service, role: Role, sources: readonly Source[], before: RoleState | undefined): RoleState {
    const { clock } = this.#deps;
    const atMs = clock.monotonicMs();
    const problems = sources.flatMap((source) => {
      const problem = this.#findSample(source)?.problem ?? "";
      return problem === "" ? [] : [{ source, problem }];
    });
    if (role.autoscale === undefined) return { input: null, problems, observed: { problem: undefined, sinceMs: -Infinity } };
    const current = service.counts[role.name] ?? role.min;
    const measurements = measureRole(role, sources, (source) => this.#findSample(source));
    const demands = measurements.map((measurement) => computeDemand(measurement, current));
    const latest: Peak = { atMs, count: Math.max(0, ...demands.map(({ count }) => count)), demands };
    const peaks = addPeak(before?.input?.peaks ?? [{ atMs, count: current, demands: [] }], latest, role.autoscale.windowMs);
    const floor = findScheduledFloor(this.#deps.store.view(), service.id, role.name, clock.wallMs());
    const input = { current, ...getRange(role, floor), peaks, held: findHeldScaling(service.scalings, role, clock.wallMs()) };
    const isBlind = measurements.some(
      ({ values, isPerMember }) => values.every((value) => value === null) && (values.length > 0 || !isPerMember),
    );
    const problem = latest.count > role.max ? "at-maximum" : isBlind ? "no-measurements" : undefined;
    const isSame = before !== undefined && before.observed.problem === problem;
    return { input, problems, observed: isSame ? before.observed : { problem, sinceMs: atMs } };
  }

  #listCommands({ id: serviceId, scalingProblems }: Service, { name }: Role, { input, observed }: RoleState): Command[] {
    const commands: Command[] = [];
    const { problem, sinceMs } = observed;
    const isSettled = this.#deps.clock.monotonicMs() - sinceMs >= PROBLEM_DELAY_MS[problem === undefined ? "clear" : "report"];
    if (isSettled && problem !== scalingProblems?.find(({ role }) => role === name)?.problem)
      commands.push({ type: "service.scaling-problem", serviceId, role: name, ...(problem !== undefined && { problem }) });
    if (input === null) return commands;
    const { count, demands } = decideCount(input);
    if (count !== input.current)
      commands.push({ type: "service.scale", serviceId, counts: { [name]: count }, ifCount: input.current, by: AUTOSCALER, demands });
    return commands;
  }
}

/** The node or cloud that measures the source. Empty if there is none. */
function getFeedId(source: Source): string {
  return source.nodeId ?? (source.kind === "cpu" ? source.vm.instance?.cloudId : undefined) ?? "";
}
