/** `roost install` and `roost uninstall`: this one file as the host's service, without a package. */
import { chmod, copyFile, mkdir, readFile, rename, rm, rmdir, writeFile } from "node:fs/promises";
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { denied, notFound, precondition, RoostError } from "../../base/errors.ts";
import { IS_BINARY } from "../../base/version.ts";
import { loadIdentity } from "../../cluster/joining/identity.ts";
import { removeStaleNetworks } from "../../network/cleanup.ts";
import { findRunningAgent } from "../startup/pid-file.ts";
import { ADMIN_UNIT_DIR, isSystemdBooted, systemctl } from "./systemd.ts";
import { AGENT_UNIT, agentUnit, KEEPER_UNIT, SERVICE_DATA_DIR, WATCHDOG_UNIT, WATCHDOG_UNIT_TEXT } from "./units.ts";

export const INSTALL_PATH = "/usr/local/bin/roost";
/** Of the Debian package. */
export const PACKAGE_PATH = "/usr/bin/roost";
const AGENT_UNIT_PATH = join(ADMIN_UNIT_DIR, AGENT_UNIT);
/** Not beside the agent's unit, because `systemctl mask` needs that place. */
const WATCHDOG_UNIT_PATH = join("/usr/local/lib/systemd/system", WATCHDOG_UNIT);
const ETC = "/etc/roost";

/** Each line of the answers says what was done or left unchanged, for people. */
export async function install(): Promise<string[]> {
  requireRoot();
  requireSystemd();
  if (!IS_BINARY) throw precondition("these are roost's sources, not its binary", "npm run build makes dist/roost");
  if (existsSync(PACKAGE_PATH))
    throw precondition(`the package roost is installed (${PACKAGE_PATH})`, "apt upgrade, or apt remove roost first");
  const messages: string[] = [];
  if (process.execPath !== INSTALL_PATH) {
    await mkdir(dirname(INSTALL_PATH), { recursive: true });
    // A running agent keeps its old file open.
    await copyFile(process.execPath, `${INSTALL_PATH}.new`);
    await chmod(`${INSTALL_PATH}.new`, 0o755);
    await rename(`${INSTALL_PATH}.new`, INSTALL_PATH);
    messages.push(`${INSTALL_PATH}: this program`);
  }
  await mkdir(dirname(WATCHDOG_UNIT_PATH), { recursive: true });
  await writeFile(AGENT_UNIT_PATH, agentUnit(INSTALL_PATH));
  await writeFile(WATCHDOG_UNIT_PATH, WATCHDOG_UNIT_TEXT);
  await systemctl("daemon-reload");
  await systemctl("enable", AGENT_UNIT);
  return [
    ...messages,
    `${AGENT_UNIT_PATH}: starts this host's node at each boot`,
    `${WATCHDOG_UNIT_PATH}: a watchdog resets this host if roost hangs, so that its VMs can start elsewhere; to refuse this: systemctl mask roost-watchdog`,
    `next: ${await nextStep()}`,
  ];
}

async function nextStep(): Promise<string> {
  if ((await loadIdentity(SERVICE_DATA_DIR)) === null) return "`roost up` on the first host, `roost join` on the others";
  if ((await findRunningAgent(SERVICE_DATA_DIR)) === null) return "`roost up` starts this host's node";
  // Not `systemctl restart`: the agent may have been started in a shell.
  return "`roost down && roost up` changes to this program; VMs keep running";
}

/** @param onlyNetworks for the Debian package, which sees to the rest itself */
export async function uninstall({ onlyNetworks }: { onlyNetworks: boolean }): Promise<string[]> {
  requireRoot();
  if (onlyNetworks) return await removeStaleNetworks();
  requireSystemd();
  const unit = await readFile(AGENT_UNIT_PATH, "utf8").catch(() => "");
  if (!unit.includes(`ExecStart=${INSTALL_PATH} `))
    throw notFound(
      "installation by `roost install`",
      AGENT_UNIT_PATH,
      existsSync(PACKAGE_PATH) ? "the package roost is installed: apt remove roost" : undefined,
    );
  await systemctl("stop", AGENT_UNIT);
  if ((await findRunningAgent(SERVICE_DATA_DIR)) !== null)
    throw precondition("an agent runs that was started in a shell", "`roost down` stops it");
  await systemctl("disable", AGENT_UNIT);
  await systemctl("stop", WATCHDOG_UNIT);
  const messages = await removeStaleNetworks();
  for (const file of [AGENT_UNIT_PATH, WATCHDOG_UNIT_PATH, join(ADMIN_UNIT_DIR, WATCHDOG_UNIT), INSTALL_PATH].filter((path) =>
    existsSync(path),
  )) {
    await rm(file);
    messages.push(`${file}: deleted`);
  }
  // They stay if something else is in them.
  for (const dir of [dirname(WATCHDOG_UNIT_PATH), dirname(dirname(WATCHDOG_UNIT_PATH))]) await rmdir(dir).catch(() => {});
  await systemctl("daemon-reload");
  return [...messages, ...(await listLeftovers())];
}

async function listLeftovers(): Promise<string[]> {
  const known = await loadIdentity(SERVICE_DATA_DIR);
  const keeper = await systemctl("show", "--property=ActiveState", "--value", KEEPER_UNIT);
  const lines: [stays: boolean, why: string][] = [
    [existsSync(SERVICE_DATA_DIR), `${SERVICE_DATA_DIR} stays: this host's node, and perhaps the only copy of VMs' disks`],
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
  return lines.flatMap(([stays, reason]) => (stays ? [reason] : []));
}

function requireRoot(): void {
  if (process.getuid?.() !== 0) throw denied("only root can do this", "type the same with sudo");
}

function requireSystemd(): void {
  if (!isSystemdBooted())
    throw new RoostError(
      { kind: "unsupported", what: "a host without systemd" },
      "let its own service manager run `roost up --foreground`, and start it again when it ends with an error",
    );
}
