/**
 * Full Debian hosts, with systemd as PID 1 and libvirt from packages, for testing installation, boot, upgrade and shutdown. Needs root.
 * Only hosts with this machine's release can `install` packages, because it downloads them. Each host writes to its own overlay.
 */
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { closeSync, existsSync, openSync, readFileSync } from "node:fs";
import { copyFile, mkdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { updateLists } from "../packages.ts";
import { ensureDebianRoot, getMachineRelease, type RootOptions } from "./debian-root.ts";
import { freeSubnet, createPort, createSwitch, labNamespaces, networkNames, removeNetwork } from "./network.ts";
import type { Progress } from "./paths.ts";
import { readProcess } from "./processes.ts";
import { startReaper, stopReaper } from "./reaper.ts";
import { run, type RunOptions, type RunResult, tryRun } from "./run.ts";
import { AbortWaitError, waitFor } from "./wait.ts";

const INIT = join(import.meta.dirname, "debian-init.sh");
const LINE_MS = 300_000;

let listsUpdated: Promise<void> | undefined;

export class DebianHosts {
  readonly #base: string;
  readonly hosts: readonly DebianHost[];

  private constructor(base: string, hosts: readonly DebianHost[]) {
    this.#base = base;
    this.hosts = hosts;
  }

  /** Creates `h1`, `h2` and so on, powered off. They share /srv/shared. */
  static async make(base: string, count: number, progress: Progress, system?: RootOptions): Promise<DebianHosts> {
    const root = await ensureDebianRoot(system ?? { release: getMachineRelease() }, progress);
    const names = networkNames(base);
    const subnet = freeSubnet(base);
    await mkdir(join(base, "shared"), { recursive: true });
    startReaper("debian-hosts", base);
    await createSwitch(names, subnet);
    const hosts: DebianHost[] = [];
    for (let i = 1; i <= count; i++) {
      const host = new DebianHost({ name: `h${i}`, ip: `${subnet}.${i}`, root, folder: join(base, `h${i}`), netns: names.nodeNs(`h${i}`) });
      await createPort(names, host.name, host.ip);
      hosts.push(host);
    }
    return new DebianHosts(base, hosts);
  }

  /** Removes the processes, network and files of the hosts in `base`, which another process may have created. */
  static async removeAt(base: string): Promise<void> {
    const names = networkNames(base);
    const namespaces = await labNamespaces(names);
    await removeNetwork(names);
    for (const netns of namespaces) await removeCgroup(join(cgroup2(), netns));
    await rm(base, { recursive: true, force: true, maxRetries: 3 });
    stopReaper(base);
  }

  async remove(): Promise<void> {
    for (const host of this.hosts) await host.cutPower();
    await DebianHosts.removeAt(this.#base);
  }
}

interface HostPlace {
  name: string;
  ip: string;
  root: string;
  folder: string;
  netns: string;
}

export class DebianHost {
  readonly name: string;
  readonly ip: string;
  readonly #place: HostPlace;
  readonly #cgroup: string;
  /** The PID of its systemd as seen from this machine, or null while the host is off. */
  #pid: number | null = null;

  constructor(place: HostPlace) {
    this.name = place.name;
    this.ip = place.ip;
    this.#place = place;
    this.#cgroup = join(cgroup2(), place.netns);
  }

  /** Resolves when systemd has started what is enabled. */
  async boot(): Promise<void> {
    const { folder, name, netns, root } = this.#place;
    await mkdir(folder, { recursive: true });
    const log = openSync(join(folder, "init.log"), "a");
    // Avoid `ip netns exec`, which hides this machine's cgroups.
    const words = [`--net=/run/netns/${netns}`, "sh", INIT, root, folder, name, this.#cgroup];
    const outer = spawn("nsenter", words, { detached: true, stdio: ["ignore", log, log] });
    closeSync(log);
    outer.unref();
    this.#pid = await waitFor(
      `systemd on ${name}`,
      (saw) => {
        const said = readFileSync(join(folder, "init.log"), "utf8");
        if (outer.exitCode !== null) throw new AbortWaitError(said);
        saw(said);
        const [child] =
          outer.pid === undefined || !existsSync(`/proc/${outer.pid}`)
            ? []
            : readFileSync(`/proc/${outer.pid}/task/${outer.pid}/children`, "utf8").split(" ");
        const pid = Number(child);
        return pid > 0 && readProcess(pid)?.argv[0]?.endsWith("/systemd") === true ? pid : null;
      },
      20_000,
    );
    await waitFor(
      `${name} to come up`,
      async (saw) => {
        const { stdout } = await this.try(["systemctl", "is-system-running", "--wait"], { timeoutMs: 60_000 });
        saw(stdout);
        return /running|degraded/.test(stdout);
      },
      90_000,
    );
  }

  /** Runs a command as root on the host and returns its output. @throws CommandError */
  run(words: readonly string[], options?: RunOptions): Promise<string> {
    return run(this.#enter(words), options);
  }

  try(words: readonly string[], options?: RunOptions): Promise<RunResult> {
    return tryRun(this.#enter(words), options);
  }

  /** Starts a script on a terminal of its own, whose keyboard and screen are the standard input and output of the result. */
  openTerminal(script: string): ChildProcessWithoutNullStreams {
    const command = ["env", "SHELL=/bin/bash", "TERM=dumb", "script", "--quiet", "--return", "--command", script, "/dev/null"];
    // In a scope, it ends early in a shutdown, as a login does. The last phase would stop nsenter for good, and the host could not power off.
    const [program, ...words] = this.#enter(["systemd-run", "--scope", "--quiet", "--expand-environment=no", ...command]);
    return spawn(program!, words);
  }

  /** Runs a line in root's shell and returns its output. @throws CommandError */
  async type(line: string): Promise<string> {
    return (await this.run(["sh", "-c", line], { timeoutMs: LINE_MS })).trim();
  }

  /** Retries a line until it succeeds. */
  async until(line: string): Promise<void> {
    const succeeds = async (saw: (what: string) => void): Promise<boolean> => {
      const { code, stdout, stderr } = await this.try(["sh", "-c", line], { timeoutMs: LINE_MS });
      saw(stdout + stderr);
      return code === 0;
    };
    await waitFor(`${this.name}: ${line}`, succeeds, LINE_MS, { everyMs: 1_000 });
  }

  /** Installs Debian packages. The host cannot reach a mirror, so this machine downloads them. */
  async install(...packages: string[]): Promise<void> {
    // The host was built from the mirror's current lists, so older ones would ask for versions that conflict with what it has.
    await (listsUpdated ??= updateLists(() => {}));
    const folder = join(this.#place.folder, "apt");
    await mkdir(join(folder, "partial"), { recursive: true });
    await copyFile(this.path("/var/lib/dpkg/status"), join(folder, "status"));
    const options = [`Dir::State::status=${folder}/status`, `Dir::Cache::archives=${folder}`, "Dir::Cache::pkgcache="];
    const install = ["apt-get", "install", "--yes", "--no-install-recommends"];
    await run([...install, "--download-only", ...options.flatMap((one) => ["-o", one]), ...packages], { timeoutMs: LINE_MS });
    await run(["mv", folder, this.path("/tmp/packages")]);
    await this.type(`${install.join(" ")} /tmp/packages/*.deb && rm -r /tmp/packages`);
  }

  /** Translates a path on the host to one on this machine. Valid only while the host is on. */
  path(onHost: string): string {
    return `/proc/${this.#pid ?? 0}/root${onHost}`;
  }

  /** Shuts the host down gracefully, and resolves when it is off. */
  async shutDown(limitMs: number): Promise<void> {
    await this.try(["systemctl", "poweroff", "--no-wall"]);
    await this.waitForPowerOff(limitMs);
  }

  async waitForPowerOff(limitMs: number): Promise<void> {
    await waitFor(`${this.name} to power off`, () => !this.isOn(), limitMs);
    await this.cutPower();
  }

  async cutPower(): Promise<void> {
    if (this.isOn()) process.kill(this.#pid!, "SIGKILL");
    await waitFor(`${this.name}'s processes to exit`, () => !this.isOn(), 20_000);
    this.#pid = null;
    await removeCgroup(this.#cgroup);
  }

  isOn(): boolean {
    return this.#pid !== null && existsSync(`/proc/${this.#pid}/ns/pid`);
  }

  #enter(words: readonly string[]): string[] {
    if (this.#pid === null) throw new Error(`${this.name} is off`);
    const environment = [
      "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
      "HOME=/root",
      "LANG=C.UTF-8",
      "DEBIAN_FRONTEND=noninteractive",
      "ROOST_ACCELERATION=emulation",
    ];
    const into = ["--mount", "--uts", "--ipc", "--pid", "--cgroup", "--net", "--root", "--wd"];
    return ["nsenter", "--target", String(this.#pid), ...into, "env", "-i", ...environment, ...words];
  }
}

async function removeCgroup(path: string): Promise<void> {
  await tryRun(["find", path, "-depth", "-type", "d", "-exec", "rmdir", "{}", ";"]);
}

/** Finds the cgroup v2 mount that systemd needs. Some machines also mount cgroup v1. */
function cgroup2(): string {
  const [, path] = /^\S+ (\S+) cgroup2 /m.exec(readFileSync("/proc/mounts", "utf8")) ?? [];
  if (path === undefined) throw new Error("systemd requires a cgroup2 file system, but none is mounted on this machine");
  return path;
}
