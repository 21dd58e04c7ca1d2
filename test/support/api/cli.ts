/** The CLI run in the test's own process against a real API server on a socket, over a cluster in memory. */
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Command as CliCommand } from "commander";
import { notFound } from "../../../src/base/errors.ts";
import { createClient } from "../../../src/base/rpc/client.ts";
import { startApi } from "../../../src/api/server.ts";
import type { Handlers } from "../../../src/cli/handlers.ts";
import type { Io } from "../../../src/cli/io.ts";
import { runProgram } from "../../../src/cli/program.ts";
import { isDispatched, type Job, type Task } from "../../../src/model/task/task.ts";
import { JOBS } from "../../../src/model/task/definitions.ts";
import type { Command } from "../../../src/state/commands.ts";
import { orchestrate, RoundRobin } from "../../../src/controllers/task/orchestrate.ts";
import { testCluster, type TestCluster } from "./cluster.ts";
import { fakeJobResult } from "../fakes/job-results.ts";
import { withInternalServices } from "./node-client.ts";
import { listUserFiles, readUserText } from "../../../src/base/files/user-files.ts";
import { networkBridgeName } from "../../../src/model/network/network.ts";
import { statFile, streamFile } from "../../../src/cli/process-io.ts";

// Tables print local time; golden files are the same everywhere.
process.env["TZ"] = "UTC";

export interface CliResult {
  out: string;
  err: string;
  code: number;
}

export interface CliHost {
  cluster: TestCluster;
  folder: string;
  socket: string;
  io: Io;
  /** Calls of handlers, as they came. */
  handled: unknown[][];
  files: Map<string, string>;
  run(words: string[], changes?: Partial<Io>, others?: Partial<Handlers>): Promise<CliResult>;
  close(): Promise<void>;
}

/** Ids that count, so that golden files stay the same: 00000000-0000-4000-8000-000000000001, … */
export function countingIds(): () => string {
  let count = 0;
  return () => `${String(++count).padStart(8, "0")}-0000-4000-8000-000000000000`;
}

/** Seconds between what happened (the store's clock stands at 1,000 s) and the CLI's now. */
export const LATER_MS = 1_000_000 + 65_000;

