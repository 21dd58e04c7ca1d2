/** An emulated machine that executes commands from its serial console (init.sh). */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";

export interface MachineOptions {
  name: string;
  kernelPath: string;
  initrdPath: string;
  cmdline: string;
  memoryMib: number;
  /** Xen as an uncompressed ELF file. The kernel then runs as its dom0. */
  xen?: { path: string; cmdline: string };
  /** QEMU's `-cpu`. Default: Nehalem. */
  cpu?: string;
  /** A raw or `.qcow2` image, which is /dev/vda in the machine. */
  diskPath?: string;
  /** The UDP ports on this host that link two machines into one network, or a tap device in a network namespace. `own` is in its MAC address. */
  network?: { own: number; other: number } | { own: number; tap: string; netns: string };
  /** Drives the clock by instruction count and skips idle time, so that measurements do not depend on this host's load. */
  ownTime?: boolean;
  /** Further arguments for QEMU, such as an IOMMU. They come before the disk. */
  hardware?: readonly string[];
}

/** An emulated boot has taken two minutes on a busy host. */
const BOOT_LIMIT_MS = 600_000;
const COMMAND_LIMIT_MS = 600_000;
const LOOK_MS = 20;

export class Machine {
  readonly #name: string;
  readonly #process: ChildProcess;
  #said = "";
  #commands = 0;

  private constructor(name: string, process: ChildProcess) {
    this.#name = name;
    this.#process = process;
    process.stdout?.on("data", (bytes: Buffer) => (this.#said += bytes.toString("latin1")));
  }

  static async boot(options: MachineOptions): Promise<Machine> {
    const net = options.network === undefined ? ["-nic", "none"] : networkCard(options.network);
    const format = options.diskPath?.endsWith(".qcow2") === true ? "qcow2" : "raw";
    const disk = options.diskPath === undefined ? [] : ["-drive", `file=${options.diskPath},format=${format},if=virtio,cache=unsafe`];
    const clock = options.ownTime === true ? ["-icount", "shift=0,sleep=off"] : [];
    const memory = ["-m", String(options.memoryMib), ...(options.hardware ?? [])];
    const enter =
      options.network !== undefined && "netns" in options.network ? ["nsenter", `--net=/run/netns/${options.network.netns}`] : [];
    const qemu = ["qemu-system-x86_64", "-accel", "tcg", "-cpu", options.cpu ?? "Nehalem", "-nographic", "-no-reboot"];
    const words = [...enter, ...qemu, ...memory, ...bootArguments(options), ...net, ...disk, ...clock];
    // QEMU ends with this process, even if that is killed.
    const process = spawn("setpriv", ["--pdeathsig", "KILL", ...words], { stdio: ["pipe", "pipe", "inherit"] });
    const machine = new Machine(options.name, process);
    try {
      await machine.#hear(/machine is up/, 0, BOOT_LIMIT_MS);
      return machine;
    } catch (error) {
      await machine.reset();
      throw error;
    }
  }

  /** Runs shell commands and returns their output, ignoring the exit code. */
  async run(command: string): Promise<string> {
    const mark = `end of ${++this.#commands}`;
    const from = this.#said.length;
    // Quote the words, so that the echoed input is not mistaken for the end marker.
    this.#process.stdin?.write(`${command}\necho "end" "of" ${this.#commands}\n`);
    const at = await this.#hear(new RegExp(`${mark}\\r?\\n`), from, COMMAND_LIMIT_MS);
    return this.#said.slice(from, at).replaceAll("\r", "").trim();
  }

  /** Like `run`, for one line, but throws unless it succeeds. */
  async must(line: string): Promise<string> {
    const output = await this.run(`${line} && echo succeeded`);
    if (!output.endsWith("succeeded")) throw new Error(`on ${this.#name}: ${line}\n${output}`);
    return output.slice(0, -"succeeded".length).trim();
  }

  /** False once the machine has reset itself or was reset, because it does not boot again. */
  get isOn(): boolean {
    return this.#process.exitCode === null && this.#process.signalCode === null;
  }

  /** Everything on its serial console. */
  get output(): string {
    return this.#said;
  }

  /** Resets the machine as a guardian would, discarding anything that its kernel has not yet sent. */
  async reset(): Promise<void> {
    if (!this.isOn) return;
    const ended = once(this.#process, "exit");
    this.#process.kill("SIGKILL");
    await ended;
  }

  /** Freezes the whole machine, including its kernel. */
  stop(): void {
    this.#process.kill("SIGSTOP");
  }

  resume(): void {
    this.#process.kill("SIGCONT");
  }

  async #hear(what: RegExp, from: number, limitMs: number): Promise<number> {
    const endMs = performance.now() + limitMs;
    for (;;) {
      const found = what.exec(this.#said.slice(from));
      if (found !== null) return from + found.index;
      if (performance.now() > endMs || !this.isOn)
        throw new Error(`${this.#name} did not print ${what.source}; its last output was:\n${this.#said.slice(-2_000)}`);
      await new Promise((resolve) => setTimeout(resolve, LOOK_MS));
    }
  }
}

function bootArguments({ kernelPath, initrdPath, cmdline: own, xen }: MachineOptions): string[] {
  const cmdline = `console=ttyS0 quiet panic=-1 no_timer_check ${own}`;
  if (xen === undefined) return ["-kernel", kernelPath, "-initrd", initrdPath, "-append", cmdline];
  // With Multiboot, `-initrd` lists the modules, each with its arguments.
  return ["-kernel", xen.path, "-initrd", `${kernelPath} ${cmdline},${initrdPath}`, "-append", xen.cmdline];
}

function networkCard(network: NonNullable<MachineOptions["network"]>): string[] {
  const { own } = network;
  const mac = `52:54:00:00:${(own >> 8).toString(16).padStart(2, "0")}:${(own & 255).toString(16).padStart(2, "0")}`;
  const backend =
    "tap" in network
      ? `tap,ifname=${network.tap},script=no,downscript=no`
      : `socket,udp=127.0.0.1:${network.other},localaddr=127.0.0.1:${own}`;
  return ["-netdev", `${backend},id=net`, "-device", `virtio-net-pci,netdev=net,mac=${mac}`];
}
