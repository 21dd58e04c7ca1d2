/** The programs that the product runs. Each is a process of its own that takes time, holds image locks, and can be killed halfway. */
import { createHash } from "node:crypto";
import { basename } from "node:path";
import { parseArgs } from "node:util";
import { asRoostError } from "../../../../src/base/errors.ts";
import * as real from "../../../../src/base/process/run.ts";
import { roundUp } from "../../../../src/storage/block/raw-device.ts";
import type { Binary } from "../../simulated/releases.ts";
import { isListening, requireListener } from "../connection.ts";
import { blkdiscard, dmsetup } from "../device-mapper.ts";
import type { Inode } from "../filesystem.ts";
import { BLOCK_BYTES, Image, openNbd, openNbdUri, type ReadableDisk, readBlocks } from "../image.ts";
import { currentProcess, takeTime } from "../kernel.ts";
import { access, getInode } from "../node/fs.ts";

/** Returns its standard output. */
type Program = (args: string[], input: string) => Promise<string | void>;

interface Blockdev {
  driver: string;
  file: { driver: string; filename: string; server: { path: string }; export: string; file?: { filename: string } };
  backing?: Blockdev | null;
}

class Exit extends Error {
  readonly code: number;

  constructor(code: number, message: string) {
    super(message);
    this.code = code;
  }
}

/** The files that each confined program was given. */
const jails = new WeakMap<object, readonly string[]>();

/** In a real jail, any other file is missing. */
function requireInJail(path: string): void {
  const process = currentProcess();
  if (jails.get(process)?.some((given) => path === given || path.startsWith(`${given}/`)) === false)
    process.simulation.observer.onLog(process, "error", "fatal", { error: `${process.name} opened ${path}, which is not in its jail` });
}

function open(path: string): Promise<Inode> {
  requireInJail(path);
  return access(path, () => getInode(path).open(currentProcess()));
}

async function openImage(name: string, format: string, mode: "read" | "write" | null): Promise<Image> {
  const blockdev = name.startsWith("json:") ? (JSON.parse(name.slice(5)) as Blockdev) : null;
  const image = new Image(await open(blockdev?.file.file?.filename ?? blockdev?.file.filename ?? name), blockdev?.driver ?? format);
  return mode === null ? image : image.lock(currentProcess(), mode);
}

async function openSource(name: string, format = "raw"): Promise<ReadableDisk> {
  const file = name.startsWith("json:") ? (JSON.parse(name.slice(5)) as Blockdev).file : null;
  return file?.driver === "nbd" ? openNbd(file.server.path, file.export) : await openImage(name, format, "read");
}

/** Most copies are quick, but some are slow enough for users and faults to get in between. */
function takeCopyTime(): Promise<void> {
  return takeTime(currentProcess().simulation.random.below(3) === 0 ? 2_000 : 20);
}

async function copyBlocks(source: ReadableDisk, target: Image, blocks: readonly number[]): Promise<void> {
  for (const block of blocks) {
    await takeCopyTime();
    const word = await source.read(block);
    await access(target.inode, () => target.write(block, word));
  }
}

function parseOptions(args: string[]): { options: Record<string, string | undefined>; operands: string[] } {
  const withValue = Object.fromEntries(["f", "F", "O", "b", "t", "c"].map((name) => [name, { type: "string", short: name } as const]));
  const { values, positionals } = parseArgs({ args, options: withValue, strict: false });
  return { options: values as Record<string, string | undefined>, operands: positionals };
}

/** Beyond these blocks, merging takes time only for changes. Block by block, the holes of a disk of the default size would take hours. */
const TIMED_BLOCKS = 32;

