/** One node of one process: the real agent, keeper machine, state and orchestrator on a simulated hypervisor. */
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { Agent } from "../../../src/agent/agent.ts";
import type { Keeper, KeeperReply } from "../../../src/agent/keeper/client.ts";
import { initialKeeperState, type KeeperState, keeperStatus, step } from "../../../src/agent/keeper/machine.ts";
import type { KeeperResponse, KeeperRequest } from "../../../src/agent/keeper/protocol.ts";
import type { KeeperProcesses } from "../../../src/agent/keeper/replacement.ts";
import { applyHandover } from "../../../src/agent/keeper/successor.ts";
import type { VmVolumes } from "../../../src/agent/vm/operations.ts";
import { type Clock, systemClock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { MemoryDomainStore } from "../fakes/domain-store.ts";
import type { Driver } from "../../../src/hypervisor/driver.ts";
import { pick } from "../../../src/base/pick.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import { SimulatedDriver } from "../../../src/hypervisor/simulated/driver.ts";
import type { VmAction } from "../../../src/model/vm/lifecycle.ts";
import type { Task } from "../../../src/model/task/task.ts";
import type { Vm, VmState } from "../../../src/model/vm/vm.ts";
import { nodeInfo } from "../../sim/ha/node-info.ts";
import { MemoryStore } from "./memory-store.ts";
import { startOrchestrator } from "./orchestrator.ts";
import { NO_TUNNELS } from "./transports.ts";
import { createControllers } from "./controllers.ts";

/** How much faster the agent's time runs, so that its pauses cost tests little. */
const AGENT_SPEED = 8;

/** The real machine without a process; its time is set by the test. */
export class TestKeeper implements Keeper {
  state: KeeperState = initialKeeperState({ bootId: "b", nonce: "n1", killLeadMs: 500, feed: null });
  nowMs = 1_000;
  guardian: string | null = "file";
  asked: string[] = [];
  /** The agent replaces a keeper of any other. */
  build = "current";
  readonly processes: KeeperProcesses = {
    build: "current",
    runExclusive: (run) => run(this),
    startSuccessor: async () => ({
      build: "current",
      watchdogMs: 0,
      takeOver: async (handover) => {
        this.restart();
        this.state = applyHandover(this.state, handover, this.nowMs);
        this.build = "current";
        this.nowMs++;
        this.renew();
      },
      close() {},
    }),
  };
  /** As after SIGKILL: only the guardian's feed is left. */
  restart(): void {
    this.state = initialKeeperState({ bootId: "b", nonce: `${this.state.nonce}+`, killLeadMs: 500, feed: this.state.fed });
  }
  #ask(request: KeeperRequest): KeeperResponse {
    this.asked.push(request.op);
    const result = step(this.state, { kind: "request", request }, this.nowMs);
    this.state = result.state;
    return result.answer ?? { ok: true };
  }
  #reply(request: KeeperRequest): Promise<KeeperReply> {
    const answer = this.#ask(request);
    return Promise.resolve(answer.ok ? { ok: true, deadlineMs: 0 } : answer);
  }
  renew(): void {
    const answer = this.#ask({ op: "beat" });
    if (!("beat" in answer)) throw new Error("no beat");
    this.#ask({
      op: "ack",
      bootId: "b",
      nonce: this.state.nonce,
      seq: answer.beat.seq,
      grantedMs: 600_000,
      claimRevision: 0,
      claims: null,
    });
  }
  hello: Keeper["hello"] = (rules) => this.#reply({ op: "hello", ...rules });
  beat: Keeper["beat"] = () => {
    const answer = this.#ask({ op: "beat" });
    return "beat" in answer ? Promise.resolve(answer.beat) : Promise.reject(new Error("no beat"));
  };
  ack: Keeper["ack"] = (acknowledgement) => this.#reply({ op: "ack", ...acknowledgement });
  register: Keeper["register"] = (registration) => this.#reply({ op: "register", ...registration });
  confirm: Keeper["confirm"] = (vm) => this.#reply({ op: "confirm", ...vm });
  unregister: Keeper["unregister"] = (vm) => this.#reply({ op: "unregister", ...vm });
  settled: Keeper["settled"] = async () => void (await this.#reply({ op: "settled" }));
  park: Keeper["park"] = (seq, durationMs) => this.#reply({ op: "park", seq, durationMs });
  unpark: Keeper["unpark"] = () => this.#reply({ op: "unpark" });
  list: Keeper["list"] = () =>
    Promise.resolve(keeperStatus(this.state, this.nowMs, { pid: 1, guardian: this.guardian, build: this.build }));
  shutdown: Keeper["shutdown"] = () => this.#reply({ op: "shutdown" });
  close(): void {}
}

