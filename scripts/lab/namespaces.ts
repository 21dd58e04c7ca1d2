/** Nodes as namespaces of this machine, each with its own libvirtd and an init (init.pl) that is also its guardian. Needs root. */
import { spawn } from "node:child_process";
import { existsSync, openSync, closeSync, readFileSync } from "node:fs";
import { cp, mkdir, readdir, rename, rm, writeFile } from "node:fs/promises";
import { basename, join } from "node:path";
import type { CutDirection, LabBackend, LabNodeConfig, NetworkState } from "./backend.ts";
import { libvirtdConf, openToQemu, qemuConf } from "./libvirt-config.ts";
import * as network from "./network.ts";
import { CHECKOUT } from "./paths.ts";
import { isAlive, kill, listNamespaceProcesses, readProcess, type LabProcess } from "./processes.ts";
import { tryRun } from "./run.ts";
import { AbortWaitError, waitFor } from "./wait.ts";

/** libvirtd's cache of QEMU capabilities, which cuts a node's startup from five seconds to half a second. */
function getWarmCache({ root }: LabNodeConfig): string {
  return join(CHECKOUT, ".lab", root === undefined ? "libvirt-cache" : `libvirt-cache-${basename(root)}`);
}

const INIT = join(import.meta.dirname, "init.pl");

export class NamespaceBackend implements LabBackend {
  readonly kind = "namespaces";
  readonly #base: string;
  readonly #names: network.NetworkNames;
  readonly #subnet: string;

  constructor(base: string, subnet: string) {
    this.#base = base;
    this.#names = network.networkNames(base);
    this.#subnet = subnet;
  }

