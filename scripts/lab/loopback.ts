/**
 * Runs nodes as plain processes on loopback ports, for users who cannot create namespaces. VMs are simulated, and network faults are not
 * supported. The nodes have no guardian, so their claims never expire.
 */
import { spawn } from "node:child_process";
import { closeSync, existsSync, openSync, readFileSync } from "node:fs";
import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { RoostError } from "../../src/base/errors.ts";
import type { LabBackend, LabNodeConfig, NetworkState } from "./backend.ts";
import { listDirProcesses, type LabProcess } from "./processes.ts";
import { AbortWaitError, waitFor } from "./wait.ts";

export class LoopbackBackend implements LabBackend {
  readonly kind = "loopback";

  async setUp(): Promise<void> {}

  async powerOn(place: LabNodeConfig): Promise<void> {
    await writeFile(join(place.dir, "on"), "");
    if (existsSync(join(place.dir, "agent.argv"))) await this.start(place, "agent");
  }

  async powerOff(place: LabNodeConfig): Promise<void> {
    await rm(join(place.dir, "on"), { force: true });
    await waitFor(
      `${place.name}'s processes to exit`,
      (saw) => {
        const left = this.processes(place);
        saw(left);
        for (const { pid } of left) {
          try {
            process.kill(pid, "SIGKILL");
          } catch {
            // It has already exited.
          }
        }
        return left.length === 0;
      },
      10_000,
      { everyMs: 20 },
    );
  }

  isOn(place: LabNodeConfig): boolean {
    return existsSync(join(place.dir, "on"));
  }

  processes(place: LabNodeConfig): LabProcess[] {
    return listDirProcesses(place.dataDir);
  }

  inside(_place: LabNodeConfig, argv: readonly string[]): string[] {
    return [...argv];
  }

  async start(place: LabNodeConfig, what: "agent" | "libvirtd"): Promise<void> {
    if (what === "libvirtd") throw unsupported("a per-node libvirtd");
    if (this.processes(place).some((one) => one.kind === "agent")) return;
    const [environment, words] = readFileSync(join(place.dir, "agent.argv"), "utf8").split(/^\n/m, 2);
    const env: Record<string, string | undefined> = { ...process.env };
    for (const line of (environment ?? "").split("\n").filter(Boolean))
      env[line.slice(0, line.indexOf("="))] = line.slice(line.indexOf("=") + 1);
    const [command, ...args] = (words ?? "").split("\n").filter((word) => word !== "");
    if (command === undefined) throw new Error(`${place.dir}/agent.argv contains no command`);
    const log = openSync(join(place.dir, "log", "agent.log"), "a");
    const agent = spawn(command, args, { detached: true, stdio: ["ignore", log, log], cwd: "/", env });
    closeSync(log);
    agent.unref();
    let failed: Error | undefined;
    agent.on("error", (error) => (failed = error));
    await waitFor(
      `the agent on ${place.name}`,
      () => {
        if (failed !== undefined) throw new AbortWaitError(failed.message);
        if (agent.exitCode !== null)
          throw new AbortWaitError(`it exited with code ${agent.exitCode}; see ${join(place.dir, "log", "agent.log")}`);
        return this.processes(place).some((one) => one.kind === "agent");
      },
      10_000,
    );
  }

  cut(): Promise<void> {
    return Promise.reject(unsupported("disconnecting a node"));
  }

  heal(): Promise<void> {
    return Promise.reject(unsupported("reconnecting a node"));
  }

  network(): Promise<NetworkState> {
    return Promise.resolve({ in: true, out: true });
  }

  async tearDown(places: readonly LabNodeConfig[]): Promise<void> {
    for (const place of places) await this.powerOff(place);
  }
}

function unsupported(what: string): RoostError {
  return new RoostError(
    { kind: "unsupported", what: `${what} in a loopback lab` },
    "run the lab as root on a machine that allows namespaces",
  );
}
