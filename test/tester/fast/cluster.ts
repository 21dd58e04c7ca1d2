/** Three simulated hosts whose agents have only the API, the reconciler and the leader's controllers. The shell on each runs the real CLI. */
import { dirname } from "node:path";
import { BackupStores } from "../../../src/agent/backup/stores.ts";
import type { Propose } from "../../../src/agent/vm/status-reporter.ts";
import { CodeThrottle, LoginThrottle } from "../../../src/api/auth/login-throttle.ts";
import type { ServerContext } from "../../../src/api/context.ts";
import { startApi } from "../../../src/api/server.ts";
import { newKeyPair } from "../../../src/base/crypto/sealed-box.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { runInBackground } from "../../../src/base/failures.ts";
import type { Logger } from "../../../src/base/log.ts";
import { createCa } from "../../../src/cluster/certificates/ca.ts";
import { decryptStoreSecrets } from "../../../src/cluster/secrets/resource-secrets.ts";
import { Vault } from "../../../src/cluster/secrets/vault.ts";
import type { Store } from "../../../src/cluster/store.ts";
import { initialMembership } from "../../../src/model/cluster/membership.ts";
import { DEFAULT_NETWORK, defaultRange, MTU } from "../../../src/model/network/network.ts";
import { socketPath } from "../../../src/model/node/config.ts";
import { defaultPool } from "../../../src/model/pool/pool.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import type { OpenBackupStore } from "../../../src/storage/backup/contract.ts";
import { createIdleDialer, createIdleSubsystems } from "../../support/api/idle-subsystems.ts";
import { createToken } from "../../support/cluster/commands.ts";
import { type Machine, Process } from "../platform/kernel.ts";
import { randomBytes, randomUUID } from "../platform/node/crypto.ts";
import { createProcessLogger } from "../platform/roost/process.ts";
import { SimulatedCluster } from "../simulated/cluster.ts";
import { DATA_DIR } from "../simulated/guests.ts";
import type { Judge } from "../testbed.ts";
import { createStoreOpener } from "./backup-stores.ts";
import { Host } from "./host.ts";
import { startWorker } from "./jobs.ts";
import { startLeader } from "./leader.ts";
import { Log } from "./log.ts";
import { getAddresses, inspectHost, startReports } from "./node-reports.ts";
import { Reconciler } from "./reconciler.ts";
import { type File, Storage } from "./storage.ts";

/** One run of a node's agent. */
export interface Agent {
  run: string;
  host: Host;
  cluster: FastCluster;
  storage: Storage;
  store: Store;
  /** As the node. */
  propose: Propose;
  backupStores: BackupStores;
  judge: Judge;
  log: Logger;
}

const RESTART_DELAY_MS = 2_000;
/** Keys are slow to generate, and nothing depends on their value. So all runs share these, and the cluster's ID that the CA names. */
const CLUSTER_ID = "c1c1c1c1-0000-4000-8000-000000000000";
const CA = await createCa({ clusterId: CLUSTER_ID, nowMs: Date.UTC(2030, 0), serial: new Uint8Array(16).fill(1) });
const NODE_KEY = newKeyPair();

export class FastCluster extends SimulatedCluster {
  readonly hosts: Host[] = [];
  readonly storage: Storage;
  readonly #judge: Judge;
  readonly #openStore: OpenBackupStore;
  readonly #agents = new Map<Host, { process: Process; agent: Agent }>();
  #log!: Log;
  #leader: Process | undefined;

  constructor(seed: number, judge: Judge) {
    super(seed, {
      onLog: ({ machine }, ...entry) => judge.onLog(machine.name, ...entry),
      onCall: (path) => judge.onCall(path.split("/")[2]!),
      onBug: ({ stack }) => judge.fail(`bug: ${stack}`),
      onUnsimulated: (what) => judge.fail(`not simulated: ${what}`),
      onConsensusMessage: () => {},
      onRebuild: () => {},
      onLinksOpened: () => {},
      onFrame: () => {},
      onHostChange: () => {},
      onForeignWrite: () => {},
      onSwitchBase: () => {},
      onOpen: () => {},
      onGuestResumed: () => {},
    });
    this.#judge = judge;
    this.storage = new Storage(judge.view, this.simulation.random);
    this.#openStore = createStoreOpener(this.storage);
  }

  getHost(idOrName: string): Host {
    return this.hosts.find(({ nodeId, name }) => nodeId === idOrName || name === idOrName)!;
  }

  isOpen(file: File | undefined): boolean {
    const drives = this.hosts.flatMap(({ domains }) => [...domains.values()].flatMap((domain) => [...domain.drives.values()]));
    return drives.some((drive) => drive.file === file);
  }

