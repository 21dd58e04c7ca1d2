/** The texts of systemd's units for a host. The Debian package and `roost install` write the same ones. */

import { daemonEnvironment } from "../../base/process/environment.ts";

export const AGENT_UNIT = "roost.service";
export const KEEPER_UNIT = "roost-keeper.service";
export const WATCHDOG_UNIT = "roost-watchdog.service";

/** The data directory of the node that the host's service runs. */
export const SERVICE_DATA_DIR = "/var/lib/roost";

/** How long the agent may take to stop. While the host shuts down, it first does what its VMs need (setting host.shutdownLimitMs). */
const STOP_TIMEOUT = "20min";

/** @param program path of the installed binary */
export function agentUnit(program: string): string {
  const environment = Object.entries(daemonEnvironment({})).map(([name, value]) => `${name}=${value}`);
  return `[Unit]
Description=roost: this host's node of the VM cluster
Documentation=man:roost(1)
# Until \`roost up\` or \`roost join\` has made a node of this host, there is nothing to start.
ConditionPathExists=${SERVICE_DATA_DIR}/identity.json
RequiresMountsFor=${SERVICE_DATA_DIR}
Wants=libvirtd.service virt-guest-shutdown.target ${WATCHDOG_UNIT}
# Not network-online.target: a cable that is out would hold the agent up for two minutes. It waits for its address and for other nodes itself.
After=network.target remote-fs.target ${WATCHDOG_UNIT}
After=libvirtd.socket libvirtd.service virtqemud.socket virtqemud.service
# At a shutdown of the host systemd stops these after the agent, which moves VMs away or shuts them down before.
After=virt-guest-shutdown.target libvirt-guests.service
StartLimitIntervalSec=0

[Service]
Type=exec
# Keeps the agent's memory small.
Environment=${environment.join(" ")}
ExecStart=${program} daemon --data ${SERVICE_DATA_DIR}
Restart=on-failure
# At once, because VMs under HA here end when nobody has renewed their claims for some seconds (setting ha.claimMs).
RestartSec=100ms
# What the agent has started for VMs goes on without it. The keeper and the VMs have scopes of their own.
KillMode=process
TimeoutStopSec=${STOP_TIMEOUT}
LimitNOFILE=65536

[Install]
WantedBy=multi-user.target
`;
}

/**
 * The watchdog must reset the host within 3 s, because an HA claim lasts no longer (setting ha.claimMs). Devices begin with 30 to 60 s. One that
 * cannot be stopped once it was opened (nowayout) is left alone: it would reset the host if roost did not start.
 */
export const WATCHDOG_UNIT_TEXT = `[Unit]
Description=Watchdog of 3 s for roost: the host's own device, or softdog
Documentation=man:roost(1)
ConditionPathExists=${SERVICE_DATA_DIR}/identity.json
After=systemd-modules-load.service

[Service]
Type=oneshot
RemainAfterExit=yes
# If it fails, \`roost doctor\` says that there is no guardian.
ExecStart=-/bin/sh -c 'cd /sys/class/watchdog/watchdog0 2>/dev/null || exec modprobe softdog soft_margin=3; if [ "$$(cat nowayout)" = 0 ]; then exec wdctl --settimeout 3 /dev/watchdog0; fi'
`;