  async setUp(places: readonly LabNodeConfig[]): Promise<void> {
    await openToQemu(this.#base);
    await network.createSwitch(this.#names, this.#subnet);
    for (const place of places) {
      await network.createPort(this.#names, place.name, place.ip);
      const host = join(place.dir, "host");
      for (const folder of ["etc", "lib", "log", "cache"]) await mkdir(join(host, folder), { recursive: true });
      await writeFile(join(host, "etc", "libvirtd.conf"), libvirtdConf(place.index));
      await writeFile(join(host, "etc", "qemu.conf"), qemuConf());
    }
  }

  async powerOn(place: LabNodeConfig): Promise<void> {
    const cache = join(place.dir, "host", "cache");
    const warm = getWarmCache(place);
    const isWarm = existsSync(warm);
    if (isWarm) await cp(warm, cache, { recursive: true });
    const bootFile = join(place.dir, "boot");
    for (const file of [bootFile, join(place.dir, "init.pid"), join(place.dir, "power")]) await rm(file, { force: true });

    const log = openSync(join(place.dir, "log", "init.log"), "a");
    // Use `ip netns exec` in addition to unshare, because it also mounts the network namespace's /sys.
    const argv =
      `netns exec ${this.#names.nodeNs(place.name)} unshare --mount --uts --ipc --pid --fork --kill-child --propagation private perl`.split(
        " ",
      );
    argv.push(INIT, place.dir, place.name, place.root ?? "");
    const outer = spawn("ip", argv, { detached: true, stdio: ["ignore", log, log], cwd: "/", env: cleanEnvironment() });
    closeSync(log);
    outer.unref();
    let failed: Error | undefined;
    outer.on("error", (error) => (failed = error));

    const init = await waitFor(
      `${place.name}'s init`,
      (saw) => {
        if (failed !== undefined) throw new AbortWaitError(failed.message);
        if (outer.exitCode !== null)
          throw new AbortWaitError(`it exited with code ${outer.exitCode}:\n${tail(join(place.dir, "log", "init.log"))}`);
        const child = outer.pid === undefined ? null : onlyChild(outer.pid);
        saw(`the launcher ${outer.pid} ${child === null ? "without a child" : `with child ${child.argv.join(" ")}`}`);
        return existsSync(bootFile) ? child : null;
      },
      20_000,
    );
    await writeFile(join(place.dir, "init.pid"), `${init.pid} ${init.startTicks}\n`);
    await this.#libvirtReady(place, 60_000);
    if (!isWarm) await keepWarm(cache, warm);
  }

  async #libvirtReady(place: LabNodeConfig, timeoutMs: number): Promise<void> {
    let seenMs = performance.now();
    await waitFor(
      `libvirtd on ${place.name}`,
      async (saw) => {
        const now = this.processes(place);
        if (now.some((one) => one.kind === "libvirtd")) seenMs = performance.now();
        // Between fork and exec it does not look like libvirtd yet.
        else if (now.length === 0 || performance.now() - seenMs > 2_000) {
          const logs = [
            join(place.dir, "log", "init.log"),
            join(place.dir, "log", "libvirtd.out"),
            join(place.dir, "host", "log", "libvirtd.log"),
          ];
          throw new AbortWaitError(`it has exited\n${logs.map(tail).join("\n")}`);
        }
        const answer = await tryRun(this.inside(place, ["virsh", "-c", "qemu:///system", "version"]), { timeoutMs: 40_000 });
        saw(`${answer.stderr.trim()}\n${tail(join(place.dir, "log", "libvirtd.out"))}`);
        return answer.code === 0;
      },
      timeoutMs,
      { everyMs: 100 },
    );
  }

  async powerOff(place: LabNodeConfig): Promise<void> {
    const init = initOf(place);
    if (init === null) return;
    const all = listNamespaceProcesses(init.pid);
    kill(init.pid);
    await waitFor(
      `${place.name}'s processes to exit`,
      (saw) => {
        const left = all.filter((process) => isAlive(process.pid, process.startTicks));
        saw(left.map((process) => `${process.pid} ${process.argv.join(" ")}`));
        return left.length === 0;
      },
      10_000,
      { everyMs: 10 },
    );
    await writeFile(join(place.dir, "power"), "off: by command\n");
  }

  isOn(place: LabNodeConfig): boolean {
    return initOf(place) !== null;
  }

  processes(place: LabNodeConfig): LabProcess[] {
    const init = initOf(place);
    return init === null ? [] : listNamespaceProcesses(init.pid);
  }

  inside(place: LabNodeConfig, argv: readonly string[]): string[] {
    const init = initOf(place);
    if (init === null)
      throw new Error(`${place.name} is off (${powerNote(place)}); power it on with \`npm run lab -- start ${place.name}\``);
    return ["nsenter", "-t", String(init.pid), "-m", "-u", "-i", "-n", "-p", "--", ...argv];
  }

  async start(place: LabNodeConfig, what: "agent" | "libvirtd"): Promise<void> {
    const init = initOf(place);
    if (init === null) throw new Error(`${place.name} is off (${powerNote(place)})`);
    process.kill(init.pid, what === "agent" ? "SIGUSR1" : "SIGUSR2");
    await waitFor(`${what} on ${place.name}`, () => this.processes(place).some((one) => one.kind === what), 10_000);
    if (what === "libvirtd") await this.#libvirtReady(place, 30_000);
  }

  cut(place: LabNodeConfig, direction: CutDirection): Promise<void> {
    return network.cutPort(this.#names, place.name, direction);
  }

  heal(place: LabNodeConfig): Promise<void> {
    return network.healPort(this.#names, place.name);
  }

  network(place: LabNodeConfig): Promise<NetworkState> {
    return network.portState(this.#names, place.name);
  }

  async tearDown(places: readonly LabNodeConfig[]): Promise<void> {
    for (const place of places) if (this.isOn(place)) await this.powerOff(place);
    await network.removeNetwork(this.#names);
  }
}

/** Returns why this process cannot create namespaces and networks, or null if it can. */
export async function checkNamespaces(): Promise<string | null> {
  if (process.getuid?.() !== 0) return "not running as root";
  for (const tool of ["ip", "unshare", "nsenter", "perl", "virsh", "/usr/sbin/libvirtd"]) {
    const found = await tryRun(["sh", "-c", `command -v ${tool}`]);
    if (found.code !== 0) return `${tool} is not installed (run \`node scripts/packages.ts\` to install it)`;
  }
  const probe = await tryRun(["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "mount", "-t", "proc", "proc", "/proc"]);
  return probe.code === 0 ? null : `this machine does not allow namespaces: ${probe.stderr.trim()}`;
}

/** The node's init as recorded at power-on, if it is still running. */
function initOf(place: LabNodeConfig): { pid: number; startTicks: number } | null {
  let text: string;
  try {
    text = readFileSync(join(place.dir, "init.pid"), "utf8");
  } catch {
    return null;
  }
  const [pid, startTicks] = text.split(" ").map(Number);
  if (pid === undefined || startTicks === undefined) return null;
  return isAlive(pid, startTicks) ? { pid, startTicks } : null;
}

/** `unshare --fork` has one child: the first process of the new pid namespace. */
function onlyChild(parentPid: number): LabProcess | null {
  const pid = Number(readFileSync(`/proc/${parentPid}/task/${parentPid}/children`, "utf8").trim().split(" ")[0]);
  return pid > 0 ? readProcess(pid) : null;
}

/** Describes why the node is off. */
export function powerNote(place: LabNodeConfig): string {
  try {
    return readFileSync(join(place.dir, "power"), "utf8").trim();
  } catch {
    return "off: init exited";
  }
}

/** Saves the first libvirtd's capability cache for later ones. It is renamed into place, because labs may start concurrently. */
async function keepWarm(cache: string, warm: string): Promise<void> {
  if (existsSync(warm) || (await readdir(cache)).length === 0) return;
  const made = `${warm}.${process.pid}`;
  await mkdir(join(CHECKOUT, ".lab"), { recursive: true });
  await cp(cache, made, { recursive: true });
  await rename(made, warm).catch(() => rm(made, { recursive: true, force: true }));
}

/** Keeps the calling shell's environment from leaking into the nodes. */
function cleanEnvironment(): Record<string, string> {
  return { PATH: "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", LANG: "C.UTF-8", HOME: "/root", TERM: "dumb" };
}

function tail(path: string): string {
  try {
    return readFileSync(path, "utf8").split("\n").slice(-8).join("\n");
  } catch {
    return "";
  }
}
