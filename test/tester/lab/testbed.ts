/** A lab as a testbed: three or four nodes in namespaces, with libvirt and real guests. Its runs do not replay exactly. */
import { execFileSync } from "node:child_process";
import { closeSync, existsSync, mkdirSync, openSync, readdirSync, readFileSync, readSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { deserialize } from "node:v8";
import { whichRoost } from "../../../scripts/lab/agent.ts";
import { formCluster, joinCluster } from "../../../scripts/lab/cluster.ts";
import { Lab, type LabNode } from "../../../scripts/lab/lab.ts";
import { sleep } from "../../../src/base/async/timeout.ts";
import type { LogLevel } from "../../../src/base/log.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { HANDLERS } from "../../../src/handlers.ts";
import { createProcessIo } from "../../../src/cli/main.ts";
import { runProgram } from "../../../src/cli/program.ts";
import { CLUSTER_POOL } from "../../../src/model/ceph/ceph.ts";
import { hasFiles } from "../../../src/model/pool/pool.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import { defaultPoolPath } from "../../../src/storage/dir/allowed-paths.ts";
import { MARKER_NAME } from "../../../src/storage/dir/pool-marker.ts";
import { LOOP_BIN, LoopStorage, parseVolumes, SHARED } from "../../support/loop/storage.ts";
import { startCeph, type TestCeph } from "../../support/real/ceph.ts";
import { FILE_SIZE } from "../cluster-storage.ts";
import { listIdleVolumes, toContent } from "../data-model.ts";
import { type FaultName, findVolumeNode, findVolumeToDelete, flipByte } from "../faults.ts";
import { isProcedure } from "../procedures.ts";
import {
  BLOCKS,
  type CommandResult,
  DISK_FILE,
  type Guest,
  FOURTH_NODE,
  HOME,
  NODES,
  type Judge,
  type OpenTestbed,
  PATHS,
  type PoolPlace,
  type RunningCommand,
  type Testbed,
} from "../testbed.ts";
import { LabClusterStorage } from "./cluster-storage.ts";
import { LabGuests, prepareGuests } from "./guests.ts";

const POLL_MS = 50;
const READ_LIMIT = { timeout: 10_000, killSignal: "SIGKILL", stdio: "pipe" } as const;
/** Each node has its own. */
const LOCAL_DIR = "/var/lib/libvirt/fast";
/** The lab has no LAN and one clock, cannot break a file system or run out of memory, and would take too long to boot UEFI. It has no service manager, BMC, vCenter or chat server. */
const UNSUPPORTED =
  /^(jump-clock|kill-keeper|guest-shutdown|fail-call|fill|stall|foreign-backup|hide-store|hide-manifests) |\blan\b|--firmware|--s3 |--memory 4G|roost (down|cloud|pool|receiver|node fencing|cluster (address|rotate-ca))\b/;
/** A self-test's canary has too little memory for the Linux that checks the disks here, and so would a copy of it. */
const CANARY_VM = /\bcanary-\w+-\d/;

const SHARED_POOLS = ["dir", "ceph", "cluster", "block"] as const;
/** What the pool `shared` is: a directory, a pool of an existing Ceph cluster, the cluster storage, or a block pool, as `fast` then is too. */
export type SharedPool = (typeof SHARED_POOLS)[number];

export function openLab(shared: SharedPool, { hasFourthNode = false } = {}): OpenTestbed {
  if (!SHARED_POOLS.includes(shared)) throw new Error(`expected ${SHARED_POOLS.join(", ")}, not ${shared}`);
  return async (seed, judge) => {
    const loop = shared === "block" ? LoopStorage.create() : null;
    const nodes = NODES.length + Number(hasFourthNode);
    const lab = await Lab.up({ nodes, base: `/tmp/roost-tester-${process.pid}`, ground: "namespaces", replace: true });
    let ceph: TestCeph | null = null;
    try {
      if (shared === "ceph") ceph = await startCeph({ address: `${lab.subnet}.254` });
      await installAgent(lab.base, await prepareGuests(join(lab.base, "guests")), loop);
      await formCluster(
        lab,
        undefined,
        [],
        NODES.map((name) => lab.node(name)),
      );
      if (hasFourthNode) await joinCluster(lab.node(1), lab.node(FOURTH_NODE), ["--no-voter"]);
      return new LabTestbed(lab, ceph, shared === "cluster" ? new LabClusterStorage(lab, judge.view) : null, loop, judge, seed);
    } catch (error) {
      await Promise.all([lab.down(), ceph?.stop()]);
      loop?.remove();
      throw error;
    }
  };
}

/** Makes the lab run roost from its source, with tap.ts. */
async function installAgent(base: string, prepareNode: string, loop: LoopStorage | null): Promise<void> {
  const [node, ...args] = whichRoost("source", () => "fresh");
  const modules = ["tap.ts", ...(loop === null ? [] : ["loop-pools.ts"])].map((name) => `--import ${join(import.meta.dirname, name)}`);
  const prepareLoop = `export PATH=${LOOP_BIN}:$PATH TESTER_LOOP_ROOT=${loop?.root}; mountpoint -q /dev/mapper || mount -t tmpfs -o mode=755 none /dev/mapper`;
  const script = `#!/bin/sh
${prepareNode}
${loop === null ? "" : prepareLoop}
mkdir -p ${LOCAL_DIR}
export TESTER_LOG=${base}/committed NODE_COMPILE_CACHE=${process.env["NODE_COMPILE_CACHE"] ?? `${base}/compiled`}
exec ${node} ${modules.join(" ")} ${args.join(" ")} "$@"
`;
  writeFileSync((process.env["ROOST_LAB_AGENT"] = join(base, "roost")), script, { mode: 0o755 });
  for (const path of [PATHS.shared, PATHS.backups, `${PATHS.spare}/a`, `${PATHS.spare}/b`, HOME])
    mkdirSync(base + path, { recursive: true });
}

/** Returns a function that reads the lines that have been appended since its last call. */
function followFile(path: string): () => string[] {
  let offset = 0;
  return () => {
    const data = Buffer.alloc(statSync(path).size - offset);
    if (data.length === 0) return [];
    const file = openSync(path, "r");
    readSync(file, data, { position: offset });
    closeSync(file);
    const complete = data.subarray(0, data.lastIndexOf("\n") + 1);
    offset += complete.length;
    return complete.toString().split("\n").slice(0, -1);
  };
}

export class LabTestbed implements Testbed {
  readonly setup: readonly string[];
  readonly localPool?: string;
  readonly hosts = null;
  readonly loop: LoopStorage | null;
  readonly #lab: Lab;
  readonly #ceph: TestCeph | null;
  readonly #storage: LabClusterStorage | null;
  readonly #judge: Judge;
  readonly #guests: LabGuests;
  readonly #readCommitted: () => string[];
  readonly #readLogs: ReadonlyMap<string, () => string[]>;
  readonly #agents = new Map<string, object>();
  /** The names of the files that were deleted. */
  readonly lostFiles = new Set<string>();
  readonly #startMs = performance.now();
  #taskChanges = 0;
  #checkedAtTaskChanges = 0;
  #checkedVolumes = 0;

  constructor(lab: Lab, ceph: TestCeph | null, storage: LabClusterStorage | null, loop: LoopStorage | null, judge: Judge, seed: number) {
    this.loop = loop;
    this.#lab = lab;
    this.#ceph = ceph;
    this.#storage = storage;
    this.#judge = judge;
    this.#guests = new LabGuests(join(lab.base, "guests"), judge, seededRandom(seed), () => this.#catchUp());
    this.#readCommitted = followFile(join(lab.base, "committed"));
    this.#readLogs = new Map(lab.nodes.map(({ name, agentLogPath }) => [name, followFile(agentLogPath)]));
    for (const { name } of lab.nodes) this.#agents.set(name, {});
    judge.watch(
      () =>
        ({ changes }) =>
          void (this.#taskChanges += changes.filter(({ table }) => table === "tasks").length),
    );
    this.writeFile(`${HOME}/ceph`, `key=${ceph?.user.key}\n`);
    const rbd = `--driver rbd --set monitors=${ceph?.user.monitors} pool=roost user=roost --secrets-file ${HOME}/ceph`;
    const other = loop === null ? `--path ${PATHS.shared}` : "--driver lvm --set device=36001405000000000";
    const pool = `pool create shared --shared ${ceph === null ? other : rbd}`;
    if (loop !== null) this.localPool = "--driver lvm-thin --set source=fast";
    // A fault of the storage needs guests that are writing to it. If their names were words, any message with one would look like a leak to a tenant.
    const vms = ["writer1", "writer2"].map((name) => `vm create ${name} --memory 128M --cpus 1 --pool shared --disk 4M --wait`);
    const init = [`storage init ${FILE_SIZE} --yes --timeout 3m`, ...vms];
    // A guest that is still booting misses the power button.
    this.setup = [...(storage === null ? [pool] : init), "settings set vm.shutdownTimeoutMs 15s"];
  }

  get nowMs(): number {
    return performance.now() - this.#startMs;
  }

  get failedStorageDisks(): readonly string[] {
    return this.#storage?.failedDisks ?? [];
  }

  canRun(line: string): boolean {
    const [step = ""] = line.split(" ");
    if (UNSUPPORTED.test(line) || CANARY_VM.test(line)) return false;
    return !isProcedure(step) && (step !== "fail-disk" || this.#storage !== null);
  }

  async runUntil(done: () => boolean, limitMs: number): Promise<boolean> {
    for (const endMs = this.nowMs + limitMs; ; await sleep(Math.max(0, Math.min(POLL_MS, endMs - this.nowMs)))) {
      this.#catchUp();
      this.#forwardLogs();
      this.#guests.connectNew();
      if (done() || this.nowMs >= endMs) return done();
    }
  }

  /** In this process, because starting the CLI would take more time than most commands. */
  start(
    node: string,
    { words, input }: { words: readonly string[]; input: string },
    onEnd: (result: CommandResult) => void,
  ): RunningCommand {
    const output = { out: "", err: "" };
    const interrupted = new AbortController();
    const running: RunningCommand = { result: null, interrupt: () => interrupted.abort() };
    const io = {
      ...createProcessIo(interrupted.signal),
      env: { ROOST_DATA: this.#lab.node(node).dataDir, XDG_CONFIG_HOME: this.#lab.base },
      out: (text: string) => void (output.out += text),
      err: (text: string) => void (output.err += text),
      readStdin: async () => input,
      ask: null,
    };
    const argv = words.map((word) => this.#translate(this.#renamePool(word)));
    void runProgram(argv, { io, handlers: HANDLERS, listDir: async () => [] }).then((code) => {
      this.#catchUp();
      onEnd((running.result = { code, ...output }));
    });
    return running;
  }

  writeFile(path: string, content: string): void {
    writeFileSync(this.#translate(path), this.#renamePool(content), { encoding: "latin1", mode: 0o600 });
  }

  createForeignDisk({ node, pool }: PoolPlace, name: string): boolean {
    // A pool in Ceph has no directory to put a file into.
    if (this.#isInCeph(pool)) return false;
    const dir = this.loop?.locate(pool === "local" ? node : SHARED, "devices") ?? this.#locate(node, this.#translate(PATHS[pool]));
    writeFileSync(join(dir, name), DISK_FILE.content);
    return true;
  }

  isOn(node: string): boolean {
    return this.#lab.node(node).isOn();
  }

  findAgent(node: string): object | undefined {
    return this.isOn(node) ? this.#agents.get(node) : undefined;
  }

  async inject(fault: FaultName, [subject = "", detail = ""]: readonly string[]): Promise<void> {
    const { view } = this.#judge;
    if (fault === "kill-qemu") {
      for (const { uuid, pid } of this.#lab.nodes.flatMap((node) => node.qemuProcesses()))
        if (uuid === view.vmIdByName.get(subject)) process.kill(pid, "SIGKILL");
    } else if (fault === "delete-file") this.#deleteFile(findVolumeToDelete(view, subject, detail));
    else if (fault === "damage-chunk") this.#damageChunk(subject, Number(detail));
    else if (fault === "partition") await this.#lab.node(subject).cut();
    else if (fault === "power-off") await this.#lab.node(subject).kill("all");
    else if (fault === "kill-agent") await this.#restartAgent(this.#lab.node(subject));
    else if (fault === "fail-disk" && this.#storage !== null) this.#storage.failDisk(subject);
    else throw new Error(`a lab cannot inject ${fault}`);
  }

  async repair(): Promise<void> {
    for (const node of this.#lab.nodes) {
      await node.heal();
      if (node.isOn()) continue;
      this.#agents.set(node.name, {});
      await node.powerOn();
    }
  }

  listGuests(): Guest[] {
    return this.#guests.list();
  }

  /** Reading takes time, so it does that only after tasks have ended, and trusts it only if no other one has begun. */
  checkIdleVolumes(): boolean {
    const { view, model } = this.#judge;
    const taskChanges = this.#taskChanges;
    if (taskChanges === this.#checkedAtTaskChanges || [...view.tasksByNode.values()].some(({ size }) => size > 0)) return true;
    // A suspended guest may be in the middle of a write, which it finishes when it is resumed.
    const idle = listIdleVolumes(view).filter(({ vmId }) => view.vms.get(vmId ?? "")?.memoryImage === undefined);
    // The row of a local file that is used in place names no node. The ending checks that the file exists.
    const volumes = idle.filter((volume) => volume.role.kind !== "in-place" || findVolumeNode(view, volume) !== undefined);
    if (this.#storage?.isServing === false) return false;
    const contents = this.#readVolumes(volumes);
    this.#catchUp();
    if (contents === null || taskChanges !== this.#taskChanges) return contents !== null;
    this.#checkedVolumes += contents.length;
    this.#checkedAtTaskChanges = taskChanges;
    for (const [{ id, pool, file }, content] of contents) {
      if (content !== null) model.check(id, content, `volume ${pool}/${file}`);
      else if (model.hasData(id) && !this.lostFiles.has(file)) this.#judge.fail(`data loss: ${pool}/${file} is missing`);
    }
    return true;
  }

  listPoolFiles(node: string, pool: "local" | "shared"): string[] {
    // A block pool's catalog is its marker.
    if (this.loop !== null) return [MARKER_NAME, ...this.loop.listFiles(pool === "local" ? node : SHARED).keys()];
    if (!this.#isInCeph(pool)) return listFiles(this.#locate(node, this.#translate(PATHS[pool])));
    return String(execFileSync("rbd", ["-c", this.#findCephConfig()!, "ls", "roost"], READ_LIMIT)).match(/\S+/g) ?? [];
  }

  async close(): Promise<void> {
    this.#judge.onLog("lab", "warn", "closing", { guestWrites: this.#guests.writes, checkedVolumes: this.#checkedVolumes });
    await Promise.all([this.#lab.down(), this.#ceph?.stop()]);
    this.loop?.remove();
  }

  #isInCeph(pool: "local" | "shared"): boolean {
    return pool === "shared" && this.#findCephConfig() !== undefined;
  }

  #catchUp(): void {
    if (!existsSync(this.#lab.base)) return;
    for (const line of this.#readCommitted()) this.#judge.onConsensusMessage(deserialize(Buffer.from(line, "base64")));
  }

  #forwardLogs(): void {
    for (const [node, read] of this.#readLogs)
      for (const line of read().filter((one) => one.startsWith("{"))) {
        const { level, message, ...fields } = JSON.parse(line) as { level: LogLevel; message: string };
        this.#judge.onLog(node, level, message, fields);
      }
  }

  async #restartAgent(node: LabNode): Promise<void> {
    if (!node.isOn()) return;
    await node.kill("agent");
    this.#agents.set(node.name, {});
    await node.startAgent();
  }

  #deleteFile(volume: Volume | undefined): void {
    const path = volume && this.#findFile(volume);
    if (volume === undefined || path === undefined) return;
    // A volume manager refuses to remove a device that is in use.
    if (this.loop !== null && (this.#judge.view.vms.get(volume.vmId ?? "")?.claim ?? null) !== null) return;
    rmSync(path, { force: true });
    this.lostFiles.add(volume.file);
    this.#judge.model.destroyed.add(volume.id);
  }

  #damageChunk(how: string, index: number): void {
    const dir = this.#translate(PATHS.backups);
    const chunks = listFiles(dir).filter((file) => file.includes("chunks/"));
    if (chunks.length === 0) return;
    const path = join(dir, chunks[index % chunks.length]!);
    if (how === "delete") rmSync(path);
    else writeFileSync(path, flipByte(readFileSync(path)));
  }

  /** Null if the cluster storage has stopped responding, which the state shows only later. */
  #readVolumes(volumes: readonly Volume[]): (readonly [Volume, string | null])[] | null {
    try {
      return volumes.map((volume) => [volume, this.#readVolume(volume)]);
    } catch (error) {
      if (this.#storage === null) throw error;
      this.#judge.onLog("lab", "warn", "failed to read the volumes", { reason: String(error) });
      return null;
    }
  }

  #findCephConfig(): string | undefined {
    return this.#ceph?.configPath ?? this.#storage?.configPath;
  }

  /** Null if it does not exist. */
  #readVolume(volume: Volume): string | null {
    const path = this.#findFile(volume);
    const copy = join(this.#lab.base, "volume.raw");
    const image = path === undefined && this.listPoolFiles("n1", "shared").find((name) => name.endsWith(`.${volume.file}`));
    if (path === undefined ? !image : !existsSync(path)) return null;
    const source = path ?? `rbd:roost/${image}:conf=${this.#findCephConfig()}`;
    const range = [`bs=${BLOCKS.bytes}`, `count=${BLOCKS.written}`];
    execFileSync("qemu-img", ["dd", "-U", "-f", volume.format ?? "raw", "-O", "raw", ...range, `if=${source}`, `of=${copy}`], READ_LIMIT);
    // A thick device has old data after the end of its volume.
    const mapped = this.loop && parseVolumes(readFileSync(this.loop.locate(SHARED, "catalog"))).get(volume.file);
    const data = readFileSync(copy).subarray(0, mapped?.sizeBytes);
    const readWord = (block: number): string =>
      data.toString("latin1", block * BLOCKS.bytes, block * BLOCKS.bytes + 512).replaceAll("\0", "");
    return toContent(new Map(Array.from({ length: BLOCKS.written }, (_, block) => [block, readWord(block)])));
  }

  /** Undefined if it is in Ceph, or nowhere yet. */
  #findFile(volume: Volume): string | undefined {
    const { view } = this.#judge;
    const node = findVolumeNode(view, volume);
    const pool = view.pools.get(view.poolIdByName.get(volume.pool) ?? "");
    if (node === undefined || pool?.kind === "rbd") return undefined;
    if (this.loop !== null && !hasFiles(pool)) return this.loop.listFiles(pool?.shared === true ? SHARED : node).get(volume.file);
    return join(this.#locate(node, pool?.path ?? defaultPoolPath({ data: this.#lab.node(node).dataDir })), volume.file);
  }

  /** A path on a node, as this machine sees it. */
  #locate(node: string, path: string): string {
    return path.replace("/var/lib/libvirt", join(this.#lab.node(node).place.dir, "host", "lib"));
  }

  /** The pool of the cluster storage has a fixed name. */
  #renamePool(text: string): string {
    return this.#storage === null ? text : text.replaceAll(/(?<![\w/-])shared(?![\w-])/g, CLUSTER_POOL);
  }

  /** Replaces the paths that scripts use. */
  #translate(text: string): string {
    return text.replace(PATHS.local, LOCAL_DIR).replace(/(?<=^|=)(?=\/srv\/)/, this.#lab.base);
  }
}

function listFiles(dir: string): string[] {
  const files = readdirSync(dir, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
  return files.map(({ parentPath, name }) => relative(dir, join(parentPath, name)));
}