export interface OneNodeOptions {
  /** Replaces the simulated driver in the agent, whose time then runs at normal speed. */
  driver?: Driver;
  volumes?: Partial<VmVolumes>;
  info?: Partial<NodeInfo>;
  pollMs?: number;
}

export async function oneNode(t: { teardown: (end: () => Promise<void>) => void }, options: OneNodeOptions = {}) {
  const speed = options.driver === undefined ? AGENT_SPEED : 1;
  const store = new MemoryStore("n1");
  const joining = { id: "n1", name: "n1", zone: "", labels: {}, apiAddress: "n1:1", peerAddress: "n1:2", level: PROGRAM_LEVEL };
  await store.propose(
    { type: "cluster.init", level: PROGRAM_LEVEL, clusterId: "c", name: "c", caCertificate: "", caKey: "", node: joining },
    { actor: "test" },
  );
  /** What runs on the host, whoever started it. */
  const host = new MemoryDomainStore();
  const owns = (nodeId: string): boolean => nodeId === "n1";
  const driver = new SimulatedDriver({ clusterId: "c", owns, shutdownDelayMs: 5 }, { clock: systemClock, log: silentLogger, store: host });
  const keeper = new TestKeeper();
  keeper.renew();
  const done: string[] = [];
  const orchestrator = startOrchestrator(store);
  let runs = 0;
  const tuned = {
    skewMs: 0,
    hostEnds: false,
    /** The agent's timers of at least this length never fire. */
    neverAfterMs: Infinity,
    prepared: Promise.resolve(),
    infos: 0,
    /** What else preparing disks does. */
    prepare: (_vm: Vm, _call: Parameters<VmVolumes["prepare"]>[1]): Promise<void> => Promise.resolve(),
    /** Resolves when a VM's last writes have ended. */
    written: (): Promise<void> => Promise.resolve(),
    /** The pools of a VM that a disk stopped. */
    areWell: (): boolean => true,
    /** The VMs that this node's storage network has cut off. */
    stranded: new Set<string>(),
  };
  const clock: Clock = {
    ...systemClock,
    monotonicMs: () => systemClock.monotonicMs() * speed + tuned.skewMs,
    after: (delayMs, run) => (delayMs >= tuned.neverAfterMs ? () => {} : systemClock.after(delayMs / speed, run)),
  };
  const controllers = createControllers(t, clock, store);
  const agents: Agent[] = [];
  const make = (): Agent & { start(): void } => {
    const agent = new Agent(
      { nodeId: "n1", apiAddress: "n1:1", peerAddress: "n1:2", run: `run ${++runs}`, parallel: 4, ...pick(options, ["pollMs"]) },
      {
        store,
        driver: options.driver ?? driver,
        keeper,
        clock,
        log: silentLogger,
        ensureKeeper: () => Promise.resolve(),
        keeperProcesses: keeper.processes,
        volumes: {
          prepare: (vm, call) =>
            tuned.prepared
              .then(() => tuned.prepare(vm, call))
              .then(() => void done.push(`prepare ${vm.id}`))
              .then(() => ({
                boot: {
                  kernelPath: "/k",
                  initrdPath: null,
                  cmdline: "",
                },
                disks: [],
              })),
          rollbackPrepare: (vm) => Promise.resolve(void done.push(`take back ${vm.id}`)),
          createMemoryImage: () => Promise.reject(new Error("no pools here")),
          findMemoryImage: () => Promise.resolve(null),
          prepareIncoming: () => Promise.resolve({ boot: null, disks: [] }),
          clean: (vm) => Promise.resolve(void done.push(`clean ${vm.id}`)),
          detach: () => Promise.resolve(),
          poolsHealthy: () => Promise.resolve(tuned.areWell()),
          waitForWrites: () => tuned.written(),
          ...options.volumes,
        },
        nodeInfo: () => {
          tuned.infos++;
          return Promise.resolve({ ...nodeInfo("b"), guardian: keeper.guardian, ...options.info });
        },
        listStranded: () => tuned.stranded,
        serialLogPath: () => null,
        isHostShuttingDown: () => Promise.resolve(tuned.hostEnds),
        identity: () => ({ ca: "", cert: "", key: "" }),
        transport: NO_TUNNELS,
      },
    );
    agents.push(agent);
    return Object.assign(agent, { start: agent.start.bind(agent, controllers) });
  };
  const agent = make();
  t.teardown(async () => {
    for (const one of agents) await one.stop();
    await driver.close();
    orchestrator.stop();
  });
  const until = (vmId: string, holds: (vm: Vm | undefined) => boolean): Promise<void> =>
    new Promise((resolve) => {
      const look = (): boolean => holds(store.view().vms.get(vmId));
      if (look()) return resolve();
      const stop = store.subscribe(() => {
        if (!look()) return;
        stop();
        resolve();
      });
    });
  const reaches = (vmId: string, state: VmState): Promise<void> => until(vmId, (vm) => vm?.state === state);
  const place = async (vmId: string): Promise<void> => {
    const generation = store.view().vms.get(vmId)?.generation ?? 0;
    await store.propose({ type: "vm.place", placements: [{ vmId, nodeId: "n1", generation }], rejections: [] }, { actor: "test" });
  };
  const create = async (vmId: string, restart: "always" | "never" = "always"): Promise<void> => {
    const definition = {
      name: vmId,
      cpus: 1,
      memoryMib: 16,
      arch: "x86_64",
      boot: null,
      disks: [],
      nics: [],
      labels: {},
      restart,
      ha: {
        enabled: true,
        priority: 0,
        onQuorumLoss: "stop" as const,
      },
    };
    await store.propose({ type: "vm.create", vms: [{ id: vmId, definition, hold: false, nodeId: null, power: "on" }] }, { actor: "test" });
    await place(vmId);
  };
  const desire = async (vmId: string, action: VmAction): Promise<Task> => {
    const { taskIds } = await store.propose({ type: "vm.desire", vmId, action, nodeId: null }, { actor: "test" });
    const task = store.view().tasks.get(taskIds?.[0] ?? "");
    if (task === undefined) throw new Error(`${action} made no task`);
    return task;
  };
  /** The task as it is when that holds. */
  const task = (id: string, holds: (task: Task) => boolean): Promise<Task> =>
    new Promise((resolve) => {
      const look = (): boolean => {
        const row = store.view().tasks.get(id);
        if (row === undefined || !holds(row)) return false;
        resolve(row);
        return true;
      };
      if (look()) return;
      const stop = store.subscribe(() => {
        if (look()) stop();
      });
    });
  const tasksOf = (vmId: string): Task[] => [...store.view().tasks.values()].filter(({ object }) => object.id === vmId);
  const domains = async (): Promise<string[]> => {
    const session = await driver.login();
    const list = await session.list();
    await session.logout();
    return list.map(({ vmId, generation, state }) => `${vmId}/${generation % 2 ** 32} ${state}`);
  };
  return {
    store,
    host,
    driver,
    keeper,
    agent,
    make,
    until,
    reaches,
    place,
    create,
    desire,
    domains,
    done,
    tuned,
    orchestrator,
    task,
    tasksOf,
  };
}
