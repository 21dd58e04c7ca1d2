/** The systemd units, shared by the Debian package and `roost install`. */

import { daemonEnvironment } from "../../base/process/environment.ts";

export const AGENT_UNIT = "roost.service";
export const KEEPER_UNIT = "roost-keeper.service";
export const WATCHDOG_UNIT = "roost-watchdog.service";

/** The data directory of the node that the host's service runs. */
export const SERVICE_DATA_DIR = "/var/lib/roost";

/** How long the agent may take to stop. On host shutdown, it first handles its VMs (setting host.shutdownLimitMs). */
const STOP_TIMEOUT = "20min";

/** @param program path of the installed binary */
export function agentUnit(program: string): string {
  const environment = Object.entries(daemonEnvironment({})).map(([name, value]) => `${name}=${value}`);
  return `[Unit]
Description=roost VM cluster agent
Documentation=man:roost(1)
# Until \`roost up\` or \`roost join\` has set up a node on this host, there is nothing to start.
ConditionPathExists=${SERVICE_DATA_DIR}/identity.json
RequiresMountsFor=${SERVICE_DATA_DIR}
Wants=libvirtd.service virt-guest-shutdown.target ${WATCHDOG_UNIT}
# Not network-online.target: an unplugged cable would delay the agent by two minutes. The agent waits for its address and its peers itself.
After=network.target remote-fs.target ${WATCHDOG_UNIT}
After=libvirtd.socket libvirtd.service virtqemud.socket virtqemud.service
# On host shutdown, systemd stops these after the agent, which first migrates or shuts down the VMs.
After=virt-guest-shutdown.target libvirt-guests.service
StartLimitIntervalSec=0

[Service]
Type=exec
# Keeps the agent's memory small.
Environment=${environment.join(" ")}
ExecStart=${program} daemon --data ${SERVICE_DATA_DIR}
Restart=on-failure
# Restart immediately: HA VMs are stopped if their claims are not renewed within a few seconds (setting ha.claimMs).
RestartSec=100ms
# Helper processes for VMs outlive the agent. The keeper and the VMs run in their own scopes.
KillMode=process
TimeoutStopSec=${STOP_TIMEOUT}
LimitNOFILE=65536

[Install]
WantedBy=multi-user.target
`;
}

/**
 * The watchdog must reset the host within 3s, because an HA claim lasts no longer (setting ha.claimMs). Devices default to 30 to 60s. One
 * that cannot be disarmed once opened (nowayout) is left alone, because it would reset the host if roost failed to start.
 */
export const WATCHDOG_UNIT_TEXT = `[Unit]
Description=3-second watchdog for roost (hardware device or softdog)
Documentation=man:roost(1)
ConditionPathExists=${SERVICE_DATA_DIR}/identity.json
After=systemd-modules-load.service

[Service]
Type=oneshot
RemainAfterExit=yes
# If this fails, \`roost doctor\` reports the missing guardian.
ExecStart=-/bin/sh -c 'cd /sys/class/watchdog/watchdog0 2>/dev/null || exec modprobe softdog soft_margin=3; if [ "$$(cat nowayout)" = 0 ]; then exec wdctl --settimeout 3 /dev/watchdog0; fi'
`;