const QEMU_IMG: Readonly<Record<string, (options: Record<string, string | undefined>, ...operands: string[]) => Promise<string | void>>> = {
  create: async ({ f, b }, path, size) =>
    void Image.create(await createFile(path), f!, size === undefined ? openNbdUri(b!).sizeBytes : Number(size), b),

  async convert({ f, O, n, "target-is-zero": isTargetZero }, from, to) {
    const source = await openSource(from, f);
    const target = n === undefined ? Image.create(await createFile(to), O!, source.sizeBytes) : await openImage(to, O!, "write");
    const stale = isTargetZero === undefined ? target.blocks.keys() : [];
    await copyBlocks(source, target.lock(currentProcess(), "write"), [...new Set([...(await source.list())!, ...stale])]);
  },

  async resize({ f }, path, size) {
    const image = await openImage(path, f!, "write");
    if (f === "qcow2" && Object.values(image.metadata.bitmaps).some(({ inUse }) => inUse)) throw new Error("Bitmap is inconsistent");
    image.resize(Number(size));
  },

  async measure({ O }, name) {
    const source = await openSource(name);
    return JSON.stringify({ required: O === "raw" ? roundUp(source.sizeBytes, 512) : (await source.list())!.length * BLOCK_BYTES });
  },

  async compare(_, ...names) {
    const a = await readBlocks(await openSource(names[0]!));
    const b = await readBlocks(await openSource(names[1]!));
    const differing = [...a.keys(), ...b.keys()].find((block) => a.get(block) !== b.get(block));
    if (differing !== undefined) throw new Exit(1, `Content mismatch at offset ${differing * BLOCK_BYTES}!`);
  },

  async info({ f }, path) {
    const image = await openImage(path, f!, null);
    if (image.format === "raw") return JSON.stringify({ "virtual-size": image.sizeBytes });
    const { metadata } = image;
    const bitmaps = Object.entries(metadata.bitmaps).map(([name, { inUse }]) => ({ name, flags: inUse ? ["in-use", "auto"] : ["auto"] }));
    return JSON.stringify({ "virtual-size": image.sizeBytes, "format-specific": { data: { compat: "1.1", bitmaps } } });
  },

  async bitmap({ f, add }, path, name) {
    (await openImage(path, f!, "write")).update(({ bitmaps }) => {
      if (add === undefined) delete bitmaps[name];
      else bitmaps[name] = { changed: [], inUse: false };
    });
  },

  async rebase({ f, F, b, u }, path) {
    const image = await openImage(path, f!, "write");
    if (u === undefined) {
      const old = await readBlocks(image);
      const next = b === "" ? new Map() : await readBlocks(await openSource(b!, F));
      const differing = [...new Set([...old.keys(), ...next.keys()])].filter((block) => old.get(block) !== next.get(block));
      await copyBlocks(image, image, differing);
    }
    image.update((metadata) => (metadata.backing = b!));
  },

  async commit(_, name) {
    const top = await openImage(name, "", "read");
    const base = await openImage(`json:${JSON.stringify((JSON.parse(name.slice(5)) as Blockdev).backing)}`, "", "write");
    if (top.sizeBytes > base.sizeBytes) base.resize(top.sizeBytes);
    const present = base.blocks;
    const changed = [...top.blocks].flatMap(([block, word]) => (block < TIMED_BLOCKS || word !== (present.get(block) ?? "") ? block : []));
    await copyBlocks(top, base, changed);
  },

  check: async ({ f }, path) => void (await openImage(path, f!, "read")).blocks,
  map: async () => "[]",
};

const PROGRAMS: Readonly<Record<string, Program>> = {
  "qemu-img"([command = "", ...args]) {
    const { options, operands } = parseOptions(args);
    return QEMU_IMG[command]!(options, ...operands);
  },

  async "qemu-io"(args, input) {
    const { options, operands } = parseOptions(args);
    const [name = ""] = operands;
    if (options["c"] === "length") return void (await openImage(name.split("filename=")[1]!, "raw", "r" in options ? "read" : "write"));
    const image = await openImage(name, options["f"]!, "write");
    for (const [, command, offset, length] of input.matchAll(/^(read|write) [-a-z ]+(\d+) (\d+)$/gm)) {
      const blocks = Array.from({ length: Math.ceil(Number(length) / BLOCK_BYTES) }, (_, i) => Number(offset) / BLOCK_BYTES + i);
      if (command === "read") await copyBlocks(image, image, blocks);
      else for (const block of blocks) image.write(block, "");
    }
  },

  true: async () => "",

  async cp(args) {
    const source = await open(args.at(-2)!);
    const target = await open(args.at(-1)!);
    const sharesBlocks = source.filesystem === target.filesystem && target.filesystem.hasReflink;
    if (!sharesBlocks && args.includes("--reflink=always")) throw new Error("Operation not supported");
    if (!sharesBlocks) await takeCopyTime();
    await access(target, () => target.copyFrom(source));
  },

  /** Only curl's pipeline into a file, and only for files on other nodes. There is no internet. */
  async bash([, , , script = "", output = "", ...args]) {
    if (!script.includes("curl")) throw new Exit(127, "bash: command not found");
    const readOption = (name: string): string => args[args.indexOf(name) + 1]!;
    if (!args.includes("--unix-socket")) throw new Exit(6, "curl: (6) Could not resolve host");
    await takeCopyTime();
    if (!isListening(readOption("--unix-socket"))) throw new Exit(7, "curl: (7) Failed to connect");
    const source = requireListener(readOption("--unix-socket")).service as Inode;
    (await open(output)).copyFrom(source);
    return `HTTP/1.1 200 OK\r\netag: "file"\r\ncontent-length: ${source.size}\r\n\r\n`;
  },

  curl: () => Promise.reject(new Exit(6, "curl: (6) Could not resolve host")),

  sha256sum: async (args) =>
    `${createHash("sha256")
      .update((await open(args.at(-1)!)).read())
      .digest("hex")}  -`,
  mkswap: async (args) => (await open(args.at(-1)!)).write(0, Buffer.from("swap")),
  /** Each TPM has its own keys. */
  async swtpm_setup(args) {
    const keys = currentProcess().simulation.random.hex(4);
    (await open(args.find((arg) => arg.startsWith("file://"))!.slice(7))).write(0, Buffer.from(keys.padEnd(4_096, "\0")));
  },

  /** A fence agent. Its option `plug` names the machine. */
  async fence_simulated(_args, input) {
    const readOption = (name: string): string | undefined => new RegExp(`^${name}=(.*)$`, "m").exec(input)?.[1];
    if (readOption("action") === "metadata")
      return '<resource-agent><parameters><parameter name="plug"/></parameters><actions><action name="off"/></actions></resource-agent>';
    const machine = currentProcess().simulation.machines.find(({ name }) => name === readOption("plug"));
    if (machine === undefined) throw new Exit(1, "Failed: no such plug");
    if (readOption("action") === "off") machine.powerOff();
    if (readOption("action") === "status" && !machine.isOn) throw new Exit(2, "Status: OFF");
  },

  /** Runs a host's update hook. */
  flock: () => takeCopyTime(),
  /** A host's reboot hook. */
  async reboot() {
    const { machine, simulation } = currentProcess();
    if (machine.find("qemu") !== undefined)
      simulation.observer.onLog(currentProcess(), "error", "fatal", { error: "rebooting under a guest" });
    simulation.queue.after(100, () => machine.reboot());
  },

  async poweroff() {
    const { machine, simulation } = currentProcess();
    if (machine.find("qemu") !== undefined)
      simulation.observer.onLog(currentProcess(), "error", "fatal", { error: "powering off under a guest" });
    simulation.queue.after(100, () => machine.powerOff());
  },

  sync: async (args) => void (await open(args.at(-1)!)),
  blkdiscard,
  dmsetup,
  dd: async () => {},
};