/** @param foundedMs wall clock at which its CA was made, which real connections go by. */
export async function cliHost(nodes = 1, foundedMs = 1_000_000): Promise<CliHost> {
  const cluster = await testCluster(nodes, countingIds(), foundedMs);
  const folder = await mkdtemp(join(tmpdir(), "roost-cli-"));
  const socket = join(folder, "roost.sock");
  // Waits and durations are told against the same clock that made the rows.
  const { store } = cluster;
  cluster.server.nowMs = () => store.nowMs;
  // All nodes are this one process.
  cluster.server.dialer.connect = () =>
    withInternalServices(createClient({ endpoints: [socket] }), cluster.as({ kind: "node", nodeId: cluster.server.nodeId }));
  const api = await startApi(cluster.server, { socketPath: socket, tls: null });
  const handled: unknown[][] = [];
  const files = new Map<string, string>();
  const note =
    (name: string) =>
    async (...words: unknown[]): Promise<number> => {
      handled.push([name, ...words]);
      return 0;
    };
  const handlers: Handlers = {
    up: note("up"),
    join: note("join"),
    daemon: note("daemon"),
    keeper: note("keeper"),
    recover: async (options) => {
      handled.push(["recover", options]);
      const nodes = [
        { name: "n1", fate: "goes on" as const, lastTerm: 3, lastIndex: 40, vms: 2 },
        { name: "n2", fate: "unknown" as const, lastTerm: null, lastIndex: null, vms: 1 },
        { name: "n3", fate: "survives" as const, lastTerm: 3, lastIndex: 39, vms: 0 },
      ];
      return {
        done: options.yes,
        node: "n1",
        clusterId: "c",
        generation: 2,
        lastTerm: 3,
        lastIndex: 40,
        uncertain: 1,
        hasSecrets: true,
        hasClusterStorage: false,
        nodes,
      };
    },
    readAgentPhase: async () => (cluster.stops.length === 0 ? "running" : "ending"),
    waitForAgentExit: async () => true,
    install: async () => (await note("install")(), ["installed"]),
    uninstall: async () => (await note("uninstall")(), ["gone"]),
    superviseUpgrade: async (data, pid) => void (await note("succeedUpgrade")(data, pid)),
    async upgrade(file, data, waitUntilSpared) {
      await waitUntilSpared();
      await note("upgrade")(file, data);
      return { node: "n1", from: "0.1.0 (a)", to: "0.2.0 (b)", result: "done" };
    },
    planUpgrade: async () => ({ node: "n1", from: "0.1.0 (a)", to: "0.2.0 (b)", action: "restart" }),
    verifyRelease: () => Promise.reject(new Error("not here")),
    watchStagedRelease: () => Promise.reject(new Error("not here")),
    inspectRelease: () => Promise.reject(new Error("not here")),
    findLocalNodeId: async () => null,
    openToSend: (path) => Promise.reject(notFound("file", path)),
    packVmdk: async (path) => (await import("../../../src/storage/import/pack-vmdk.ts")).packVmdk(path),
    readImport: async (path, options) => (await import("../../../src/offline/read-import.ts")).readImport(path, options),
    licenses: () => Promise.resolve("yaml 2.9.1  ISC\n"),
    docs: async () =>
      new Map([
        ["how-to/networks", "# How to set up networks\n\nAbout NAT.\n"],
        ["how-to/ha", '# How to set up HA\n\n<a id="fencing"></a>\n\n## Configure fencing\n\n### Test it\n\n## Pause HA\n'],
        ["README", "# roost documentation\n"],
      ]),
    level: () => Promise.resolve(6),
    checkHost: async (flags) => {
      handled.push(["checkHost", flags]);
      return [{ code: "kvm", severity: "warning", what: "there is no /dev/kvm", do: "switch on virtualization" }];
    },
    readLog: () => Promise.resolve([{ timeMs: 0, level: "error", text: "the agent has crashed" }]),
    readdress: async ({ dataDir, addresses }) => {
      handled.push(["readdress", dataDir, [...addresses]]);
      return { node: "n1", nodes: [...addresses].map(([name, to]) => ({ name, from: "10.0.0.1:7710", to: `${to}:7710` })) };
    },
    rejoin: async (options) => {
      handled.push(["rejoin", options]);
      return { done: options.yes, node: "n3", from: 1, generation: 2, aside: ".generation-1", unknown: ["left"] };
    },
    restore: async (options) => {
      handled.push(["restore", options]);
      const nodes = [{ name: "n2", off: options.off.includes("n2"), vms: 1 }];
      const { yes: done, as } = options;
      return {
        done,
        warnings: [],
        node: as ?? "n9",
        clusterId: "c",
        clusterName: "lab",
        generation: 2,
        revision: 40,
        createdAtMs: 1_000_000,
        vms: 3,
        hasSecrets: true,
        hasClusterStorage: false,
        nodes,
      };
    },
    schedulerPlan: async (...words) => (
      handled.push(["plan", ...words]),
      { json: { placed: 1 }, table: { head: ["VM", "NODE"], rows: [["a", "n1"]] } }
    ),
    schedulerExplain: async (...words) => (handled.push(["explain", ...words]), { json: [], table: { head: ["NODE"], rows: [] } }),
    schedulerReplay: async (...words) => (handled.push(["replay", ...words]), { json: {}, table: { head: ["VM"], rows: [] } }),
    schedulerRebalance: async (...words) => (handled.push(["rebalance", ...words]), { json: {}, table: { head: ["VM"], rows: [] } }),
    installProvider: async (directory) => (handled.push(["installProvider", directory]), { path: directory, source: "roost/roost" }),
    serveProvider: async () => {},
    testPlugin: async (program, options) => (await import("../../../src/offline/driver-test.ts")).testPlugin(program, options),
    inventory: async (...given) => (await import("../../../src/compat/ssh/inventory.ts")).buildInventory(...given),
    sshConfig: async (...given) => (await import("../../../src/compat/ssh/hosts.ts")).buildSshConfig(...given),
    libvirtUri: async (...given) => (await import("../../../src/compat/libvirt/uri.ts")).createLibvirtUri(...given),
    serveLibvirt: async (...args) => (await import("../../../src/compat/libvirt/server.ts")).serveLibvirt(...args),
    schedulerWhatIf: async (...words) => (handled.push(["what-if", ...words]), { json: {}, table: { head: ["VM"], rows: [] } }),
  };
  let requests = 0;
  const io: Io = {
    out: () => {},
    err: () => {},
    env: { ROOST_SOCKET: socket },
    isTerminal: false,
    isErrTerminal: false,
    screen: null,
    nowMs: () => store.nowMs + LATER_MS - 1_000_000,
    newId: () => `cli-${++requests}@000001000000`,
    readFile: async (path, maxBytes) => files.get(path) ?? (await readUserText(path, maxBytes)),
    async readBytes(path) {
      const text = path === "-" ? await this.readStdin() : files.get(path);
      return text === undefined ? await readFile(path) : Buffer.from(text);
    },
    listFiles: listUserFiles,
    writeFile: async (path, text) => void files.set(path, text),
    deleteFile: async (path) => void files.delete(path),
    isWorldReadable: () => false,
    createFile: async (path) => {
      const parts: Uint8Array[] = [];
      return {
        write: async (bytes) => void parts.push(bytes),
        commit: async () => void files.set(path, Buffer.concat(parts).toString("latin1")),
        [Symbol.asyncDispose]: async () => {},
      };
    },
    statFile,
    streamFile,
    readStdin: async () => files.get("-") ?? "",
    raw: { async *input() {}, write: async () => {}, enterRawMode: () => null },
    run: async () => 0,
    ownProgram: ["roost"],
    askSecret: null,
    ask: null,
    openDraft: null,
    homeDir: folder,
    signal: new AbortController().signal,
  };
  return {
    cluster,
    folder,
    socket,
    io,
    handled,
    files,
    async run(words, changes = {}, others = {}) {
      const ran: CliResult = { out: "", err: "", code: 0 };
      const own: Io = { ...io, out: (text) => void (ran.out += text), err: (text) => void (ran.err += text), ...changes };
      ran.code = await runProgram(words, {
        io: own,
        handlers: { ...handlers, ...others },
        listDir: async (path) => [...files.keys()].filter((file) => file.startsWith(`${path}/`)).map((file) => file.slice(path.length + 1)),
      });
      return ran;
    },
    async close() {
      await api.close(0);
      await rm(folder, { recursive: true, force: true });
    },
  };
}

