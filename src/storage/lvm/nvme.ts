/** An NVMe namespace that this host reaches through the kernel's own multipath, over TCP, RDMA or Fibre Channel. */
import { existsSync } from "node:fs";
import { readFile, writeFile } from "node:fs/promises";
import { nullIfMissing, unavailable } from "../../base/errors.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { ProgramError, runProgram } from "../../base/process/run.ts";
import { listFabricPaths, TOOL_TIMEOUT_MS } from "../block/host.ts";
import { isKeyOf } from "./lock.ts";
import { invisibleError, type Lun, type LunOptions, retryOnLun } from "./lun.ts";

/** "Write exclusive, all registrants". This is also its bit in a namespace's capabilities. */
const RESERVATION_TYPE = 5;
/** With no path left, I/O fails after 20 s, which pauses the guests. By default, it would hang for 10 minutes, and then the device would vanish. */
const TIMEOUTS = { fast_io_fail_tmo: "20", ctrl_loss_tmo: "-1" };
const REPORT_BYTES = 2 ** 16;
const ENTRY_BYTES = 64;
/** Reservation Report, with 128-bit host IDs. `nvme resv-report` silently drops all but 63 entries. */
const REPORT = ["--opcode=0x0e", `--cdw10=${REPORT_BYTES / 4 - 1}`, "--cdw11=1", `--data-len=${REPORT_BYTES}`, "--read", "--raw-binary"];
const PTPL_STATE_OFFSET = 9;
const HOST_ID_HINT = "give each host its own /etc/nvme/hostid, connect to the SAN again, and restart the agent";

interface NvmeOptions extends LunOptions {
  /** Those of all other nodes that have ever used the LUN. */
  readSignatures(): Promise<{ nodeId: string; signature: string; isRemoved: boolean }[]>;
}

const readAttribute = async (dir: string, name: string): Promise<string> => (await readFile(`${dir}/${name}`, "utf8")).trim();
const isConflict = (error: unknown): boolean => error instanceof ProgramError && /reservation.conflict/i.test(error.stderr);
const isUnsupported = (error: unknown): boolean =>
  error instanceof ProgramError && /invalid.(?:field|(?:command.)?opcode)/i.test(error.stderr);

export class NvmeLun implements Lun {
  readonly path: string;
  readonly isConflict = isConflict;
  readonly isUnsupported = isUnsupported;
  /** The host ID under which this node was last seen registered. */
  signature = "";
  readonly #options: NvmeOptions;
  /** By file in sysfs: what it held before this process changed it. */
  readonly #hostTimeouts = new Map<string, string>();
  #settledReport: Buffer = Buffer.alloc(0);

  constructor(options: NvmeOptions) {
    this.path = `/dev/disk/by-id/nvme-${options.wwid}`;
    this.#options = options;
  }

