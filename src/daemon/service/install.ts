/** `roost install` and `roost uninstall`: this one file as the host's service, without a package (HOST-1). */
import { chmod, copyFile, mkdir, readFile, rename, rm, rmdir, writeFile } from "node:fs/promises";
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { denied, notFound, precondition, RoostError } from "../../base/errors.ts";
import { IS_BINARY } from "../../base/version.ts";
import { loadIdentity } from "../../cluster/joining/identity.ts";
import { removeLeftNetworks } from "../../network/leftovers.ts";
import { runningAgent } from "../running.ts";
import { ADMIN_UNITS, isBooted, systemctl } from "./systemd.ts";
import { AGENT_UNIT, agentUnit, KEEPER_UNIT, SERVICE_DATA, WATCHDOG_UNIT, WATCHDOG_UNIT_TEXT } from "./units.ts";

export const INSTALLED_AT = "/usr/local/bin/roost";
/** Of the Debian package. */
export const PACKAGED_AT = "/usr/bin/roost";
const AGENT_UNIT_AT = join(ADMIN_UNITS, AGENT_UNIT);
/** Not beside the agent's unit, because `systemctl mask` needs that place. */
const WATCHDOG_UNIT_AT = join("/usr/local/lib/systemd/system", WATCHDOG_UNIT);
const ETC = "/etc/roost";

/** Each line of the answers says what was done or left unchanged, for people. */
export async function install(): Promise<string[]> {
  requireRoot();
  requireSystemd();
  if (!IS_BINARY) throw precondition("these are roost's sources, not its binary", "npm run build makes dist/roost");
  if (existsSync(PACKAGED_AT))
    throw precondition(`the package roost is installed (${PACKAGED_AT})`, "apt upgrade, or apt remove roost first");
  const told: string[] = [];
  if (process.execPath !== INSTALLED_AT) {
    await mkdir(dirname(INSTALLED_AT), { recursive: true });
    // A running agent keeps its old file open.
    await copyFile(process.execPath, `${INSTALLED_AT}.new`);
    await chmod(`${INSTALLED_AT}.new`, 0o755);
    await rename(`${INSTALLED_AT}.new`, INSTALLED_AT);
    told.push(`${INSTALLED_AT}: this program`);
  }
  await mkdir(dirname(WATCHDOG_UNIT_AT), { recursive: true });
  await writeFile(AGENT_UNIT_AT, agentUnit(INSTALLED_AT));
  await writeFile(WATCHDOG_UNIT_AT, WATCHDOG_UNIT_TEXT);
  await systemctl("daemon-reload");
  await systemctl("enable", AGENT_UNIT);
  return [
    ...told,
    `${AGENT_UNIT_AT}: starts this host's node at each boot`,
    `${WATCHDOG_UNIT_AT}: a watchdog resets this host if roost hangs, so that its VMs can start elsewhere; to refuse this: systemctl mask roost-watchdog`,
    `next: ${await nextStep()}`,
  ];
}

async function nextStep(): Promise<string> {
  if ((await loadIdentity(SERVICE_DATA)) === null) return "`roost up` on the first host, `roost join` on the others";
  if ((await runningAgent(SERVICE_DATA)) === null) return "`roost up` starts this host's node";
  // Not `systemctl restart`: the agent may have been started in a shell.
  return "`roost down && roost up` changes to this program; VMs keep running";
}

/** @param onlyNetworks for the Debian package, which sees to the rest itself */
export async function uninstall({ onlyNetworks }: { onlyNetworks: boolean }): Promise<string[]> {
  requireRoot();
  if (onlyNetworks) return await removeLeftNetworks();
  requireSystemd();
  const unit = await readFile(AGENT_UNIT_AT, "utf8").catch(() => "");
  if (!unit.includes(`ExecStart=${INSTALLED_AT} `))
    throw notFound(
      "installation by `roost install`",
      AGENT_UNIT_AT,
      existsSync(PACKAGED_AT) ? "the package roost is installed: apt remove roost" : undefined,
    );
  await systemctl("stop", AGENT_UNIT);
  if ((await runningAgent(SERVICE_DATA)) !== null) throw precondition("an agent runs that was started in a shell", "`roost down` stops it");
  await systemctl("disable", AGENT_UNIT);
  await systemctl("stop", WATCHDOG_UNIT);
  const told = await removeLeftNetworks();
  for (const file of [AGENT_UNIT_AT, WATCHDOG_UNIT_AT, join(ADMIN_UNITS, WATCHDOG_UNIT), INSTALLED_AT].filter((path) => existsSync(path))) {
    await rm(file);
    told.push(`${file}: deleted`);
  }
  // They stay if something else is in them.
  for (const folder of [dirname(WATCHDOG_UNIT_AT), dirname(dirname(WATCHDOG_UNIT_AT))]) await rmdir(folder).catch(() => {});
  await systemctl("daemon-reload");
  return [...told, ...(await whatStays())];
}

async function whatStays(): Promise<string[]> {
  const known = await loadIdentity(SERVICE_DATA);
  const keeper = await systemctl("show", "--property=ActiveState", "--value", KEEPER_UNIT);
  const lines: [stays: boolean, why: string][] = [
    [existsSync(SERVICE_DATA), `${SERVICE_DATA} stays: this host's node, and perhaps the only copy of VMs' disks`],
    [existsSync(ETC), `${ETC} stays: the node's options, and its key, which opens the secrets in backups of the cluster`],
    [existsSync("/sys/module/softdog"), "the kernel's softdog stays until the next boot; it resets nothing unless a program opens it"],
    [
      keeper.trim() === "active",
      `${KEEPER_UNIT} stays for the VMs under HA here: unless an agent is back within ten minutes it ends them, and they start on other nodes`,
    ],
    [
      known !== null && known.removed !== true,
      `node ${known?.name} stays in its cluster: \`roost node remove ${known?.name}\` on another node takes it out`,
    ],
  ];
  return lines.flatMap(([stays, why]) => (stays ? [why] : []));
}

function requireRoot(): void {
  if (process.getuid?.() !== 0) throw denied("only root can do this", "type the same with sudo");
}

function requireSystemd(): void {
  if (!isBooted())
    throw new RoostError(
      { kind: "unsupported", what: "a host without systemd" },
      "let its own service manager run `roost up --foreground`, and start it again when it ends with an error",
    );
}