/** Every command without subcommands, with its full name. */
export function listCommands(command: CliCommand, path: string[] = []): [string, CliCommand][] {
  if (command.commands.length === 0) return [[path.join(" "), command]];
  return command.commands.flatMap((one) => listCommands(one, [...path, one.name()]));
}

/** What agents answer; null leaves the job sent. */
export type JobResponder = (task: Task, job: Job) => Command<"task.answer">["outcome"] | null;

/** Ends the players when called; `quiet` resolves when they have nothing left to do. */
export type FakeAgents = (() => void) & { quiet: () => Promise<void> };

/** Plays scheduler, orchestrator and agents: what waits is placed and sent, what is sent is done, or as `answers` says. */
export function startFakeAgents(
  cluster: TestCluster,
  nodeId = cluster.nodeIds[0] ?? "",
  answers: JobResponder = () => ({ ok: true }),
): FakeAgents {
  const { store } = cluster;
  const [leaderId = ""] = cluster.nodeIds;
  const turns = new RoundRobin();
  const as = async (origin: string, command: Command): Promise<void> => {
    // Applied at once: what the command line asks meanwhile comes from its own node.
    const usual = store.origin;
    store.origin = origin;
    const done = store.propose(command, { actor: `node:${origin}`, term: store.term });
    store.origin = usual;
    await done;
  };
  const act = async (): Promise<void> => {
    for (const node of store.view().nodes.values()) {
      const pools = [...store.view().pools.keys()].map((poolId) => ({
        poolId,
        available: true,
        problem: "",
        totalBytes: 2 ** 34,
        freeBytes: 2 ** 33,
      }));
      if (node.info === null || pools.length === node.info.pools.length) continue;
      await as(node.id, { type: "node.info", nodeId: node.id, info: { ...node.info, pools } });
    }
    for (const vm of store.view().vms.values()) {
      if ((vm.state !== "pending" && vm.state !== "recovering") || vm.desired.hold || vm.retryAtMs > store.nowMs) continue;
      const place = (on: string) =>
        as(leaderId, { type: "vm.place", placements: [{ vmId: vm.id, nodeId: on, generation: vm.generation }], rejections: [] });
      await place(nodeId);
      // Its disks may have been restored to another node.
      if (store.view().vms.get(vm.id)?.claim === null && vm.homeNodeId !== null) await place(vm.homeNodeId);
    }
    const sends = orchestrate(store.view(), { inFlight: [], roundRobin: turns, atMs: store.nowMs, max: 100 });
    if (sends.length > 0) await as(leaderId, { type: "task.dispatch", sends });
    for (const ids of store.view().tasksByNode.values()) {
      for (const task of [...ids].flatMap((id) => store.view().tasks.get(id) ?? [])) {
        for (const job of task.jobs) {
          if (job.name === "switch-disks" && isDispatched(job)) {
            const { id: vmId, diskMove } = store.view().vms.get(task.object.id)!;
            const report = { type: "vm.report", vmId, nodeId: job.nodeId!, generation: job.generation } as const;
            const targets = diskMove?.copies.map(({ target }) => target) ?? [];
            await as(report.nodeId, { ...report, observed: { kind: "disks-switched", targets } });
            await as(report.nodeId, { ...report, observed: { kind: "disk-move-finished" } });
            continue;
          }
          const outcome = isDispatched(job) ? answers(task, job) : null;
          if (outcome === null || job.nodeId === null) continue;
          const key = { taskId: task.id, path: job.path, attempt: job.attempt };
          if (!JOBS[job.name].repeatable) await as(job.nodeId, { type: "task.begin", ...key, nodeId: job.nodeId, run: "run-1" });
          const disks = store.view().vms.get(task.object.id)?.definition.disks ?? [];
          const copied = job.name === "copy-disks" ? { result: { copied: disks.map(({ target }) => target) } } : {};
          const steps = outcome.ok && job.state === "sent" ? stepsOf(job, store.nowMs) : [];
          await as(job.nodeId, {
            type: "task.answer",
            ...key,
            nodeId: job.nodeId,
            generation: job.generation,
            outcome,
            steps,
            ...copied,
            ...fakeJobResult(store.view(), task, job),
          });
        }
      }
    }
  };
  let queue = Promise.resolve();
  let busy = false;
  let again = false;
  const wake = (): void => {
    if (busy) {
      again = true;
      return;
    }
    busy = true;
    // After the call that made the change, as a real agent would.
    queue = queue
      .then(() => new Promise<void>((resolve) => void setImmediate(resolve)))
      .then(act)
      .finally(() => {
        busy = false;
        if (again) wake();
        again = false;
      });
  };
  const stop = store.subscribe(wake);
  wake();
  const quiet = async (): Promise<void> => {
    while (busy) await queue;
  };
  return Object.assign(stop, { quiet });
}

function stepsOf({ name }: Job, atMs: number): { atMs: number; name: string; detail: string }[] {
  if (name === "configure") return [{ atMs, name: "disk created", detail: "images" }];
  return name === "power-on" ? [{ atMs, name: "vCPUs resumed", detail: "" }] : [];
}

/** Makes every node report each network as working, as soon as it exists. Returns a function that stops this. */
export function reportNetworks({ store }: TestCluster): () => void {
  return store.subscribe(() => {
    const networks = [...store.state.networks.keys()].map((networkId) => ({ networkId, mode: "bridged" as const, problem: "" }));
    const bridges = [...store.state.networks.values()].map(networkBridgeName);
    for (const node of store.state.nodes.values())
      if (node.info !== null && (node.info.networks?.length ?? 0) !== networks.length)
        store.state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info, networks, bridges } } });
  });
}