  override async create(): Promise<void> {
    new Process(this.machines[0]!, "founder").run(() => this.#foundCluster());
    for (const machine of this.machines) this.startAgent(machine);
    await this.simulation.run(100);
  }

  /** As under a service manager, an agent that exits is started again. */
  override startAgent(machine: Machine): void {
    if (!machine.isOn || machine.find("agent") !== undefined) return;
    const host = this.getHost(machine.name);
    const process = new Process(machine, "agent");
    host.silentSinceMs = null;
    process.onExit(() => {
      const { boots } = machine;
      host.silentSinceMs = this.simulation.nowMs;
      host.busy.clear();
      this.#agents.delete(host);
      this.#electLeader();
      for (const other of this.hosts) other.onDomainEvent();
      this.simulation.queue.after(RESTART_DELAY_MS, () => machine.boots === boots && this.startAgent(machine));
    });
    process.run(() => {
      const agent = this.#createAgent(host);
      this.#agents.set(host, { process, agent });
      runInBackground("starting an agent", this.#runAgent(agent));
    });
    this.#electLeader();
  }

  #foundCluster(): void {
    const judge = this.#judge;
    const log = (this.#log = new Log(judge, createProcessLogger("info")));
    this.hosts.push(...this.machines.map((machine) => new Host(machine, randomUUID(), judge)));
    const [first, ...others] = this.hosts.map((host) => ({
      id: host.nodeId,
      name: host.name,
      zone: "",
      labels: {},
      level: PROGRAM_LEVEL,
      ...getAddresses(host),
    }));
    const founder = { actor: `node:${first!.id}` };
    const network = { id: randomUUID(), name: DEFAULT_NETWORK, ...defaultRange([])!, sharedWith: [], mtu: MTU.usual };
    const cluster = { clusterId: CLUSTER_ID, name: "roost", caCertificate: CA.certificatePem, caKey: CA.keyPem, level: PROGRAM_LEVEL };
    log.commit(first!.id, { type: "cluster.init", ...cluster, node: first!, network, pool: defaultPool(randomUUID()) }, founder);
    for (const node of others) {
      log.commit(first!.id, createToken(node.name), founder);
      log.commit(first!.id, { type: "node.join", tokenId: node.name, secretHash: "hash", node }, founder);
      log.commit(first!.id, { type: "node.join-confirm", nodeId: node.id }, { actor: `node:${node.id}` });
    }
    log.append({ data: null, membership: { ...initialMembership(1), voters: [...judge.view.nodes.values()].map(({ peerId }) => peerId) } });
    judge.watch(({ command }) => () => {
      if (command.type === "digest.ask") this.#reportDigests(judge.view.index);
    });
  }

  /** There is one replica, so they all agree. */
  #reportDigests(index: number): void {
    for (const { process, agent } of this.#agents.values())
      process.run(() =>
        runInBackground("reporting digests", agent.propose({ type: "digest.report", nodeId: agent.host.nodeId, index, tables: [] })),
      );
  }

  #electLeader(): void {
    const candidates = [...this.#agents.values()];
    if (candidates.length === 0 || this.#leader?.dead === false) return;
    const { process, agent } = candidates[this.simulation.random.below(candidates.length)]!;
    this.#leader = process;
    this.#log.elect(agent.host.nodeId);
    process.run(() => startLeader(agent));
  }

  #createAgent(host: Host): Agent {
    const { nodeId } = host;
    const store = this.#log.openStore(nodeId);
    const log = createProcessLogger("info");
    const propose: Propose = (command) => store.propose(command, { actor: `node:${nodeId}` });
    const backupStores = new BackupStores({
      nodeId,
      view: () => store.view(),
      open: this.#openStore,
      readSecrets: async (row) => decryptStoreSecrets(new Vault(nodeId, NODE_KEY), store.view(), row),
      hostDirs: { allowed: ["/srv"], data: DATA_DIR },
      report: propose,
      log,
      newSocketPath: async () => "",
    });
    return { run: randomUUID(), host, cluster: this, storage: this.storage, store, propose, backupStores, judge: this.#judge, log };
  }

  async #runAgent(agent: Agent): Promise<void> {
    const { host, store, log } = agent;
    const { nodeId } = host;
    const socket = socketPath(DATA_DIR);
    host.machine.mounts.createDirectories(dirname(socket));
    const context: ServerContext = {
      store,
      nodeId,
      arch: "x86_64",
      nowMs: () => Date.now(),
      newId: randomUUID,
      newSecret: randomBytes,
      vault: new Vault(nodeId, NODE_KEY),
      log,
      localAudit: { add: () => {}, read: async () => [] },
      loginThrottle: new LoginThrottle(),
      codeThrottle: new CodeThrottle(),
      ...this.#createReach(agent),
    };
    const identity = { ca: CA.certificatePem, cert: CA.certificatePem, key: "" };
    await startApi(context, { socketPath: socket, tls: { listen: [getAddresses(host).apiAddress], identity } });
    // The cluster refuses the reports of an agent that it has not heard of.
    await startReports(agent);
    new Reconciler(agent).wake();
    startWorker(agent);
  }

  #createReach({ host, store, backupStores }: Agent): Pick<ServerContext, "dialer" | "subsystems"> {
    const inspect = async (target: Host) => {
      if (target.silentSinceMs !== null) throw unavailable("unreachable", `cannot reach node ${target.name}`);
      return inspectHost(store.view(), target, this.storage);
    };
    const idle = createIdleSubsystems();
    return {
      dialer: { ...createIdleDialer(), inspect: ({ id }) => inspect(this.hosts.find((other) => other.nodeId === id)!) },
      subsystems: { ...idle, backupStores, vms: { ...idle.vms, inspect: () => inspect(host) } },
    };
  }
}