  async locate(): Promise<string> {
    if (!existsSync(this.path)) throw invisibleError();
    const [path = ""] = await listFabricPaths(this.path);
    const refuse = (reason: string): Error => unavailable("pool-unavailable", `its LUN ${reason}`, "see `roost docs san`");
    if (!/c\d+n\d+$/.test(path)) throw refuse("is not connected over a fabric with native NVMe multipath");
    if ((await readAttribute(path, "queue/logical_block_size")) !== "512") throw refuse("does not have 512-byte sectors");
    if (((await this.#identify()).rescap & (1 << RESERVATION_TYPE)) === 0) throw refuse("does not support NVMe reservations");
    return this.path;
  }

  async disconnect(): Promise<void> {
    // A path that is gone has lost its settings anyway.
    for (const [file, value] of this.#hostTimeouts) await nullIfMissing(writeFile(file, value === "off" ? "-1" : value));
    this.#hostTimeouts.clear();
    if ((await listFabricPaths(this.path)).length > 0 && (await this.#readReport()).hostKey === this.#options.key) await this.unregister();
  }

  /** Also sets the timeouts, because a path may have been added. */
  async checkPaths(): ReturnType<Lun["checkPaths"]> {
    const paths = [];
    for (const path of await listFabricPaths(this.path)) {
      const isLive = (await readAttribute(path, "device/state")) === "live";
      // A path that is reconnecting would lose its old timeout without starting the new one.
      if (isLive) await this.#setTimeouts(`${path}/device`);
      const access = await nullIfMissing(readAttribute(path, "ana_state"));
      paths.push({ isActive: isLive && access !== "persistent-loss", isStandby: access === "inaccessible" });
    }
    return paths;
  }

  /** Most arrays announce a new size, and a scan interrupts I/O. */
  async rescan(): Promise<void> {
    const { nsze } = await this.#identify();
    for (const path of await listFabricPaths(this.path))
      if ((await readAttribute(path, "size")) !== String(nsze)) await writeFile(`${path}/device/rescan_controller`, "1");
  }

  async listKeys(): Promise<string[]> {
    const { report, isReserved, keys, hostId, hostKey } = await this.#readReport();
    // Linux's target drops an evicted key before its writes have ended. It does not answer this command until they have.
    if (isReserved && !report.equals(this.#settledReport)) await this.#acquire();
    this.#settledReport = report;
    // Under another host ID, this node's key has nothing to do with its writes.
    if (hostKey !== this.#options.key) return keys.filter((key) => key !== this.#options.key);
    this.signature = hostId;
    return keys;
  }

  /** The LUN admits a host ID, not a key. So registering would also readmit an evicted node that has the same ID. */
  async register(): Promise<void> {
    const { key } = this.#options;
    const persistence = ((await this.#identify()).rescap & 1) === 0 ? [] : ["--cptpl=3"];
    const { hostId, hostKey = key } = await this.#readReport();
    const others = await this.#options.readSignatures();
    const isTwinJoining = hostKey !== key && !others.some(({ nodeId }) => isKeyOf(nodeId, hostKey));
    if (isTwinJoining || others.some(({ signature, isRemoved }) => signature === hostId && !isRemoved))
      throw unavailable("pool-unavailable", "another node uses its LUN with the same NVMe host ID", HOST_ID_HINT);
    // That key's node has been removed, or has another host ID now.
    const action = hostKey === key ? ["--rrega=0"] : ["--rrega=2", `--crkey=0x${hostKey}`];
    await this.#send("resv-register", [...action, `--nrkey=0x${key}`, ...persistence], this.#options.wrapper);
  }

  async unregister(): Promise<void> {
    await this.#send("resv-register", ["--rrega=1", `--crkey=0x${this.#options.key}`], this.#options.wrapper);
  }

  async isPersistent(): Promise<boolean> {
    return (await this.#readReport()).report[PTPL_STATE_OFFSET] === 1;
  }

  async reserve(): Promise<void> {
    if ((await this.#readReport()).isReserved) return;
    await this.#acquire();
    if (!(await this.#readReport()).isReserved) throw unavailable("pool-unavailable", "its LUN cannot be reserved", "see `roost docs san`");
  }

  async preempt(key: string): Promise<void> {
    await this.#send("resv-acquire", ["--racqa=2", `--rtype=${RESERVATION_TYPE}`, `--crkey=0x${this.#options.key}`, `--prkey=0x${key}`]);
  }

  async #setTimeouts(controller: string): Promise<void> {
    for (const [name, seconds] of Object.entries(TIMEOUTS)) {
      const file = `${controller}/${name}`;
      if (!this.#hostTimeouts.has(file)) this.#hostTimeouts.set(file, await readAttribute(controller, name));
      await writeFile(file, seconds);
    }
  }

  /** Linux's target reports a conflict to all but the first node. */
  async #acquire(): Promise<void> {
    await this.#send("resv-acquire", [`--rtype=${RESERVATION_TYPE}`, `--crkey=0x${this.#options.key}`]).catch((error: unknown) => {
      if (!isConflict(error)) throw error;
    });
  }

  /** `hostKey` is the key that is registered under this host's ID. */
  async #readReport(): Promise<{ report: Buffer; isReserved: boolean; keys: string[]; hostId: string; hostKey: string | undefined }> {
    const paths = await listFabricPaths(this.path);
    const [hostId = "", ...otherIds] = new Set(await Promise.all(paths.map((path) => readAttribute(path, "device/hostid"))));
    if (otherIds.length > 0 || /^[0-]*$/.test(hostId))
      throw unavailable("pool-unavailable", "the paths to its LUN have no common NVMe host ID", HOST_ID_HINT);
    const report = await this.#send("io-passthru", [...REPORT, `--namespace-id=${await readAttribute(paths[0]!, "nsid")}`]);
    const entries = Array.from({ length: report.readUInt16LE(5) }, (_, i) => report.subarray((i + 1) * ENTRY_BYTES));
    // This throws if the report is truncated.
    const keys = entries.map((entry) => entry.readBigUInt64LE(8).toString(16).padStart(16, "0"));
    const hostKey = keys[entries.findIndex((entry) => entry.toString("hex", 16, 32) === hostId.replaceAll("-", ""))];
    return { report, isReserved: report[4] === RESERVATION_TYPE, keys: [...new Set(keys)], hostId, hostKey };
  }

  async #identify(): Promise<{ nsze: bigint; rescap: number }> {
    const data = await this.#send("id-ns", ["--raw-binary"]);
    return { nsze: data.readBigUInt64LE(0), rescap: data.readUInt8(31) };
  }

  #send(command: string, args: string[], wrapper: readonly string[] = []): Promise<Buffer> {
    const options = {
      privileges: PRIVILEGES.blockDevice,
      enter: wrapper,
      what: `nvme ${command}`,
      package: "nvme-cli",
      timeoutMs: TOOL_TIMEOUT_MS,
    };
    return retryOnLun(
      async () => {
        const chunks: Buffer[] = [];
        await runProgram("nvme", [command, this.path, ...args], { ...options, onData: (chunk) => void chunks.push(chunk) });
        return Buffer.concat(chunks);
      },
      (error) => isConflict(error) || isUnsupported(error),
    );
  }
}
