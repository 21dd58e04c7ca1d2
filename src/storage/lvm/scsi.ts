/** A SCSI LUN that this host reaches through multipath, over iSCSI, Fibre Channel or SAS. */
import { existsSync } from "node:fs";
import { readdir, readFile, realpath, rm } from "node:fs/promises";
import { basename } from "node:path";
import { deferAsync } from "../../base/defer.ts";
import { nullIfMissing, unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { ProgramError, runProgram } from "../../base/process/run.ts";
import { runHostTool, TOOL_TIMEOUT_MS, updateHostFile } from "../block/host.ts";
import { invisibleError, type Lun, type LunOptions, retryOnLun } from "./lun.ts";

/** "Write exclusive, all registrants": it lasts as long as any node is registered. */
const RESERVATION_TYPE = "--prout-type=7";
/** Exit codes of sg3_utils. */
const isConflict = (error: unknown): boolean => error instanceof ProgramError && error.exit === 24;
const isUnsupported = (error: unknown): boolean => error instanceof ProgramError && (error.exit === 5 || error.exit === 9);
/** With no path left, I/O is queued for this many checks, 5 s apart. Then it fails, which pauses the guests. */
const NO_PATH_RETRIES = 4;

const ADDED_NOTE = "# roost has also added this LUN to /etc/multipath/wwids.\n";

const RUN_OPTIONS = { privileges: PRIVILEGES.blockDevice, timeoutMs: TOOL_TIMEOUT_MS };

const multipathd = (...args: string[]): Promise<string> => runHostTool("multipath-tools", "multipathd", ...args);

export class ScsiLun implements Lun {
  readonly path: string;
  readonly isConflict = isConflict;
  readonly isUnsupported = isUnsupported;
  readonly #wwid: string;
  readonly #key: string;
  readonly #wrapper: readonly string[];
  readonly #configPath: string;
  #isConfigured = false;

  constructor({ wwid, key, wrapper }: LunOptions) {
    this.path = `/dev/disk/by-id/dm-uuid-mpath-${wwid}`;
    this.#wwid = wwid;
    this.#key = key;
    this.#wrapper = wrapper;
    this.#configPath = `/etc/multipath/conf.d/roost-${wwid}.conf`;
  }

  async locate(): Promise<string> {
    const path = this.#findPath();
    if (path === undefined) throw invisibleError();
    return path;
  }

  /** With the key in its configuration, multipathd registers a path that returns, unless the key has been removed from the LUN. */
  async connect(): Promise<void> {
    const settings = [`wwid "${this.#wwid}"`, `reservation_key 0x${this.#key}:aptpl`, `no_path_retry ${NO_PATH_RETRIES}`];
    const before = await nullIfMissing(readFile(this.#configPath, "utf8"));
    const note = (before?.includes(ADDED_NOTE) ?? !existsSync(this.path)) ? ADDED_NOTE : "";
    await updateHostFile(this.#configPath, `${note}multipaths {\n  multipath {\n    ${settings.join("\n    ")}\n  }\n}\n`);
    if (this.#isConfigured && existsSync(this.path)) return;
    await runHostTool("multipath-tools", "multipath", "-a", this.#wwid);
    await multipathd("reconfigure");
    this.#isConfigured = true;
    if (!existsSync(this.path))
      throw unavailable("pool-unavailable", `LUN ${this.#wwid} has no multipath device yet`, "if this lasts, check `multipath -v3`");
  }

  async disconnect(): Promise<void> {
    const config = await nullIfMissing(readFile(this.#configPath, "utf8"));
    if (config === null) return;
    // The settings go even if the LUN is unreachable. But they go last, because unregistering needs them.
    await using _ = deferAsync(async () => {
      if (config.includes(ADDED_NOTE)) await runHostTool("multipath-tools", "multipath", "-w", this.#wwid);
      await rm(this.#configPath);
      this.#isConfigured = false;
      await multipathd("reconfigure");
    });
    if (existsSync(this.path) && (await this.listKeys()).includes(this.#key)) await this.unregister();
  }

  async checkPaths(): Promise<{ name: string; isActive: boolean }[]> {
    const rows = (await multipathd("show", "paths", "raw", "format", "%w %d %t")).split("\n").map((line) => line.split(" "));
    return rows.flatMap(([wwid, name = "", state]) => (wwid === this.#wwid ? { name, isActive: state === "active" } : []));
  }

  async rescan(): Promise<void> {
    const map = basename(await realpath(this.path));
    const sizes = new Set([await readFile(`/sys/block/${map}/size`, "utf8")]);
    for (const path of await readdir(`/sys/block/${map}/slaves`)) {
      await runProgram("tee", [`/sys/block/${path}/device/rescan`], { ...RUN_OPTIONS, input: "1" });
      sizes.add(await readFile(`/sys/block/${path}/size`, "utf8"));
    }
    if (sizes.size > 1) await multipathd("resize", "map", map);
  }

  async listKeys(): Promise<string[]> {
    const keys = [...(await this.#persist("--in", "--read-keys")).matchAll(/^\s+0x(\w+)$/gm)];
    return [...new Set(keys.map(([, key = ""]) => key.padStart(16, "0")))];
  }

  /** With APTPL, the LUN keeps its registrations when it loses power. */
  register(): Promise<void> {
    return this.#register(`--param-sark=0x${this.#key}`, "--register-ignore", "--param-aptpl");
  }

  unregister(): Promise<void> {
    return this.#register(`--param-rk=0x${this.#key}`, "--register", "--param-aptpl");
  }

  async reserve(): Promise<void> {
    if (!/type: Write Exclusive, all registrants/.test(await this.#persist("--in", "--read-reservation")))
      await this.#persist("--out", "--reserve", `--param-rk=${this.#key}`, RESERVATION_TYPE);
  }

  async preempt(key: string): Promise<void> {
    await this.#persist("--out", "--preempt-abort", `--param-rk=${this.#key}`, `--param-sark=${key}`, RESERVATION_TYPE);
  }

  /** Some arrays accept a registration with APTPL, and ignore that part. */
  async isPersistent(): Promise<boolean> {
    const report = await this.#persist("--in", "--report-capabilities").catch((error: unknown) => {
      if (!isUnsupported(error)) throw error;
      return "";
    });
    return report.includes("(PTPL_A): 1");
  }

  async #register(...args: string[]): Promise<void> {
    // A pending event would fail the command on its path.
    for (const { name, isActive } of await this.checkPaths())
      if (isActive) await settled(runHostTool("sg3-utils", "sg_turs", "--number=4", `/dev/${name}`));
    await runProgram("mpathpersist", ["--out", ...args, this.path], {
      ...RUN_OPTIONS,
      enter: this.#wrapper,
      what: "registering with the LUN",
    });
  }

  /** Until `connect`, the host may have only the single paths. */
  #findPath(): string | undefined {
    return [this.path, `/dev/disk/by-id/scsi-${this.#wwid}`].find((path) => existsSync(path));
  }

  #persist(...args: string[]): Promise<string> {
    const send = (): Promise<string> => runHostTool("sg3-utils", "sg_persist", "--no-inquiry", ...args, this.#findPath() ?? this.path);
    return retryOnLun(send, (error) => isConflict(error) || isUnsupported(error));
  }
}