/** `roost version`, from any of its binaries (simulated/releases.ts). */
async function reportVersion(path: string): Promise<string> {
  const { version, kind, level } = JSON.parse(getInode(path).read().toString()) as Binary;
  const process = currentProcess();
  if (kind === "forged") process.simulation.observer.onLog(process, "error", "fatal", { error: "a forged binary was run" });
  return JSON.stringify({ version, commit: "simulated", level });
}

function createFile(path: string): Promise<Inode> {
  requireInJail(path);
  const { mounts } = currentProcess().machine;
  return access(path, () => mounts.find(path) ?? mounts.create(path, "file"));
}

export const runProgram: typeof real.runProgram = async (name, args, options) => {
  const { what = name, signal, timeoutMs, okExitCodes = [0], input = "" } = options;
  const program = args.join(" ") === "version -o json" ? () => reportVersion(name) : PROGRAMS[basename(name)];
  if (program === undefined) throw real.notInstalledError(name, options, null);
  signal?.throwIfAborted();
  const parent = currentProcess();
  const child = currentProcess().spawn(name);
  if (options.privileges?.unconfined === undefined) jails.set(child, Object.values(options.files ?? {}).flat());
  const kill = (): void => child.exit();
  let isLate = false;
  const cancelTimeout = timeoutMs === undefined ? null : parent.after(timeoutMs, () => ((isLate = true), kill()));
  signal?.addEventListener("abort", kill);
  try {
    const stdout = (await child.call(() => takeTime(5).then(() => program([...args], input as string)))) ?? "";
    options.onOutput?.(stdout);
    return { code: 0, stdout, stderr: "" };
  } catch (error) {
    signal?.throwIfAborted();
    if (isLate) throw new real.ProgramError({ kind: "timeout", what, afterMs: timeoutMs! }, { exit: null, stderr: "" });
    if (error instanceof TypeError) parent.simulation.observer.onUnsimulated(`${name} ${args.join(" ")}: ${error.stack}`);
    const { message } = asRoostError(error);
    if (error instanceof Exit && okExitCodes.includes(error.code)) return { code: error.code, stdout: message, stderr: "" };
    // The product looks for the messages of strerror(3).
    const stderr = message.replace(/^E[A-Z]+: (.)/, (_, first: string) => first.toUpperCase()).replace("I/o error", "Input/output error");
    throw new real.ProgramError(
      { kind: "unavailable", code: "program-failed", reason: `${what} failed: ${stderr}` },
      { exit: error instanceof Exit ? error.code : 1, stderr },
    );
  } finally {
    signal?.removeEventListener("abort", kill);
    cancelTimeout?.();
    kill();
  }
};
