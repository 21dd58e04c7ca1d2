/** The host's service manager, if it is systemd. The agent is one of its services, and the keeper another. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { ignore } from "../../base/failures.ts";
import type { DetachedProcess } from "../../base/process/detached.ts";
import { confine } from "../../base/process/jail.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import type { ServiceLauncher } from "../../base/process/services.ts";
import { AGENT_UNIT, SERVICE_DATA_DIR } from "./units.ts";

/** The directories for units of packages, and for those of an administrator. */
export const ADMIN_UNIT_DIR = "/etc/systemd/system";
const UNIT_DIRS = [ADMIN_UNIT_DIR, "/usr/lib/systemd/system", "/lib/systemd/system"];
const QUERY = { privileges: PRIVILEGES.systemd, timeoutMs: 2_000 };
const SHUTDOWN_QUERIES = 3;
/** With HA VMs on this node, the cluster must record the agent's restart before the agent stops. */
const JOB = { privileges: PRIVILEGES.systemd, timeoutMs: 90_000 };

/** True if systemd runs this host. In the lab, or in a container without systemd, it does not. */
export function isSystemdBooted(mark = "/run/systemd/system"): boolean {
  return existsSync(mark);
}

/** Whether the node of this data directory is the host's service, and not a process that was started in a shell. */
export function isService({ data }: { data: string }): boolean {
  return data === SERVICE_DATA_DIR && isSystemdBooted() && UNIT_DIRS.some((dir) => existsSync(join(dir, AGENT_UNIT)));
}

/** Whether the node of this data directory could be the host's service, but none is installed. */
export function lacksService(config: { data: string }): boolean {
  return config.data === SERVICE_DATA_DIR && isSystemdBooted() && !isService(config);
}

/** @throws RoostError `unavailable` with systemctl's own message */
export async function systemctl(...words: string[]): Promise<string> {
  return (await runProgram("systemctl", words, { ...JOB, what: `systemctl ${words.join(" ")}` })).stdout;
}

/** 0: the unit has no process. */
export async function mainPid(unit: string): Promise<number> {
  return Number(await systemctl("show", "--property=MainPID", "--value", unit));
}

/** The unit's last log lines since that time; empty if the journal is unreadable. */
export async function unitOutput(unit: string, sinceMs: number): Promise<string> {
  const words = [`--unit=${unit}`, `--since=@${sinceMs / 1_000}`, "--lines=100", "--output=cat", "--no-pager"];
  return await runProgram("journalctl", words, JOB).then(({ stdout }) => stdout, ignore("RoostError", ""));
}

/** Stops a unit, and kills its process if that takes longer. The unit's own time limit may be many minutes. */
export async function stopUnit(unit: string, limitMs: number): Promise<void> {
  if (await runProgram("systemctl", ["stop", unit], { ...JOB, timeoutMs: limitMs }).catch(ignore("RoostError"))) return;
  // It may have just exited.
  await systemctl("kill", "--kill-who=main", "--signal=KILL", unit).catch(ignore("program-failed"));
  await systemctl("stop", unit);
}

/** Whether the host is shutting down. Without systemd: false. */
export async function isHostShuttingDown(mark?: string): Promise<boolean> {
  if (!isSystemdBooted(mark)) return false;
  // systemd is busiest during a shutdown, so one query that fails says nothing.
  for (let attempt = 1; attempt <= SHUTDOWN_QUERIES; attempt++) {
    // Exit code 1 only means that the system is not "running".
    const query = runProgram("systemctl", ["is-system-running"], { ...QUERY, okExitCodes: [0, 1] });
    const state = (await query.catch(ignore("RoostError")))?.stdout.trim();
    if (state) return state === "stopping";
  }
  // The other answer would stop every guest whenever the agent restarts.
  return false;
}

/**
 * Starts the keeper as its own service, so that it outlives the agent's. On host shutdown it stops after the agent, and it is protected from
 * memory pressure and from busy guests.
 * @param env added to systemd's environment
 */
export async function startKeeperUnit(
  unit: string,
  command: readonly string[],
  env: Readonly<Record<string, string>>,
): Promise<DetachedProcess> {
  // In system.slice, the memory protection would be limited by that of the slice, which has none.
  const protection = ["Slice=-.slice", "OOMScoreAdjust=-1000", "MemoryMin=64M", "MemorySwapMax=0", "CPUWeight=10000"];
  await runTransientUnit(unit, command, env, ["RefuseManualStop=yes", ...protection]);
  // Only systemd knows whether it has exited. The caller notices that it does not respond.
  return { exitReason: () => null };
}

/** Guests do I/O until they have shut down, and systemd stops libvirtd only after them. */
const STORAGE_PROPERTIES = [
  "Before=libvirtd.service virtqemud.service libvirt-guests.service",
  "After=network.target network-online.target",
  `RequiresMountsFor=${SERVICE_DATA_DIR}`,
  // After an unattended upgrade, needrestart would restart the daemons whether or not the storage can spare this node.
  "RefuseManualStop=yes",
  "OOMScoreAdjust=-900",
  "LimitNOFILE=1048576",
  "TasksMax=infinity",
  "NoNewPrivileges=yes",
];

/** Runs each service as a transient unit, which logs to the journal. */
export const systemdLauncher: ServiceLauncher = {
  async launch(spec, onStarted) {
    const { name, description } = spec;
    const { command, env } = confine(spec.command, spec);
    await runTransientUnit(name, command, env, [`Description=${description}`, ...STORAGE_PROPERTIES]);
    const pid = await mainPid(name);
    if (pid !== 0) onStarted(pid);
  },
  findPid: mainPid,
  // With `--unit`, the last lines would be systemd's own.
  readOutput: (name) =>
    runProgram("journalctl", [`_SYSTEMD_UNIT=${name}.service`, "--lines=400", "--output=cat"], QUERY).then(
      ({ stdout }) => stdout,
      ignore("RoostError", ""),
    ),
};

async function runTransientUnit(
  name: string,
  command: readonly string[],
  env: NodeJS.ProcessEnv,
  properties: readonly string[],
): Promise<void> {
  const words = [
    "--quiet",
    "--collect",
    `--unit=${name}`,
    "--service-type=exec",
    ...[`Before=${AGENT_UNIT}`, "TimeoutStopSec=90", ...properties].map((property) => `--property=${property}`),
    ...Object.entries(env).map(([key, value]) => `--setenv=${key}=${value}`),
  ];
  // systemd would otherwise expand variables in the arguments.
  const literal = command.map((word) => word.split("$").join("$$"));
  await runProgram("systemd-run", [...words, "--", ...literal], { ...JOB, what: `starting ${name}` });
}
